"""Work out which event ends which fault, and so which faults are in force."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from math import inf

from demi.core.events import External, Item
from demi.core.invariant import Fault
from demi.faults import kinds
from demi.faults.arguments import duration_of
from demi.faults.kinds import BY_NAME, FaultKind
from demi.faults.recognize import kind_of


class _OneWayCut(Fault):
    """A cut that affects only the messages from its first node to its second."""

    __slots__ = ()


def repairs(
    later: FaultKind, nodes: Sequence[str], fault: FaultKind, fault_nodes: Sequence[str]
) -> bool:
    """Return whether an event of the kind `later` at some nodes is a repair of the whole of a fault."""
    if fault.repair is None or later not in (fault.repair, fault.repair.family):
        return False
    return nodes == fault_nodes or (later is kinds.HEAL and nodes[::-1] == fault_nodes)


def ends(
    later: FaultKind, nodes: Sequence[str], fault: FaultKind, fault_nodes: Sequence[str]
) -> bool:
    """Return whether a fault is over after an event. Apart from its repair, a pause, a slow disk and a
    fault point end when their node goes down. After an orderly stop, only the restart shows that.
    """
    ends_with_node = fault.family in (kinds.PAUSE, kinds.SLOW_DISK, kinds.DISK_POINT)
    if ends_with_node and (later.stops_node or later is kinds.RESTART):
        return nodes == fault_nodes
    return repairs(later, nodes, fault, fault_nodes)


def kind_in_force(fault: Fault) -> FaultKind:
    """Return the row of a fault that is in force."""
    return kinds.CUT_ONE_WAY if isinstance(fault, _OneWayCut) else BY_NAME[fault.kind]


def faults_after(faults: tuple[Fault, ...], external: External, now: float) -> tuple[Fault, ...]:
    """Return the faults that are in force after an event."""
    kind = kind_of(external)
    nodes = external.nodes
    if kind is None:
        return faults
    left = tuple(one for one in faults if not ends(kind, nodes, kind_in_force(one), one.nodes))
    if kind is kinds.HEAL_ONE_WAY and len(left) == len(faults):
        other_way = _OneWayCut(kinds.CUT.name, nodes[::-1], inf)
        return tuple(
            other_way if repairs(kinds.HEAL, nodes, kind_in_force(one), one.nodes) else one
            for one in faults
        )
    name = kinds.STALL.name if kind in kinds.HOLDS else kind.family.name
    if (seconds := duration_of(external)) is not None:
        return *left, Fault(name, nodes, now + seconds)
    if kind is kinds.CUT_ONE_WAY:
        return *left, _OneWayCut(name, nodes, inf)
    if kind.repair is not None or kind.stops_node:
        # A crash that was drawn together with its restart has a group.
        return *left, Fault(name, nodes, inf, is_final=kind.needs_restart and not external.group)
    return left


def find_sole_victim(faults: Sequence[Fault], servers: Sequence[str]) -> str:
    """Return the server that all faults in force hit, or "". Cuts count only if they isolate it."""
    links = [fault for fault in faults if len(fault.nodes) > 1]
    cut_off = {node for one in links if kind_in_force(one) is kinds.CUT for node in one.nodes}
    has_action = any(kind_in_force(fault) is kinds.ADMIN for fault in faults)
    if has_action or (links and not cut_off.issuperset(servers)):
        return ""
    victims = [name for name in servers if faults and all(name in one.nodes for one in faults)]
    return victims[0] if len(victims) == 1 else ""


def find_absent_server(faults: Sequence[Fault], members: Sequence[str]) -> str:
    """Return the server that all faults in force hit, if it is stopped or reaches no other member."""
    for server in members:
        if not faults or any(server not in fault.nodes for fault in faults):
            continue
        unreachable = {server}
        for fault in faults:
            kind = kind_in_force(fault)
            if kind.stops_node or kind.family is kinds.PAUSE:
                return server
            if kind is kinds.CUT or (kind is kinds.CUT_ONE_WAY and fault.nodes[0] == server):
                unreachable.update(fault.nodes)
        if unreachable.issuperset(members):
            return server
    return ""


def group_long_stops(items: Sequence[Item]) -> tuple[Item, ...]:
    """Put each stop into a group with the restart that follows after a wait.

    Alone, it would count as final, and the time until its restart as an outage.
    """
    grouped = [*items]
    last_wait = -1
    stops: dict[tuple[str, ...], tuple[int, External]] = {}
    for position, item in enumerate(items):
        if not isinstance(item, External):
            last_wait = position
        elif (kind := kind_of(item)) is not None and kind.needs_restart and not item.group:
            stops[item.nodes] = position, item
        elif kind is kinds.RESTART and item.nodes in stops:
            at, stop = stops.pop(item.nodes)
            if at < last_wait:
                group = item.group or f"stop#{at + 1}"
                grouped[at], grouped[position] = (
                    replace(stop, group=group),
                    replace(item, group=group),
                )
    return tuple(grouped)
