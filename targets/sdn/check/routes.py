"""Find the way by which the packets of a pair of hosts end, and say how long its entries last."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.targets.sdn.check.fates import Pair
from demi.targets.sdn.check.walk import End, Node, Walker
from demi.targets.sdn.network.table import Entry
from demi.targets.sdn.network.wiring import Wiring


class Route(NamedTuple):
    """The switches that some packets pass, each with their headers there, and how they end."""

    pair: Pair
    nodes: Sequence[Node]
    end: End


def find_route(walker: Walker, pair: Pair, kind: str, at: str = "") -> Route | None:
    """Search depth-first for an ending of a kind, at one switch or host if `at` names it.

    A loop ends with the first node that it repeats.
    """
    above: list[Node] = []
    done: set[Node] = set()

    def visit(node: Node) -> Route | None:
        if node in above:
            return Route(pair, [*above, node], End("loop", node[0])) if kind == "loop" else None
        if node in done:
            return None
        done.add(node)
        above.append(node)
        hop = walker.hop(node)
        for end in sorted(hop.ends):
            if end.kind == kind and at in ("", end.at):
                return Route(pair, above, end)
        for onward in hop.onward:
            if (found := visit(onward)) is not None:
                return found
        above.pop()
        return None

    return visit(pair.start)


def matched_entries(wiring: Wiring, node: Node) -> Sequence[Entry]:
    """Return the entries that a class of packets matches at a switch."""
    switch = wiring.switches[node[0]]
    return switch.forwarding.process(node[1]).entries if switch else ()


def describe_duration(wiring: Wiring, route: Route) -> str:
    """Say how long packets end in this way unless the controller steps in, or "" if that is unknown."""
    matched = [matched_entries(wiring, node) for node in route.nodes]
    if not any(entry.mod.idle or entry.mod.hard for entries in matched for entry in entries):
        return "for good"
    # If only an earlier entry expires, the controller may send the packets the same way again.
    if route.end.why == "miss" or not matched[-1]:
        return ""
    mod = matched[-1][-1].mod
    limits = []
    if mod.idle:
        limits.append(f"has been idle for {mod.idle} s")
    if mod.hard:
        limits.append(f"is {mod.hard} s old")
    return f"until the entry {' or '.join(limits)}" if limits else ""
