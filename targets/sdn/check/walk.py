"""Compute where packets end up, by following header classes through the real pipelines.

Results are cached for each (switch, class). When a table changes, only the paths through a hop with a
different result are invalidated. A packet may be copied, so it has a set of endings: delivered to a
host, sent to the controller, dropped by an entry, lost, or caught in a loop.
"""

from __future__ import annotations

from typing import NamedTuple

from demi.targets.sdn.check.classes import deciding, project
from demi.targets.sdn.network.wiring import Host, Port, Wiring
from demi.targets.sdn.openflow.oxm import Headers

HOPS_MAX = 400  # a path this long in a network of at most 200 switches is no path


class End(NamedTuple):
    """The final outcome of one copy of a packet: delivered, sent to the controller, dropped, lost or
    looping.

    Attributes:
        kind: `delivered`, `controller`, `drop`, `lost` or `loop`.
        at: The host or switch at which it ends.
        why: For a lost packet, the pipeline's reason (`no port 3`, `down 2`, `in_port` or `miss`).
    """

    kind: str
    at: str
    why: str = ""


class Fate(NamedTuple):
    """The forwarding outcome of a header class: its sorted endings, and the switches visited in order."""

    ends: tuple[End, ...]
    path: tuple[str, ...]

    def reaches(self, host: str) -> bool:
        """Return whether a copy of the packet is delivered to `host`."""
        return ("delivered", host, "") in self.ends

    def undecided(self) -> bool:
        """Return whether a copy goes to the controller, which may still deliver it."""
        return bool(self.of("controller"))

    def of(self, kind: str) -> list[End]:
        """Return the endings of the given kind."""
        return [end for end in self.ends if end.kind == kind]


Node = tuple[str, Headers]
"""A switch and an incoming header class, which includes the ingress port."""


class Hop(NamedTuple):
    """The result of one switch for one header class: the next switches, and the copies that end here."""

    onward: tuple[Node, ...]
    ends: frozenset[End]


_DOWN = "down"


