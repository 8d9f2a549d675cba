"""Search for a serial order of register transactions, regardless of real time.

Each value is written once, so a read names its writer. Every other writer of that key must come before
that one or after the reader (Papadimitriou, JACM 1979). The search sorts the transactions by the edges
that it has, and at the first read that this order gets wrong, it adds an edge for one of the two choices.
A cycle shows which choices are at fault, so the search goes back to the latest of those.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from demi.history.dependencies import RwRegister
from demi.history.operations import OK, Operation

_GIVEN = -1
"""In place of the depth of a choice, this marks an edge that the history implies."""


class _Edge(NamedTuple):
    earlier: int
    later: int


@dataclass(slots=True)
class _Choice:
    """An edge in force, with its untried alternative, or else the choices that have ruled that out."""

    edge: _Edge
    alternative: _Edge | None
    culprits: frozenset[int] = frozenset()


class RegisterOrderSearch:
    """The search in a history in which `find_anomalies` has found nothing.

    It begins with the order of completion, which is close to that of most databases.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        registers = RwRegister(operations)
        effective = [
            index
            for index, operation in enumerate(operations)
            if operation.status == OK or registers.took_effect(index)
        ]
        effective.sort(key=lambda index: operations[index].back or operations[index].call)
        self._reads = [registers.reads[index] for index in effective]
        self._writes = [registers.writes[index] for index in effective]
        self._writers = {
            version: index
            for index, writes in enumerate(self._writes)
            for version in writes.items()
        }
        self._order = [*range(len(effective))]
        self._positions = [*self._order]
        self._predecessors: list[dict[int, int]] = [{} for _ in effective]
        """For each transaction, those that must precede it, each with the depth of that choice."""
        self._checked = 0
        """So many transactions at the start of the order read what they should."""
        self._last_writers: dict[Hashable, list[int]] = {}
        """The writers of each key among those."""
        self._choices: list[_Choice] = []
        self._steps = 0

    def run(self, steps: int) -> bool | None:
        """Return whether an order exists, or None if `steps` were not enough."""
        for reader, reads in enumerate(self._reads):
            for version in reads.items():
                writer = self._writers.get(version)
                if writer is not None and self._add(_Edge(writer, reader), _GIVEN) is not None:
                    return False
        while choice := self._find_wrong_read():
            if self._steps > steps:
                return None
            self._choices.append(choice)
            while (
                culprits := self._add(self._choices[-1].edge, len(self._choices) - 1)
            ) is not None:
                if not self._go_back(culprits):
                    return False
        return True

    def _find_wrong_read(self) -> _Choice | None:
        """Return the ways to remove the first write that stands between a value and its reader."""
        while self._checked < len(self._order):
            self._steps += 1
            reader = self._order[self._checked]
            for key, value in self._reads[reader].items():
                writer = self._writers.get((key, value))
                last_writers = self._last_writers.get(key)
                if not last_writers or last_writers[-1] == writer:
                    continue
                other = last_writers[-1]
                read_first = _Edge(reader, other)
                if writer is None:
                    return _Choice(read_first, None)  # Nothing precedes the initial value.
                # Writes that have ended close together are more likely swapped than a read is stale.
                if abs(other - writer) < abs(reader - other):
                    return _Choice(_Edge(other, writer), read_first)
                return _Choice(read_first, _Edge(other, writer))
            for key in self._writes[reader]:
                self._last_writers.setdefault(key, []).append(reader)
            self._checked += 1
        return None

    def _go_back(self, culprits: set[int]) -> bool:
        """Change the latest choice that has a part in a cycle. Return False if none can be changed."""
        while self._choices:
            choice = self._choices.pop()
            depth = len(self._choices)
            self._predecessors[choice.edge.later].pop(choice.edge.earlier, None)
            if depth not in culprits:
                continue
            culprits = (culprits - {depth}) | choice.culprits
            if choice.alternative is not None:
                self._choices.append(_Choice(choice.alternative, None, frozenset(culprits)))
                return True
        return False

    def _add(self, edge: _Edge, depth: int) -> set[int] | None:
        """Add an edge and repair the order, or return the depths of the choices on its cycle."""
        start = self._positions[edge.later]
        end = self._positions[edge.earlier]
        if start < end:
            successors = self._find_ancestors(edge.earlier, start)
            if edge.later in successors:
                depths = {depth}
                node = edge.later
                while node != edge.earlier:
                    depths.add(self._predecessors[successors[node]][node])
                    node = successors[node]
                return depths
            self._uncheck(start)
            span = sorted(self._order[start : end + 1], key=lambda node: node not in successors)
            for position, node in enumerate(span, start):
                self._order[position] = node
                self._positions[node] = position
            self._steps += len(span)
        self._predecessors[edge.later][edge.earlier] = depth
        return None

    def _find_ancestors(self, last: int, start: int) -> dict[int, int]:
        """Return what must precede `last` from a position on, each with its successor on the way there."""
        successors = {last: last}
        queue = [last]
        for node in queue:
            self._steps += 1
            for earlier in self._predecessors[node]:
                if earlier not in successors and self._positions[earlier] >= start:
                    successors[earlier] = node
                    queue.append(earlier)
        return successors

    def _uncheck(self, position: int) -> None:
        while self._checked > position:
            self._checked -= 1
            for key in self._writes[self._order[self._checked]]:
                self._last_writers[key].pop()
