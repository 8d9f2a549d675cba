"""Raft's safety properties, checked on everything that the members have ever printed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from demi.core.invariant import Detail, View


class _Claims(NamedTuple):
    """What has been read of the members' output so far."""

    shown: tuple[object, ...]
    """The state of each member when its output was last read."""
    line_counts: tuple[int, ...]
    first: Mapping[str, tuple[str, str]]
    """For each index and term, the first member that claimed something about it, and that claim."""


class Agreement:
    """An invariant that compares each new line of output with all earlier ones."""

    name = "agreement"
    doc = "Each index has one state, also after a restart or an acknowledgement, and each term one leader."

    def __init__(self, members: Sequence[str]) -> None:
        self._members = members

    def start(self) -> _Claims:
        """Return the memory of a run in which no member has printed anything."""
        return _Claims((None,) * len(self._members), (0,) * len(self._members), {})

    def check(self, view: View, memory: _Claims) -> tuple[_Claims, Detail | None]:
        """Read the members' new lines, and return the updated memory and the first contradiction, if any."""
        shown = tuple(view.state(node) for node in range(len(self._members)))
        if shown == memory.shown:
            return memory, None
        counts, first = [*memory.line_counts], dict(memory.first)
        for node, member in enumerate(self._members):
            lines = view.printed(member) if shown[node] != memory.shown[node] else ()
            for line in lines[counts[node] :]:
                match line.split():
                    case ["state" | "acked", index, state, *_]:
                        subject, claim, key = f"the state at index {index}", state, "state"
                    case ["leads", term]:
                        subject, claim, key = f"the leader of term {term}", member, "leader"
                    case _:
                        continue
                other, earlier = first.setdefault(subject, (member, claim))
                if earlier != claim:
                    text = f"{subject} is {earlier} on {other}, but {claim} on {member}"
                    return memory, Detail(tuple(dict.fromkeys((other, member))), text, key)
            counts[node] = max(counts[node], len(lines))
        return _Claims(shown, tuple(counts), first), None