class Walker:
    """Follows header classes through the switches of a network, and caches the results.

    Attributes:
        hops: How many pipeline runs were needed so far.
        fields: The header fields that some switch reads.
        epoch: A counter that changes whenever the header classes do.
        changes: How often a switch's tables were found changed.
    """

    def __init__(self, wiring: Wiring) -> None:
        self._wiring = wiring
        self._wired = -1
        self._versions: dict[str, int] = {}
        self._reads: dict[str, frozenset[int]] = {}
        self._hops: dict[str, dict[Headers, Hop]] = {}
        self._before: dict[Node, set[Node]] = {}  # node -> those whose copies come here
        self._fates: dict[Node, Fate] = {}
        self.fields: frozenset[int] = frozenset()
        self.epoch = 0
        self.changes = 0
        self.hops = 0

    # ---- keeping up

    def refresh(self) -> None:
        """Invalidate the cached results that table, port or link changes have made stale."""
        wiring = self._wiring
        changed = []
        for name, switch in wiring.switches.items():
            version = -1 if switch is None else switch.forwarding.version
            if self._versions.get(name) != version:
                self._versions[name] = version
                self._reads[name] = frozenset() if switch is None else deciding(switch.forwarding)
                changed.append(name)
        self.changes += len(changed)
        fields = frozenset().union(*self._reads.values()) if changed else self.fields
        if wiring.version != self._wired or fields != self.fields:
            self._wired = wiring.version
            self.fields = fields
            self.epoch += 1
            self._hops = {name: {} for name in wiring.switches}
            self._before.clear()
            self._fates.clear()
            return
        for name in changed:
            self._recompute_switch(name)

    def _recompute_switch(self, name: str) -> None:
        """Recompute the cached hops of a switch, and invalidate the outcomes that depend on changed ones."""
        hops = self._hops[name]
        stale = []
        for headers, old in hops.items():
            new = self._run(name, headers)
            if new != old:
                hops[headers] = new
                stale.append((name, headers))
                self._link((name, headers), new)
        seen = set(stale)
        while stale:
            node = stale.pop()
            self._fates.pop(node, None)
            for before in self._before.get(node, ()):
                if before not in seen:
                    seen.add(before)
                    stale.append(before)

    # ---- fates

    def fate(self, start: Port, headers: Headers) -> Fate:
        """Return the forwarding outcome of packets with these headers that enter at the port `start`."""
        return self.at((start[0], project((start[1], 0, *headers[2:]), self.fields)))

    def at(self, node: Node) -> Fate:
        """Return the forwarding outcome of a header class at a switch, computing it if necessary."""
        known = self._fates.get(node)
        if known is None:
            known, _ = self._search(node, {}, {})
            self._fates[node] = known
        return known

    def find_bypass(self, start: Node, host: str, waypoint: str) -> tuple[str, ...]:
        """Return the switches by which a copy reaches a host without passing a waypoint, or none."""
        routes: dict[Node, tuple[str, ...]] = {start: (start[0],)}
        queue = [start]
        for node in queue:
            if node[0] == waypoint or len(routes[node]) > HOPS_MAX:
                continue
            hop = self.hop(node)
            if End("delivered", host) in hop.ends:
                return routes[node]
            for onward in hop.onward:
                if onward not in routes:
                    routes[onward] = (*routes[node], onward[0])
                    queue.append(onward)
        return ()

    def known(self, node: Node) -> Fate | None:
        """Return the cached forwarding outcome of a header class at a switch, or None."""
        return self._fates.get(node)

    def _search(
        self, node: Node, above: dict[Node, None], partial: dict[Node, Fate]
    ) -> tuple[Fate, bool]:
        """Compute a forwarding outcome depth-first, and return it with whether a loop was found.

        An outcome with a loop lacks what the nodes `above` add, so it is cached only in `partial`, for
        this search.
        """
        name = node[0]
        hop = self.hop(node)
        if not hop.onward:
            fate = self._fates[node] = Fate(tuple(sorted(hop.ends)), (name,))
            return fate, False
        above[node] = None
        ends = set(hop.ends)
        path = {name: None}
        looped = False
        for onward in hop.onward:
            if onward in above or len(above) >= HOPS_MAX:
                ends.add(End("loop", onward[0]))
                looped = True
                continue
            known = self._fates.get(onward)
            if known is None:
                known = partial.get(onward)
                deeper = True
                if known is None:
                    known, deeper = self._search(onward, above, partial)
                looped = looped or deeper
            ends.update(known.ends)
            path.update(dict.fromkeys(known.path))
        del above[node]
        fate = Fate(tuple(sorted(ends)) if len(ends) > 1 else tuple(ends), tuple(path))
        (partial if looped else self._fates)[node] = fate
        return fate, looped

    # ---- one switch

    def hop(self, node: Node) -> Hop:
        """Return the result of one switch for a header class, from the cache if possible."""
        hops = self._hops[node[0]]
        hop = hops.get(node[1])
        if hop is None:
            hop = hops[node[1]] = self._run(*node)
            self._link(node, hop)
        return hop

    def _link(self, node: Node, hop: Hop) -> None:
        """Record `node` as a predecessor of its next hops, for later invalidation."""
        for onward in hop.onward:
            self._before.setdefault(onward, set()).add(node)

    def _run(self, name: str, headers: Headers) -> Hop:
        """Run a header class through a switch's pipeline, and resolve where each output leads."""
        switch = self._wiring.switches[name]
        if switch is None:
            return Hop((), frozenset((End("lost", name, _DOWN),)))
        self.hops += 1
        result = switch.forwarding.process(headers)
        ends = [End("controller", name) for _ in result.controller]
        for why in result.lost:
            ends.append(End("drop", name) if why == "drop" else End("lost", name, why))
        onward: dict[Node, None] = {}
        for output in result.outputs:
            where = self._wiring.far_end((name, output.port))
            if isinstance(where, Host):
                ends.append(End("delivered", where.name))
            elif where is None:
                ends.append(End("lost", name, f"{_DOWN} {output.port}"))
            else:
                onward[where[0], (where[1], 0, *output.headers[2:])] = None
        return Hop(tuple(onward), frozenset(ends))
