"""Find the smallest set of link failures that makes the real flow tables lose deliverable packets.

Only links whose failure would change a packet's path are tried next, which avoids most sets. Switches
notice their own ports going down immediately, and the controller does not react.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from demi.core.invariant import Detail, Memory, View
from demi.targets.sdn.check.fates import Broken, Fates, Pair
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.walk import Node
from demi.targets.sdn.network.pipeline import Forwarding, Result
from demi.targets.sdn.network.wiring import Host, Port, Wiring
from demi.targets.sdn.openflow.oxm import Headers
from demi.targets.sdn.view import NetworkView

Link = tuple[Port, Port]
Cut = frozenset[Link]


class Way(NamedTuple):
    """The result of following one packet under link failures: the switches that it passed and the hosts
    that it reached.

    Attributes:
        used: The links whose failure would change the result.
        why: What happens to the packet if it does not arrive.
    """

    path: tuple[str, ...]
    used: frozenset[Link]
    arrived: frozenset[str]
    asked: bool
    why: str


class Failures:
    """Simulates forwarding through the current flow tables with some links assumed down."""

    def __init__(self, wiring: Wiring) -> None:
        """Index the ports of each switch that lead to other switches, and create empty caches."""
        self._wiring = wiring
        self._changed: dict[tuple[str, frozenset[int]], Forwarding] = {}
        self._islands: dict[Cut, Mapping[str, int]] = {}
        self._ports: dict[str, list[int]] = {name: [] for name in wiring.switches}
        for name, port in wiring.cables:
            self._ports[name].append(port)

    def walk(self, start: Node, cut: Cut) -> Way:
        """Follow a packet from `start` while the links in `cut` are down."""
        wiring = self._wiring
        todo = [start]
        seen: set[Node] = set()
        path: dict[str, None] = {}
        used: set[Link] = set()
        arrived: set[str] = set()
        ends: dict[str, None] = {}
        asked = False
        while todo:
            node = todo.pop()
            path[node[0]] = None
            if node in seen:
                ends[f"they circle at {node[0]}"] = None
                continue
            seen.add(node)
            result = self._process(*node, cut)
            used.update(self._relevant_links(node, cut, result))
            asked = asked or bool(result.controller)
            ends.update(dict.fromkeys(f"they are lost at {node[0]}" for _ in result.lost))
            for output in result.outputs:
                end = wiring.far_end((node[0], output.port))
                if isinstance(end, Host):
                    arrived.add(end.name)
                elif end is not None:
                    todo.append((end[0], (end[1], 0, *output.headers[2:])))
        why = next(iter(ends), f"they end at {node[0]}")
        return Way(tuple(path), frozenset(used), frozenset(arrived), asked, why)

    def _relevant_links(self, node: Node, cut: Cut, result: Result) -> Iterator[Link]:
        """Yield the links of a switch whose failure would change how it forwards this packet."""
        for port in self._ports[node[0]]:
            for link in self._link((node[0], port)):
                if link not in cut and self._process(*node, cut | {link}) != result:
                    yield link

    def _process(self, name: str, headers: Headers, cut: Cut) -> Result:
        """Run a packet through a switch's pipeline, with its ports on the links in `cut` down."""
        switch = self._wiring.switches[name]
        assert switch is not None  # no link leads to one that is down
        down = frozenset([port for link in cut for where, port in link if where == name])
        if not down:
            return switch.forwarding.process(headers)
        changed = self._changed.get((name, down))
        if changed is None:
            now = switch.forwarding
            changed = Forwarding(
                0, {port: up and port not in down for port, up in now.ports.items()}
            )
            changed.tables = now.tables
            changed.groups = now.groups
            changed.config = now.config
            changed.is_1_0 = now.is_1_0
            self._changed[name, down] = changed
        return changed.process(headers)

    def _link(self, port: Port) -> Iterator[Link]:
        """Yield the switch-to-switch link at a port, if there is one."""
        far = self._wiring.far_end(port)
        if isinstance(far, tuple):
            yield (port, far) if port < far else (far, port)

    def connected(self, a: str, b: str, cut: Cut) -> bool:
        """Return whether two switches are still connected when the links in `cut` are down."""
        islands = self._islands.get(cut)
        if islands is None:
            islands = self._islands[cut] = self._components(cut)
        return islands[a] == islands[b]

    def _components(self, cut: Cut) -> Mapping[str, int]:
        """Map each switch to its connected component, with the links in `cut` down."""
        wiring = self._wiring
        parts = {name: number for number, name in enumerate(wiring.switches)}
        for near in wiring.cables:
            for link in self._link(near):
                if link not in cut and parts[link[0][0]] != parts[link[1][0]]:
                    old = parts[link[0][0]]
                    new = parts[link[1][0]]
                    parts = {name: new if part == old else part for name, part in parts.items()}
        return parts


