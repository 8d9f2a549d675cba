"""Turn the faults of a trace into a timetable that the real kernel can follow."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.core.events import REST, External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.export.native.attempt import CALM_SECONDS, ROLE_SECONDS, find_busiest
from demi.scheduler.strategies.roles import TRAFFIC_MESSAGES
from demi.trace.model import Trace

_REPAIRS = {
    "crash": "restart",
    "pause": "resume",
    "reset": "heal",
    "drop": "heal",
    "drop_one_way": "heal_one_way",
}


class TimedFault(NamedTuple):
    """A fault or a repair.

    Attributes:
        at: The seconds since the start.
        busiest: The server that had the most traffic, if no other fault was in force.
    """

    at: float
    do: str
    nodes: tuple[str, ...]
    busiest: str = ""


def _word_of(external: External) -> str:
    if external.kind == Kind.CUT:
        return "drop_one_way" if external.one_way else "drop" if external.is_silent else "reset"
    return "heal_one_way" if external.one_way else external.label or external.kind.name.lower()


def require_native_faults(trace: Trace) -> None:
    """Raise UsageError if a trace has an event that only a simulation can make."""
    for step, entry in enumerate(trace, 1):
        word = _word_of(entry.external()) if entry.is_external else REST
        if word not in (REST, *_REPAIRS, *_REPAIRS.values()):
            raise UsageError(
                f"{word} cannot be made on the real kernel, only crashes, pauses and cuts",
                where=f"step {step}, {entry.id}",
                remedy="minimize the trace, which may remove it, or search without that kind of event",
            )


def timetable(trace: Trace, times: Sequence[float]) -> list[TimedFault]:
    """Return the faults of a trace whose steps have ended at these times. All are repaired in the end."""
    faults: list[TimedFault] = []
    pending: dict[tuple[str, tuple[str, ...]], None] = {}
    for index, (entry, now) in enumerate(zip(trace.entries, times, strict=False)):
        if not entry.is_external or entry.name.label == REST:
            continue
        word, nodes = _word_of(entry.external()), entry.name.nodes
        busiest = "" if pending else _busiest_before(trace, times, index)
        faults.append(TimedFault(round(now, 3), word, nodes, busiest))
        ended = {"crash": ("resume",), "heal": ("heal", "heal_one_way")}.get(word, (word,))
        for way in (nodes, nodes[::-1]) if word == "heal" else (nodes,):
            for repair in ended:
                pending.pop((repair, way), None)
        if word in _REPAIRS:
            pending[_REPAIRS[word], nodes] = None
    end = round(times[-1] + CALM_SECONDS, 3) if times else 0.0
    return [*faults, *(TimedFault(end, *repair) for repair in pending)]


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
