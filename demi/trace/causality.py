"""Compute the happens-before relation of a trace with vector clocks.

Every event belongs to the total order of one node, its *home*. Event i happens before event j
exactly if j's clock has reached i's count at i's home (Lamport 1978; Fidge 1988; Mattern 1988).
Building the clocks takes linear time. Sets of events are integers with bit i set for entry i; they
take n * n / 8 bytes, so they are built on demand.

An event's direct causes are the previous event that touched the same node, the event that sent its
message or set its timer, and the events that sent any messages that it lost. A fault on a link
touches both of its nodes, and an event without a node has the home "".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from demi.trace.model import Trace

Clock = tuple[int, ...]


class Causality:
    """The happens-before relation of one trace. Events are identified by their index in it.

    Attributes:
        nodes: Every node that occurs, starting with those of the header.
        homes: The node of each event.
        edges: For each event, its direct causes in ascending order, without those that another
            cause implies (the transitive reduction).
        sources: For each event, the event that sent its message or set its timer, or -1.
    """

    __slots__ = ("_clocks", "_column", "_futures", "_pasts", "edges", "homes", "nodes", "sources")

    def __init__(self, trace: Trace) -> None:
        """Compute the vector clock, causal past and direct causes of every event in a trace."""
        touched = [entry.touched for entry in trace.entries]
        self.nodes: tuple[str, ...] = tuple(
            dict.fromkeys([*trace.header.nodes, *(node for nodes in touched for node in nodes)])
        )
        self._column = {node: index for index, node in enumerate(self.nodes)}
        self.homes: tuple[str, ...] = tuple([nodes[0] for nodes in touched])
        self._clocks: list[Clock] = []
        self._pasts: list[int] = []
        self._futures: list[int] = []
        self.sources: list[int] = []
        self.edges: tuple[tuple[int, ...], ...] = tuple(self._build(trace, touched))

    def __len__(self) -> int:
        return len(self._clocks)

    def _build(self, trace: Trace, touched: Sequence[Sequence[str]]) -> Iterator[tuple[int, ...]]:
        """Compute each event's vector clock and past, and yield its direct causes."""
        start: Clock = (0,) * len(self.nodes)
        creators: dict[str, int] = {}  # the index of the event that created or executed each id
        last: dict[str, int] = {}  # the last event that touched each node
        for i, entry in enumerate(trace.entries):
            causes = {last[node] for node in touched[i] if node in last}
            causes.update([creators[lost] for lost in entry.lost if lost in creators])
            source = creators.get(entry.cause, creators.get(entry.id))
            self.sources.append(-1 if source is None else source)
            if source is not None:
                causes.add(source)
            clock = start
            for cause in causes:
                other = self._clocks[cause]
                clock = other if clock is start else tuple(map(max, clock, other, strict=False))
            home = self._column[self.homes[i]]
            self._clocks.append((*clock[:home], clock[home] + 1, *clock[home + 1 :]))
            creators[entry.id] = i
            for produced in (*entry.out, *entry.armed):
                creators[produced] = i
            for node in touched[i]:
                last[node] = i
            yield self._transitive_reduction(causes)

    def _transitive_reduction(self, causes: set[int]) -> tuple[int, ...]:
        """Return the causes that do not happen before another of them."""
        if len(causes) < 2:
            return tuple(causes)
        return tuple(
            sorted(c for c in causes if not any(self.happens_before(c, other) for other in causes))
        )

    def happens_before(self, i: int, j: int) -> bool:
        """Return whether event `i` could have influenced event `j`. This is False for i == j."""
        index = self._column[self.homes[i]]
        return i != j and self._clocks[j][index] >= self._clocks[i][index]

    def concurrent(self, i: int, j: int) -> bool:
        """Return whether neither event happens before the other. This is False for i == j."""
        return i != j and not self.happens_before(i, j) and not self.happens_before(j, i)

    def vector_clock(self, i: int) -> Mapping[str, int]:
        """Return how many events of each node are in the past of `i`, including `i`. Zeros are omitted."""
        return {
            node: count for node, count in zip(self.nodes, self._clocks[i], strict=True) if count
        }

    def past(self, i: int) -> int:
        """Return the bit set of the events that happen before `i`."""
        if not self._pasts:
            for causes in self.edges:
                self._pasts.append(_union(causes, self._pasts))
        return self._pasts[i]

    def future(self, i: int) -> int:
        """Return the bit set of the events that `i` happens before."""
        if not self._futures:
            futures = [0] * len(self)
            for j in range(len(self) - 1, -1, -1):
                reach = futures[j] | 1 << j
                for cause in self.edges[j]:
                    futures[cause] |= reach
            self._futures = futures
        return self._futures[i]


def members(bits: int) -> list[int]:
    """Return the indices in a bit set, in ascending order."""
    return [index for index, bit in enumerate(reversed(f"{bits:b}")) if bit == "1"]


def _union(causes: Sequence[int], pasts: Sequence[int]) -> int:
    """Return the bit set of these causes and of everything in their pasts."""
    union = 0
    for cause in causes:
        union |= pasts[cause] | 1 << cause
    return union
