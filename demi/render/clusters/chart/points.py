"""Read what a fault point has led to: a kill, a restart or a pause, none of which is an event of its own."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from demi.core.events import FILL, Kind
from demi.faults import kinds
from demi.faults.clusters.point_remarks import OVER, REACHED, has_remark
from demi.faults.clusters.points import (
    KILL,
    KILL_AFTER,
    LOST_RESPONSE,
    PAIR_SEPARATOR,
    PAUSE,
    parse_point,
    read_callers,
)
from demi.faults.recognize import kind_of_entry
from demi.render.clusters.chart.faults import FaultPeriod
from demi.trace.model import Trace

PROGRAM_ENDED = "the program of "
LINES_SHOWN = 2
"""The innermost caller is often a helper."""


def with_effects_of_points(trace: Trace, faults: Sequence[FaultPeriod]) -> list[FaultPeriod]:
    """Replace the event that sets a point by the periods of its effects."""
    periods: list[FaultPeriod] = []
    for fault in faults:
        periods += _list_effects(trace, fault) if fault.kind in kinds.POINTS else [fault]
    return sorted(periods, key=lambda fault: fault.step)


def _list_effects(trace: Trace, fault: FaultPeriod) -> Iterator[FaultPeriod]:
    (node,) = fault.nodes
    later = enumerate(trace.entries[fault.step - 1 :], fault.step)
    own = [
        (step, entry)
        for step, entry in later
        if entry.name.node == node or entry.name.label == FILL
    ]
    # A later point on the same server takes the place of one that has not been reached.
    settings = (step for step, entry in own[1:] if kind_of_entry(entry) in kinds.POINTS)
    replaced = next(settings, len(trace) + 1)
    effect = parse_point(trace.entries[fault.step - 1].external()).effect
    remark = f"{REACHED}{node} "
    reached = next((at for at, one in own if at < replaced and has_remark(one.log, remark)), 0)
    if not reached:
        yield fault._replace(remark="that call never comes")
        return
    ends = (at for at, one in own if has_remark(one.log, OVER) or one.name.kind == Kind.RESTART)
    over = next((step for step in ends if step > reached), 0)
    fault = fault._replace(step=reached)
    for line in trace.entries[reached - 1].log:
        if line.startswith(remark) and PAIR_SEPARATOR in line:
            fault = fault._replace(sentence=line.removeprefix(REACHED))
    if fault.kind is kinds.REQUEST_POINT and trace.violation is not None:
        callers = read_callers(trace.violation)[:LINES_SHOWN]
        lines = " < ".join(f"{file}:{line} in {function}" for file, line, function in callers)
        fault = fault._replace(remark=lines and f"at {lines}")
    if effect in (KILL, KILL_AFTER, PAUSE):
        yield fault._replace(kind=kinds.PAUSE if effect == PAUSE else kinds.CRASH, repair_step=over)
        return
    yield fault
    ended = f"{PROGRAM_ENDED}{node} ended: "
    for step, entry in own if effect != LOST_RESPONSE else ():
        if reached <= step < (over or len(trace)) and has_remark(entry.log, ended):
            verb = "is killed" if f"{ended}SIGKILL" in entry.log else "exits"
            yield FaultPeriod(kinds.CRASH, (node,), f"{node} {verb}", "kill", step, over)
