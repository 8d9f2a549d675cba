"""The graph of a static resilience problem: a destination, its sources and the links that may fail.

Tables are fixed in advance, and each switch sees only its own links (Chiesa et al., "On the resiliency
of static forwarding tables", IEEE/ACM Transactions on Networking, 2017). Sets of links are bit masks.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import combinations
from math import comb

from demi.core.errors import TargetError, nearest
from demi.targets.sdn.network.topology import Topology

HOST = -1
"""The pseudo-link by which packets from a switch's own hosts enter."""
FAILURES_MAX = 200_000  # sets of failed links; each is walked from every switch


@dataclass(frozen=True)
class Graph:
    """A network as a graph of numbered switches.

    Attributes:
        names: The names of the switches.
        links: Each link as a pair of switch indexes.
        to: The destination's switch.
        sources: The switches at which packets start.
    """

    names: tuple[str, ...]
    links: tuple[tuple[int, int], ...]
    to: int
    sources: tuple[int, ...]

    @cached_property
    def at(self) -> list[int]:
        """The links of each switch, as a bit mask."""
        found = [0] * len(self.names)
        for number, ends in enumerate(self.links):
            for end in ends:
                found[end] |= 1 << number
        return found

    @cached_property
    def distance(self) -> list[int]:
        """The number of hops from each switch to the destination."""
        found = {self.to: 0}
        todo = [self.to]
        for here in todo:
            for number in bits(self.at[here]):
                there = self.far(number, here)
                if there not in found:
                    found[there] = found[here] + 1
                    todo.append(there)
        return [found.get(switch, len(self.names)) for switch in range(len(self.names))]

    def far(self, link: int, here: int) -> int:
        """Return the switch at the other end of a link from `here`."""
        a, b = self.links[link]
        return b if here == a else a

    def connected(self, failed: int) -> tuple[int, ...]:
        """Return the sources that can still reach the destination when the links in `failed` are down."""
        reached = {self.to}
        todo = [self.to]
        for here in todo:
            for number in bits(self.at[here] & ~failed):
                there = self.far(number, here)
                if there not in reached:
                    reached.add(there)
                    todo.append(there)
        return tuple(source for source in self.sources if source in reached)

    def failures(self, most: int) -> Iterator[int]:
        """Yield every bit mask of at most `most` failed links, smallest sets first."""
        for size in range(min(most, len(self.links)) + 1):
            for chosen in combinations(range(len(self.links)), size):
                yield sum(1 << number for number in chosen)

    def said(self, failed: int) -> str:
        """Format a bit mask of links, as in `s1-s2, s2-s3` or `no link`."""
        names = (self.links[number] for number in bits(failed))
        return ", ".join(f"{self.names[a]}-{self.names[b]}" for a, b in names) or "no link"


def bits(number: int) -> Iterator[int]:
    """Yield the positions of the set bits of a number, lowest first."""
    while number:
        low = number & -number
        yield low.bit_length() - 1
        number ^= low


def question(topology: Topology, host: str, failures: int | None) -> tuple[Graph, int]:
    """Build the graph for a destination host, and return it with the number of links that may fail.

    `failures=None` means all links. Raises TargetError for an unknown host or too many failure cases.
    """
    topology.require_simple("the search for failover tables")
    if host not in topology.at:
        known = nearest(host, list(topology.hosts)) if topology.hosts else "the network has no host"
        raise TargetError(f"{topology.name} has no host {host!r}", remedy=known)
    place = {name: number for number, name in enumerate(topology.switches)}
    links = tuple([(place[a], place[b]) for a, _, b, _ in topology.links])
    starts = {place[where] for name, (where, _) in topology.at.items() if name != host}
    to = place[topology.at[host][0]]
    graph = Graph(topology.switches, links, to, tuple(sorted(starts - {to})))
    most = len(links) if failures is None else min(failures, len(links))
    possible = 0
    cases = 1
    while possible < most and cases + comb(len(links), possible + 1) <= FAILURES_MAX:
        possible += 1
        cases += comb(len(links), possible)
    if possible < most:
        raise TargetError(
            f"{len(links)} links can fail in more ways than demi can check ({FAILURES_MAX // 1000}"
            " 000)",
            where=topology.name,
            remedy=f"use --failures {possible} or fewer",
        )
    return graph, most


def ports(topology: Topology) -> dict[tuple[int, int], int]:
    """Return the port number for each (switch index, link index)."""
    place = {name: number for number, name in enumerate(topology.switches)}
    found = {}
    for number, (a, p, b, q) in enumerate(topology.links):
        found[place[a], number] = p
        found[place[b], number] = q
    return found
