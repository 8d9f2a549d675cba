"""Bound how much of a server's output a trace keeps.

A server may log a hundred megabytes in one run, which every reader of the trace would then have to parse.
The run itself and its invariants still see every line.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from demi.core.formatting import plural

NODE_CHARACTERS = 1_000_000
"""So much of each node's output is kept whole. That is several times what etcd logs in a long run."""
STEP_CHARACTERS = 500
"""After that, each step keeps its first lines up to this size."""
ENDING_CHARACTERS = 20_000
"""A step in which something fails also keeps its last lines up to this size, since those say why."""
NOT_RECORDED = "demi has not recorded "
"""This begins the line that stands for the others."""


def has_omitted_lines(log: Sequence[str]) -> bool:
    return any(line.startswith(NOT_RECORDED) for line in log)


def _count_fitting(lines: Sequence[str], characters: int) -> int:
    """Return how many of the first lines fit. None is cut, since that could split a secret."""
    for number, line in enumerate(lines):
        characters -= len(line) + 1
        if characters < 0:
            return number
    return len(lines)


class OutputLimit:
    """Counts what the steps of one run have printed on each node."""

    def __init__(self) -> None:
        self._kept = Counter[int]()

    def apply(
        self, node: int, log: Sequence[str], remarks: Sequence[str], *, has_failed: bool
    ) -> tuple[str, ...]:
        """Return the lines that the entry of a step gets. demi's own `remarks` among them all stay."""
        allowed = max(NODE_CHARACTERS - self._kept[node], STEP_CHARACTERS)
        count = _count_fitting(log, allowed)
        first = log[:count]
        self._kept[node] += sum(map(len, first)) + count
        rest = log[count:]
        end = len(rest) - (_count_fitting(rest[::-1], ENDING_CHARACTERS) if has_failed else 0)
        own = [line for line in rest[:end] if line in remarks]
        if len(own) == end:
            return tuple(log)
        note = (
            f"{NOT_RECORDED}{plural(end - len(own), 'line')} here, since this node prints so much"
        )
        return *first, note, *own, *rest[end:]
