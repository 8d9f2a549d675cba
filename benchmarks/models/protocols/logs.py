"""The log entry and the safety property that the models of replicated logs share."""

from typing import NamedTuple

import demi


class Entry(NamedTuple):
    epoch: int
    value: int


Log = tuple[Entry, ...]


class Write(NamedTuple):
    value: int


class CommitsAreFinal:
    """An invariant on nodes that have a `log`, of which the first `committed` entries are committed."""

    name = "commits_are_final"
    doc = "No two different entries are ever committed at the same position."

    def start(self) -> Log:
        """Return the initial memory, which is the longest committed log so far."""
        return ()

    def check(self, view: demi.View, memory: Log) -> tuple[Log, demi.Detail | None]:
        """Compare what each node regards as committed with what was committed earlier."""
        for node in view:
            log = getattr(node, "log", ())[: getattr(node, "committed", 0)]
            for index, (earlier, entry) in enumerate(zip(memory, log, strict=False)):
                if entry != earlier:
                    text = f"{node.name} commits {entry} at {index}, where {earlier} was committed"
                    return memory, demi.Detail((node.name,), text)
            memory = max(memory, log, key=len)
        return memory, None
