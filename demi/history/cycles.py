"""Find the cycles in a transaction dependency graph that an isolation level forbids.

An edge says that one transaction wrote before another (ww), was read by it (wr), missed its write
(rw), or finished before it started (rt). `dependencies.py` derives the edges as Elle does (Kingsbury
and Alvaro, VLDB 2020), and the anomalies have the names that Adya gave them (MIT, 1999).

Isolation levels differ only in which cycles they forbid. Snapshot isolation allows a cycle only if
it has two consecutive rw edges (Cerone and Gotsman, Analysing Snapshot Isolation, PODC 2016).

Strongly connected components (Tarjan, SIAM J. Computing 1972) show in linear time whether a kind of
cycle exists. A breadth-first search then looks for a short one, and settles for the best so far
after `MAX_EDGES_VISITED` edges.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from heapq import heapify, heappop, heappush

from demi.history.operations import Operation, brief
from demi.history.transactions import Anomaly, Edge, boundaries_in_order


class Graph[E]:
    """A directed multigraph on the nodes 0 to size - 1. Parallel edges keep their insertion order."""

    def __init__(self, size: int) -> None:
        """Create a graph with `size` nodes and no edges."""
        self.edges: list[dict[int, list[E]]] = [{} for _ in range(size)]

    def add(self, source: int, target: int, edge: E) -> None:
        """Add an edge from `source` to `target`."""
        self.edges[source].setdefault(target, []).append(edge)

    def new_node(self) -> int:
        """Add a node and return its number."""
        self.edges.append({})
        return len(self.edges) - 1


def components(
    nodes: Iterable[int], successors: Callable[[int], Iterable[int]]
) -> Iterator[list[int]]:
    """Yield the strongly connected components, each sorted. This is Tarjan's algorithm, without recursion."""
    number: dict[int, int] = {}
    low: dict[int, int] = {}
    stack: list[int] = []
    done: set[int] = set()
    for root in nodes:
        path = [] if root in number else [(root, iter(successors(root)))]
        while path:
            node, rest = path[-1]
            if node not in number:
                number[node] = low[node] = len(number)
                stack.append(node)
            for other in rest:
                if other not in number:
                    path.append((other, iter(successors(other))))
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


WW = "ww"
WR = "wr"
RW = "rw"
RT = "rt"
TO = ""
LEVELS: dict[str, tuple[str, ...]] = {
    "read-committed": ("G0", "G1c"),
    "snapshot-isolation": ("G0", "G1c", "G-single", "G-nonadjacent"),
    "strong-snapshot-isolation": (
        *("G0", "G1c", "G-single", "G-nonadjacent"),
        *("G0-realtime", "G1c-realtime", "G-single-realtime", "G-nonadjacent-realtime"),
    ),
    "serializable": ("G0", "G1c", "G-single", "G2"),
    "strict-serializable": (
        "G0",
        "G1c",
        "G-single",
        "G2",
        "G0-realtime",
        "G1c-realtime",
        "G-single-realtime",
        "G2-realtime",
    ),
}
"""The cycles that each level forbids, most severe first. All levels forbid single-read anomalies."""
UNCOMMITTED = "read-uncommitted"
"""The same as `COMMITTED`, except that it allows G1a, G1b and G1c."""
COMMITTED = "read-committed"
SERIALIZABLE = "serializable"
SNAPSHOT = "snapshot-isolation"
STRICT = "strict-serializable"
STRONG_SNAPSHOT = "strong-snapshot-isolation"
REAL_TIME_LEVELS = STRONG_SNAPSHOT, STRICT
_KINDS = {
    "G0": {WW, TO},
    "G1c": {WW, WR, TO},
    "G-single": {WW, WR, TO},
    "G-nonadjacent": {WW, WR, TO},
    "G2": {WW, WR, RW, TO},
}
"""The edges that each kind of cycle may use.

G-single also has exactly one rw edge, and G-nonadjacent has any number of non-consecutive ones.
"""
MAX_EDGES_VISITED = 1_000_000  # per kind of cycle; this takes about a second


