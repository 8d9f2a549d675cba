"""Find the way of the packets that a violation is about, and describe the network for a trace."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from demi.core.invariant import Violation
from demi.core.target import Config
from demi.core.topology import Hop, Link, NetworkReport, Way
from demi.targets.sdn.check.fates import Fates, Pair
from demi.targets.sdn.check.invariants import QUESTIONS
from demi.targets.sdn.check.routes import Route, find_route, matched_entries
from demi.targets.sdn.controllers.call_sites import Stack
from demi.targets.sdn.network.table import Entry
from demi.targets.sdn.openflow.messages import decode_flow_mod
from demi.targets.sdn.openflow.wire import Malformed, unpack
from demi.targets.sdn.settings import policy_of
from demi.targets.sdn.view import flow_name

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld

INITIAL_ENTRIES_MAX = 200
PING = "Ping"
_ENDINGS = {
    "ForwardingLoop": ("loop",),
    "BlackHole": ("lost",),
    "Reachability": ("drop", "delivered"),
    "Isolation": ("delivered",),
    "Waypoint": ("delivered",),
    PING: ("loop", "lost", "drop", "delivered"),
}
"""For each invariant, the endings of a packet that show its violation, the most telling first."""


def current_fates(config: Config, world: NetworkWorld) -> Fates:
    """Return where the packets of each pair of hosts end now."""
    fates = Fates(policy_of(config, world.topology), QUESTIONS)
    fates.update(world.wiring, by_class=True)
    return fates


def failing_pair(fates: Fates, invariant: str) -> Pair | None:
    """Return the first pair of hosts that violates an invariant about forwarding, or None."""
    index = fates.position(invariant) if invariant in QUESTIONS else None
    return None if index is None else fates.pairs[index]


def describe_topology(
    config: Config, world: NetworkWorld, violation: Violation | None
) -> NetworkReport:
    """Return what a trace stores about the network of a run that has just ended."""
    way = _way_of_lost_ping(world) if violation and violation.invariant == PING else None
    if way is None and violation and (route := _failing_route(config, world, violation)):
        way = _describe_way(world, route)
    return NetworkReport(
        tuple(world.topology.switches),
        tuple(Link(*link) for link in world.topology.links),
        way,
        tuple(_initial_entries(world)) if violation else (),
    )


def _way_of_lost_ping(world: NetworkWorld) -> Way | None:
    """Return where the last attempt of a failed ping has really ended. Its entries may have expired since."""
    ping = world.traffic.failed
    if ping is None or ping.loss is None:
        return None
    is_reply, passages, why = ping.loss
    source, destination = (ping.dst, ping.src) if is_reply else (ping.src, ping.dst)
    hops = tuple(Hop(switch, _names_of(world, entries)) for switch, entries in passages)
    if why == "drop":
        return Way(source.name, destination.name, hops, "drop")
    return Way(source.name, destination.name, hops, "lost", why)


def _names_of(world: NetworkWorld, entries: Sequence[Entry]) -> tuple[str, ...]:
    return tuple(
        flow_name(one.mod.table, one.priority, one.match, world.mac_names) for one in entries
    )


def _failing_route(config: Config, world: NetworkWorld, violation: Violation) -> Route | None:
    if violation.invariant not in _ENDINGS or "policy" not in config:  # Not every target has one.
        return None
    fates = current_fates(config, world)
    if violation.invariant == PING:  # The request or the reply does not arrive.
        pairs = [
            pair
            for pair, fate in fates.known()
            if pair.is_datagram
            and {pair.src.name, pair.dst.name} == {*violation.detail.nodes}
            and not (fate.reaches(pair.dst.name) or fate.undecided())
        ]
    else:
        pair = failing_pair(fates, violation.invariant)
        pairs = [pair] if pair else []
    routes = (
        find_route(fates.walker, pair, kind)
        for pair in pairs
        for kind in _ENDINGS[violation.invariant]
    )
    return next(filter(None, routes), None)


def _describe_way(world: NetworkWorld, route: Route) -> Way:
    hops = [
        Hop(node[0], _names_of(world, matched_entries(world.wiring, node))) for node in route.nodes
    ]
    end = route.end
    why = end.at if end.kind == "delivered" else end.why
    return Way(route.pair.src.name, route.pair.dst.name, tuple(hops), end.kind, why)


def _initial_entries(world: NetworkWorld) -> Iterator[tuple[str, str, Stack]]:
    for switch, data, stack in world.initial_flow_mods[-INITIAL_ENTRIES_MAX:]:
        try:
            mod = decode_flow_mod(unpack(data))
        except Malformed:  # The switch has refused it.
            continue
        name = flow_name(mod.table, mod.priority, mod.match, world.mac_names)
        yield switch, name, stack
