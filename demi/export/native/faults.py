"""Turn the faults of a trace into a timetable that the real kernel can follow."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.core.events import REST, Kind
from demi.core.invariant import Fault
from demi.core.locations import WORKLOAD_CLIENT
from demi.export.native.attempt import CALM_SECONDS, ROLE_SECONDS, find_busiest
from demi.faults import kinds
from demi.faults.arguments import action_of, grace_of, quick_syncs_of
from demi.faults.in_force import ends, faults_after, find_sole_victim
from demi.faults.kinds import FaultKind
from demi.faults.recognize import kind_of_entry
from demi.machine.damage import NO_SECOND_DISK
from demi.scheduler.strategies.roles import TRAFFIC_MESSAGES
from demi.trace.model import Trace


class TimedFault(NamedTuple):
    """A fault or a repair.

    Attributes:
        at: The seconds since the start.
        busiest: The server that had the most traffic, if no other fault was in force.
        action: The name of an administrative action.
        grace: The seconds that an orderly stop may take.
        victim: The one server that has a fault from then on, if there is only one.
        after: How many syncs of a slow disk still return.
    """

    at: float
    do: str
    nodes: tuple[str, ...]
    busiest: str = ""
    action: str = ""
    grace: float = 0.0
    victim: str = ""
    after: int = 0


def require_native_faults(trace: Trace) -> None:
    """Raise UsageError if a trace has an event that only a simulation can make."""
    for step, entry in enumerate(trace, 1):
        if not entry.is_external or entry.name.label == REST:
            continue
        kind = kind_of_entry(entry)
        if kind is None or not kind.native:
            word = entry.name.label or entry.name.kind.name.lower()
            raise UsageError(
                f"{word} cannot be made on the real kernel",
                where=f"step {step}, {entry.id}",
                remedy="minimize the trace, which may remove it, or search without that kind of event",
            )


def timetable(trace: Trace, times: Sequence[float]) -> list[TimedFault]:
    """Return the faults of a trace whose steps have ended at these times. All are repaired in the end."""
    faults: list[TimedFault] = []
    in_force: list[tuple[FaultKind, tuple[str, ...]]] = []
    seen: tuple[Fault, ...] = ()
    servers = [name for name in trace.header.nodes if name != WORKLOAD_CLIENT]
    for index, (entry, now) in enumerate(zip(trace.entries, times, strict=False)):
        if (kind := kind_of_entry(entry)) is None:
            continue
        kind = kinds.CRASH if NO_SECOND_DISK in entry.log else kind
        nodes, external = entry.name.nodes, entry.external()
        seen = tuple(one for one in faults_after(seen, external, now) if one.until > now)
        grace = grace_of(external) if kind is kinds.TERMINATE else 0.0
        after = quick_syncs_of(external) if kind is kinds.SLOW_DISK else 0
        details = action_of(external), grace, find_sole_victim(seen, servers), after
        busiest = "" if in_force else _busiest_before(trace, times, index)
        faults.append(TimedFault(round(now, 3), kind.native, nodes, busiest, *details))
        in_force = [fault for fault in in_force if not ends(kind, nodes, *fault)]
        if kind.repair is not None:
            in_force.append((kind, nodes))
    end = round(times[-1] + CALM_SECONDS, 3) if times else 0.0
    repairs = dict.fromkeys((kind.repair.native, nodes) for kind, nodes in in_force if kind.repair)
    return [*faults, *(TimedFault(end, *repair) for repair in repairs)]


def _busiest_before(trace: Trace, times: Sequence[float], end: int) -> str:
    """Return the server with the most messages to and from others just before a step, or "".

    If the last seconds show no clear lead, the latest messages decide, by which a search aims its faults.
    """
    messages = [
        (now, (name.node, name.peer))
        for entry, now in zip(trace.entries[:end], times, strict=False)
        if (name := entry.name).kind == Kind.DELIVER
        and WORKLOAD_CLIENT not in (name.node, name.peer)
    ]
    since = times[end] - ROLE_SECONDS
    recent = Counter(node for now, nodes in messages if now >= since for node in nodes)
    latest = Counter(node for _, nodes in messages[-TRAFFIC_MESSAGES:] for node in nodes)
    return find_busiest(recent) or find_busiest(latest, 1.0)
