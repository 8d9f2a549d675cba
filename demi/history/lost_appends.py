"""Distinguish the loss of an append from the anomaly that it resembles.

The dependency graph assumes that committed appends stay, so it puts a lost one after all that were read.
The cycle that results does prove a violation, but its name and its order would mislead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from demi.history.cycles import RW, WW
from demi.history.operations import OK, Operation, brief
from demi.history.transactions import APPEND, LOST_APPEND, Anomaly, Writers, list_reads

_REASON = (
    "{0}'s {values[0]} was acknowledged before {1} began.\n"
    "{2} read {key} with {1}'s {values[1]}, but without {values[0]}."
)


class _Append(NamedTuple):
    """An acknowledged append, with the later reads that lack it, since the last one that has it."""

    key: object
    value: object
    writer: Operation
    acknowledged_at: int
    misses: list[tuple[Operation, tuple[Any, ...]]]


class DisputedAppends:
    """The acknowledged appends on which an anomaly rests."""

    def __init__(self, anomaly: Anomaly, history: Sequence[Operation]) -> None:
        self._anomaly = anomaly
        self._history = history
        self._writers = {pair: history[at] for pair, at in Writers(history, APPEND).writer.items()}
        self._appends = [*self._list_appends()]

    def _list_appends(self) -> Iterator[_Append]:
        anomaly = self._anomaly
        pairs = [(edge.key, edge.value) for edge in anomaly.edges if edge.kind in (RW, WW)]
        if anomaly.name in ("incompatible-order", "lost-update"):
            pairs = [(anomaly.key, value) for value in anomaly.values]
        for key, value in pairs:
            writer = self._writers.get((key, value))
            if writer is None or writer.status != OK or writer.back is None:
                continue
            append = _Append(key, value, writer, writer.back, [])
            for reader, values in list_reads(self._history, key):
                if value in values:
                    append.misses.clear()
                elif reader.call > writer.back:
                    append.misses.append((reader, values))
            yield append

    def find_loss(self) -> Anomaly | None:
        """Return the loss of one of them, if its list has been read with a later append in its place."""
        for key, value, writer, acknowledged_at, misses in self._appends:
            for reader, values in misses:
                for other in values:
                    later = self._writers.get((key, other))
                    if later is not None and later.call > acknowledged_at:
                        text = f"{reader.text} read {brief(key)} without the earlier {brief(value)}"
                        involved = (writer, later, reader)
                        both = (value, other)
                        return Anomaly(LOST_APPEND, involved, text, _REASON, key, both)
        return None

    def may_be_lost(self) -> bool:
        """Return whether further reads could turn a cycle into a loss. A stale read is one in any case."""
        edges = self._anomaly.edges
        if any(edge.is_unread for edge in edges):
            return True
        is_timeless_cycle = bool(edges) and not any(edge.real_time for edge in edges)
        return is_timeless_cycle and any(append.misses for append in self._appends)
