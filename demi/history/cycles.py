"""Which transaction must come before which, and the cycle that no order explains.

Adya (MIT, 1999) names the anomalies; Elle (Kingsbury and Alvaro, VLDB 2020) finds them from what clients were
told.  An edge says that one wrote before another (ww), was read by it (wr), missed its write (rw) or had
ended before it began (rt).  A cycle is a violation, named after its edges.

Levels of isolation differ only in the kinds of cycles that they forbid.  Snapshot isolation
allows a cycle only where two `rw` follow each other (Cerone and Gotsman, Analysing Snapshot Isolation, PODC
2016).

Strongly connected components (Tarjan, SIAM J. Computing 1972) tell in linear time whether there is a cycle of
a kind; then a short one is searched for, which ends after `LOOKS_MAX` edges with the best so far.

Not here: where the edges come from (`workloads.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from heapq import heapify, heappop, heappush
from typing import Any, Generic, TypeVar

from demi.history.operations import Operation, brief
from demi.history.transactions import Anomaly, in_time

E = TypeVar("E")


class Graph(Generic[E]):
    """Nodes 0..size-1; several edges between two nodes are kept in the order they were added."""

    def __init__(self, size: int) -> None:
        self.edges: list[dict[int, list[E]]] = [{} for _ in range(size)]

    def add(self, one: int, other: int, edge: E) -> None:
        """An edge from `one` to `other`."""
        self.edges[one].setdefault(other, []).append(edge)

    def new_node(self) -> int:
        """One more node."""
        self.edges.append({})
        return len(self.edges) - 1


def components(nodes: Iterable[int], after: Callable[[int], Iterable[int]]) -> Iterator[list[int]]:
    """The strongly connected components, each sorted, without recursion.  after: where edges lead."""
    number: dict[int, int] = {}
    low: dict[int, int] = {}
    stack: list[int] = []
    done: set[int] = set()
    for root in nodes:
        path = [] if root in number else [(root, iter(after(root)))]
        while path:
            node, rest = path[-1]
            if node not in number:
                number[node] = low[node] = len(number)
                stack.append(node)
            for other in rest:
                if other not in number:
                    path.append((other, iter(after(other))))
                    break
                if other not in done:
                    low[node] = min(low[node], number[other])
            else:
                path.pop()
                if path:
                    low[path[-1][0]] = min(low[path[-1][0]], low[node])
                if low[node] == number[node]:
                    found = [stack.pop()]
                    while found[-1] != node:
                        found.append(stack.pop())
                    done.update(found)
                    yield sorted(found)


WW, WR, RW, RT, TO = "ww", "wr", "rw", "rt", ""
LEVELS: dict[str, tuple[str, ...]] = {
    "read-committed": ("G0", "G1c"),
    "snapshot-isolation": ("G0", "G1c", "G-single", "G-nonadjacent"),
    "serializable": ("G0", "G1c", "G-single", "G2"),
    "strict-serializable": (
        "G0", "G1c", "G-single", "G2",
        "G0-realtime", "G1c-realtime", "G-single-realtime", "G2-realtime",
    ),
}  # fmt: skip
"""Level -> the cycles it forbids, the worst first.  What a single read can show, each of them forbids."""
COMMITTED, SNAPSHOT, STRICT = "read-committed", "snapshot-isolation", "strict-serializable"
_KINDS = {
    "G0": {WW, TO}, "G1c": {WW, WR, TO}, "G-single": {WW, WR, TO}, "G-nonadjacent": {WW, WR, TO},
    "G2": {WW, WR, RW, TO},
}  # fmt: skip
"""Edges of each cycle; G-single has one `rw` besides, and G-nonadjacent any number, no two in a row."""
LOOKS_MAX = (
    1_000_000  # edges that the search for a short cycle of one kind looks at: about a second
)


@dataclass(frozen=True, slots=True)
class Edge:
    """first must come before second.  kind: ww, wr, rw or rt.

    real_time: it follows only where what had ended must come before what began later.
    "" is the second half of an edge that leads through a node of its own: see `missed_all`.
    """

    kind: str
    key: Any = None
    value: Any = None
    real_time: bool = False


def missed_all(
    graph: Graph[Edge], readers: Sequence[int], writers: Sequence[tuple[int, Any]], key: Any
) -> None:
    """`rw` from each reader to each writer but itself, with as many edges as there are readers and writers.

    writers: (transaction, value).  All edges lead through one node.  Of those that read *and* wrote, the
    first two have edges of their own to all, and the others one to the first, which says as much.
    """
    if not writers:
        return
    wrote = dict(writers)
    both = [one for one in readers if one in wrote]
    for one in both[:2]:
        for other, value in writers:
            if one != other:
                graph.add(one, other, Edge(RW, key, value))
    for one in both[2:]:
        graph.add(one, both[0], Edge(RW, key, wrote[both[0]]))
    others = [one for one in readers if one not in wrote]
    if len(others) * len(writers) <= len(others) + len(writers):
        for one in others:
            for other, value in writers:
                graph.add(one, other, Edge(RW, key, value))
        return
    gate = graph.new_node()
    for one in others:
        graph.add(one, gate, Edge(RW, key))
    for other, value in writers:
        graph.add(gate, other, Edge(TO, key, value))


def add_real_time(transactions: Sequence[Operation], graph: Graph[Edge]) -> None:
    """Edges from what had ended to what began; a frontier keeps out what follows from others."""
    frontier: dict[int, None] = {}
    before: dict[int, tuple[int, ...]] = {}
    for index, begins in in_time(transactions):
        if begins:
            before[index] = tuple(frontier)
            for earlier in frontier:
                graph.add(earlier, index, Edge(RT, real_time=True))
        else:
            for earlier in before.pop(index):
                frontier.pop(earlier, None)
            frontier[index] = None


def in_order(transactions: Sequence[Operation], graph: Graph[Edge]) -> list[int]:
    """The transactions in an order that follows every edge, else by their ends; without those on cycles."""
    late = len(transactions) and max(max(one.call, one.back or 0) for one in transactions) + 1
    ends = [late if one.back is None else one.back for one in transactions]
    before = [0] * len(graph.edges)
    for edges in graph.edges:
        for other in edges:
            before[other] += 1
    free = [
        (ends[node] if node < len(ends) else -1, node)
        for node, count in enumerate(before)
        if not count
    ]
    heapify(free)
    found = []
    while free:
        _, node = heappop(free)
        if node < len(transactions):
            found.append(node)
        for other in graph.edges[node]:
            before[other] -= 1
            if not before[other]:
                heappush(free, (ends[other] if other < len(ends) else -1, other))
    return found


def cycles(
    transactions: Sequence[Operation], graph: Graph[Edge], level: str, says: Mapping[str, str]
) -> Iterator[Anomaly]:
    """One cycle that `level` forbids for each component of the graph, the worst kind first.

    graph: its first nodes are the positions in `transactions`.  says: each kind of edge in words, with {key}
    and {value}.
    """
    for members in components(range(len(graph.edges)), graph.edges.__getitem__):
        for name in LEVELS[level] if len(members) > 1 else ():
            cycle = _Kind(graph, members, name).shortest()
            if cycle:
                yield _told(transactions, name, cycle, says)
                break


_Found = list[tuple[int, Edge]]
"""[(node, edge to the next)] of a cycle"""


class _Kind:
    """The cycles of one name within a component.

    They lead from place to place.  A place is a node; where no `rw` may follow another one, it is 2n for a
    node that was reached by another edge, and 2n + 1 for one that was reached by `rw`, which none leaves.
    """

    def __init__(self, graph: Graph[Edge], members: Sequence[int], name: str) -> None:
        self._edges = graph.edges
        self._members = members
        self._within = set(members)
        self._timed = name.endswith("-realtime")
        self._name = name.removesuffix("-realtime")
        self._kinds = _KINDS[self._name]
        self._apart = self._name in ("G-single", "G-nonadjacent")
        self._looks = 0

    def shortest(self) -> _Found:
        """A shortest cycle, or a short one where there are very many; [] if there is none."""
        places = self._members
        if self._apart:
            places = [place for node in places for place in (2 * node, 2 * node + 1)]
        best: _Found = []
        for members in components(places, lambda place: [to for to, _ in self._after(place)]):
            if len(members) > 1:
                found = self._single(members) if self._name == "G-single" else self._any(members)
                if found and (not best or len(found) < len(best)):
                    best = found
        return best

    def _after(self, place: int) -> Iterator[tuple[int, Edge]]:
        """Where the edges of this kind lead."""
        node, missing = divmod(place, 2) if self._apart else (place, 0)
        for other, edges in self._edges[node].items():
            if other not in self._within:
                continue
            edge = next((one for one in edges if self._allowed(one)), None)
            if edge is not None:
                yield (2 * other + (edge.kind == TO) if self._apart else other), edge
            if self._apart and not missing:
                edge = next((one for one in edges if self._missed(one)), None)
                if edge is not None:
                    yield 2 * other + 1, edge

    def _allowed(self, edge: Edge) -> bool:
        if edge.real_time:
            return self._timed and (edge.kind in self._kinds or edge.kind == RT)
        return edge.kind in self._kinds

    def _missed(self, edge: Edge) -> bool:
        return edge.kind == RW and (self._timed or not edge.real_time)

    def _any(self, members: Sequence[int]) -> _Found:
        """A short cycle among places that are all on cycles with each other."""
        within = set(members)
        best: _Found = []
        for start in members:
            limit = len(best) if best else len(members) + 1
            best = self._path(start, start, within, limit) or best
            if best and (len(best) <= 2 or self._looks > LOOKS_MAX):
                break
        return best

    def _single(self, members: Sequence[int]) -> _Found:
        """The same with one `rw`, which comes first."""
        within = set(members)
        best: _Found = []
        for start in members:
            for place, edge in self._after(start):
                if edge.kind != RW or place not in within:
                    continue
                limit = len(best) - 1 if best else len(members)
                back = self._path(place, start, within, limit, missed=False)
                if back is not None:
                    best = [(start >> 1, edge), *back]
                if (best and len(best) <= 2) or self._looks > LOOKS_MAX:
                    return best
        return best

    def _path(
        self, start: int, end: int, within: set[int], limit: int, *, missed: bool = True
    ) -> _Found | None:
        """A shortest way from start to end of fewer than `limit` edges.

        missed: `rw` may be among them, where they are of this kind at all.
        """
        came: dict[int, tuple[int, Edge]] = {}
        queue = deque([(start, 0)])
        while queue:
            place, far = queue.popleft()
            if far + 1 >= limit:
                break
            for following, edge in self._after(place):
                self._looks += 1
                if following in came or following not in within:
                    continue
                if edge.kind == RW and not missed:
                    continue
                came[following] = (place, edge)
                if following == end:
                    return self._way(came, start, end)
                queue.append((following, far + 1))
        return None

    def _way(self, came: Mapping[int, tuple[int, Edge]], start: int, end: int) -> _Found:
        path: _Found = []
        place = end
        while not path or place != start:
            place, edge = came[place]
            path.append((place >> 1 if self._apart else place, edge))
        return path[::-1]


def _told(
    transactions: Sequence[Operation], name: str, cycle: _Found, says: Mapping[str, str]
) -> Anomaly:
    if cycle[0][1].kind == TO:
        cycle = [*cycle[1:], cycle[0]]
    found: _Found = []
    for index, edge in cycle:
        if edge.kind == TO:  # the second half of the edge before
            reader, half = found.pop()
            found.append((reader, replace(half, value=edge.value)))
        else:
            found.append((index, edge))
    steps = tuple(
        f"{transactions[index].text} --{edge.kind}--> "
        + says[edge.kind].format(key=brief(edge.key), value=brief(edge.value))
        for index, edge in found
    )
    names = " -> ".join(f"T{index + 1}" for index, _ in [*found, found[0]])
    kinds = ", ".join(edge.kind for _, edge in found)
    text = f"{name}: {names} ({kinds})"
    return Anomaly(name, tuple(transactions[index] for index, _ in found), text, steps)