class Lost(NamedTuple):
    """A counterexample: the packets of a pair of hosts are lost while the links in `cut` are down."""

    pair: Pair
    cut: Cut
    way: Way

    @property
    def links(self) -> str:
        """The failed links as text, such as `s1-s2 and s2-s3`."""
        return " and ".join(sorted(f"{a[0]}-{b[0]}" for a, b in self.cut))

    def broken(self) -> Broken:
        """Describe this counterexample as a violation."""
        src = self.pair.src.name
        dst = self.pair.dst.name
        text = f"with {self.links} down, packets {src} > {dst} do not arrive, though links lead there: "
        return Broken(
            f"{len(self.cut)} down",
            tuple(dict.fromkeys(end[0] for link in sorted(self.cut) for end in link)),
            f"{text}{self.way.why} (way: {' '.join(self.way.path)})",
        )


def smallest(wiring: Wiring, pairs: Iterable[Pair], policy: Policy, most: int) -> Lost | None:
    """Find the fewest failed links, up to `most`, that lose the packets of a still connected pair,
    or None.
    """
    failures = Failures(wiring)
    todo: list[tuple[Pair, set[Cut]]] = [
        (pair, {frozenset()})
        for pair in pairs
        if pair.connected and policy.must_reach(pair.src.name, pair.dst.name)
    ]
    for _ in range(most + 1):
        further: list[tuple[Pair, set[Cut]]] = []
        for pair, cuts in todo:
            larger: set[Cut] = set()
            for cut in sorted(cuts, key=sorted):
                if failures.connected(pair.src.at[0], pair.dst.at[0], cut):
                    way = failures.walk(pair.start, cut)
                    if pair.dst.name not in way.arrived and not way.asked:
                        return Lost(pair, cut, way)
                    larger.update(cut | {link} for link in way.used)
            further.append((pair, larger))
        todo = further
    return None


@dataclass(slots=True)
class Resilience:
    """The invariant that packets survive `most` more link failures without the controller's help."""

    policy: Policy
    most: int
    name: str = "Resilience"
    doc: str = "packets between connected hosts still arrive while some links are down"
    _fates: Fates = field(init=False)

    def __post_init__(self) -> None:
        """Create the cache of forwarding outcomes."""
        self._fates = Fates(self.policy, {})

    def start(self) -> Memory:
        """Return the initial memory: no flow tables have been checked yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Search for link failures that lose packets, if the network is quiescent and its tables
        have changed.
        """
        assert isinstance(view, NetworkView)
        wiring = view.world.wiring
        stamp = (wiring.version, view.world.tables_version())
        if not view.settled or stamp == memory:
            return memory, None
        self._fates.update(wiring)
        arriving = [pair for pair, fate in self._fates.known() if fate.reaches(pair.dst.name)]
        lost = smallest(wiring, arriving, self.policy, self.most)
        if lost is None:
            return stamp, None
        found = lost.broken()
        return stamp, Detail(found.nodes, found.text, found.role)