def add_missed_writes(
    graph: Graph[Edge], readers: Sequence[int], writers: Sequence[tuple[int, object]], key: object
) -> None:
    """Add a read-write anti-dependency (rw) from each transaction that read `key` to each other one whose
    write it missed, using a linear number of edges.

    `writers` holds pairs of a transaction and its value. Pure readers are connected to the writers
    through one auxiliary node. That would give a transaction that both read and wrote a false edge
    to itself, so the first two of those get direct edges to all writers, and the rest get one edge
    to the first, which implies the same.
    """
    if not writers:
        return
    wrote = dict(writers)
    both = [reader for reader in readers if reader in wrote]
    for reader in both[:2]:
        for writer, value in writers:
            if reader != writer:
                graph.add(reader, writer, Edge(RW, key, value))
    for reader in both[2:]:
        graph.add(reader, both[0], Edge(RW, key, wrote[both[0]]))
    pure_readers = [reader for reader in readers if reader not in wrote]
    if len(pure_readers) * len(writers) <= len(pure_readers) + len(writers):
        for reader in pure_readers:
            for writer, value in writers:
                graph.add(reader, writer, Edge(RW, key, value))
        return
    hub = graph.new_node()
    for reader in pure_readers:
        graph.add(reader, hub, Edge(RW, key))
    for writer, value in writers:
        graph.add(hub, writer, Edge(TO, key, value))


def add_real_time(transactions: Sequence[Operation], graph: Graph[Edge]) -> None:
    """Add an rt edge from each finished transaction to later ones, omitting edges implied by others."""
    frontier: dict[int, None] = {}
    before: dict[int, tuple[int, ...]] = {}
    for index, begins in boundaries_in_order(transactions):
        if begins:
            before[index] = tuple(frontier)
            for earlier in frontier:
                graph.add(earlier, index, Edge(RT, real_time=True))
        else:
            for earlier in before.pop(index):
                frontier.pop(earlier, None)
            frontier[index] = None


def topological_order(transactions: Sequence[Operation], graph: Graph[Edge]) -> list[int]:
    """Sort the transactions topologically, breaking ties by completion. Those on cycles are left out."""
    never = (
        len(transactions)
        and max(max(transaction.call, transaction.back or 0) for transaction in transactions) + 1
    )
    ends = [never if transaction.back is None else transaction.back for transaction in transactions]
    in_degree = [0] * len(graph.edges)
    for edges in graph.edges:
        for successor in edges:
            in_degree[successor] += 1
    ready = [
        (ends[node] if node < len(ends) else -1, node)
        for node, count in enumerate(in_degree)
        if not count
    ]
    heapify(ready)
    order = []
    while ready:
        _, node = heappop(ready)
        if node < len(transactions):
            order.append(node)
        for successor in graph.edges[node]:
            in_degree[successor] -= 1
            if not in_degree[successor]:
                heappush(ready, (ends[successor] if successor < len(ends) else -1, successor))
    return order


def find_cycles(
    transactions: Sequence[Operation], graph: Graph[Edge], level: str, edge_texts: Mapping[str, str]
) -> Iterator[Anomaly]:
    """Yield one forbidden cycle, of the most severe kind, for each component of the graph.

    Args:
        transactions: The transactions, whose positions are the first nodes of the graph.
        graph: Their dependencies.
        level: A key of `LEVELS`.
        edge_texts: A description of each kind of edge, with the placeholders {key} and {value}.
    """
    for members in components(range(len(graph.edges)), graph.edges.__getitem__):
        for name in LEVELS[level] if len(members) > 1 else ():
            cycle = _CycleSearch(graph, members, name).shortest()
            if cycle:
                yield _describe_cycle(transactions, name, cycle, edge_texts)
                break


_Path = list[tuple[int, Edge]]
"""A path or cycle, as pairs of a node and the edge that leaves it."""


class _CycleSearch:
    """A search for one kind of cycle within a strongly connected component.

    The search moves between vertices. Normally a vertex is a node. If consecutive rw edges are not
    allowed, node n is split in two: vertex 2n + 1 is entered by an rw edge and cannot be left by
    one, and vertex 2n is entered by any other edge.
    """

    def __init__(self, graph: Graph[Edge], members: Sequence[int], name: str) -> None:
        """Prepare to search the component `members` for cycles of the anomaly `name`, such as `G-single`
        or `G-single-realtime`.
        """
        self._edges = graph.edges
        self._members = members
        self._within = set(members)
        self._real_time = name.endswith("-realtime")
        self._name = name.removesuffix("-realtime")
        self._kinds = _KINDS[self._name]
        self._separate_rw = self._name in ("G-single", "G-nonadjacent")
        self._edges_visited = 0

    def shortest(self) -> _Path:
        """Return a shortest cycle, or a short one if the budget runs out, or [] if there is none."""
        vertices = self._members
        if self._separate_rw:
            vertices = [vertex for node in vertices for vertex in (2 * node, 2 * node + 1)]
        best: _Path = []
        for members in components(
            vertices, lambda vertex: [to for to, _ in self._successors(vertex)]
        ):
            if len(members) > 1:
                found = (
                    self._find_single_rw_cycle(members)
                    if self._name == "G-single"
                    else self._find_any_cycle(members)
                )
                if found and (not best or len(found) < len(best)):
                    best = found
        return best

    def _successors(self, vertex: int) -> Iterator[tuple[int, Edge]]:
        """Yield the vertices that follow this one, each with an edge that this kind of cycle may use."""
        node, after_rw = divmod(vertex, 2) if self._separate_rw else (vertex, 0)
        for other, edges in self._edges[node].items():
            if other not in self._within:
                continue
            edge = next((parallel for parallel in edges if self._is_allowed(parallel)), None)
            if edge is not None:
                yield (2 * other + (edge.kind == TO) if self._separate_rw else other), edge
            if self._separate_rw and not after_rw:
                edge = next((parallel for parallel in edges if self._is_allowed_rw(parallel)), None)
                if edge is not None:
                    yield 2 * other + 1, edge

    def _is_allowed(self, edge: Edge) -> bool:
        """Return whether the kind of cycle being searched may use this edge."""
        if edge.real_time:
            return self._real_time and (edge.kind in self._kinds or edge.kind == RT)
        return edge.kind in self._kinds

    def _is_allowed_rw(self, edge: Edge) -> bool:
        """Return whether this is an rw edge that the cycle may use."""
        return edge.kind == RW and (self._real_time or not edge.real_time)

    def _find_any_cycle(self, members: Sequence[int]) -> _Path:
        """Return a short cycle among strongly connected vertices."""
        within = set(members)
        best: _Path = []
        for start in members:
            limit = len(best) if best else len(members) + 1
            best = self._find_path(start, start, within, limit) or best
            if best and (len(best) <= 2 or self._edges_visited > MAX_EDGES_VISITED):
                break
        return best

    def _find_single_rw_cycle(self, members: Sequence[int]) -> _Path:
        """Return a short cycle that starts with an rw edge and has no other."""
        within = set(members)
        best: _Path = []
        for start in members:
            for vertex, edge in self._successors(start):
                if edge.kind != RW or vertex not in within:
                    continue
                limit = len(best) - 1 if best else len(members)
                back = self._find_path(vertex, start, within, limit, allow_rw=False)
                if back is not None:
                    best = [(start >> 1, edge), *back]
                if (best and len(best) <= 2) or self._edges_visited > MAX_EDGES_VISITED:
                    return best
        return best

    def _find_path(
        self, start: int, end: int, within: set[int], limit: int, *, allow_rw: bool = True
    ) -> _Path | None:
        """Return a shortest path with fewer than `limit` edges, or None if there is none."""
        parents: dict[int, tuple[int, Edge]] = {}
        queue = deque([(start, 0)])
        while queue:
            vertex, distance = queue.popleft()
            if distance + 1 >= limit:
                break
            for following, edge in self._successors(vertex):
                self._edges_visited += 1
                if following in parents or following not in within:
                    continue
                if edge.kind == RW and not allow_rw:
                    continue
                parents[following] = (vertex, edge)
                if following == end:
                    return self._reconstruct_path(parents, start, end)
                queue.append((following, distance + 1))
        return None

    def _reconstruct_path(
        self, parents: Mapping[int, tuple[int, Edge]], start: int, end: int
    ) -> _Path:
        """Follow the parent links back from `end`, and return the path from `start`."""
        path: _Path = []
        vertex = end
        while not path or vertex != start:
            vertex, edge = parents[vertex]
            path.append((vertex >> 1 if self._separate_rw else vertex, edge))
        return path[::-1]


def _describe_cycle(
    transactions: Sequence[Operation], name: str, cycle: _Path, edge_texts: Mapping[str, str]
) -> Anomaly:
    """Build the anomaly for a cycle, with one line of explanation for each edge."""
    if cycle[0][1].kind == TO:
        cycle = [*cycle[1:], cycle[0]]
    found: _Path = []
    for index, edge in cycle:
        if edge.kind == TO:  # merge the two halves of an edge through an auxiliary node
            reader, half = found.pop()
            found.append((reader, replace(half, value=edge.value)))
        else:
            found.append((index, edge))
    steps = tuple(
        f"{transactions[index].text} --{edge.kind}--> "
        + edge_texts[edge.kind].format(key=brief(edge.key), value=brief(edge.value))
        for index, edge in found
    )
    names = " -> ".join(f"T{index + 1}" for index, _ in [*found, found[0]])
    kinds = ", ".join(edge.kind for _, edge in found)
    text = f"{name}: {names} ({kinds})"
    members = tuple(transactions[index] for index, _ in found)
    return Anomaly(name, members, text, steps=steps, edges=tuple(edge for _, edge in found))
