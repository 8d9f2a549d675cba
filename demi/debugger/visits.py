"""Resolve the step and the node that the user wants to inspect."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile
from typing import NamedTuple

from demi.core.errors import UsageError, nearest
from demi.core.locations import CHANGES, SENT, WORKLOAD_CLIENT, WORKLOAD_FILE
from demi.core.quoting import decode_length_prefixed
from demi.core.target import WORKLOAD_VERSION
from demi.faults.clusters.point_remarks import REACHED, has_remark
from demi.render.cause import find_cause
from demi.render.cells import brief
from demi.render.network import topology_of
from demi.render.sites import location_of
from demi.trace.locations import SourceLine, locations_in
from demi.trace.model import Trace

TEXT_MAX = 60  # cells of a message in the title of a step


class Visit(NamedTuple):
    """A step, counted from 1, and the name of a node that runs in it or waits during it."""

    step: int
    node: str
    is_at_point: bool = False
    """Whether it means the call of the step's fault point, instead of the beginning of the step."""


def visit_of(trace: Trace, at: str = "", node: str = "") -> Visit:
    """Resolve the options `--at` and `--node`. Raise UsageError if the trace has no such step or node.

    `at` is a step's number or its event's id, and defaults to the violating or the last step. `node`
    defaults to the node of that step.
    """
    if not len(trace):
        raise UsageError(
            "the trace has no steps to debug",
            remedy="its nodes fail when they start; run their programs by hand",
        )
    ids = [entry.id for entry in trace.entries]
    if not at:
        step = trace.violation.step + 1 if trace.violation else len(trace)
    elif at in ids:
        step = ids.index(at) + 1
    elif at.isascii() and at.isdigit() and 1 <= int(at[:18]) <= len(trace):
        step = int(at)
    else:
        remedy = f"give a number from 1 to {len(ids)} or the id of an event"
        raise UsageError(f"the trace has no step {at!r}", where="--at", remedy=remedy)
    names = trace.header.nodes
    if node and node not in names:
        raise UsageError(
            f"the trace has no node {node!r}", where="--node", remedy=nearest(node, names)
        )
    return Visit(step, node or trace.entries[step - 1].name.node)


def require_program_node(programs: Sequence[str], node: str) -> None:
    """Raise UsageError unless a node is among those that run programs, as a simulated switch is not."""
    if node not in programs:
        remedy = f"choose {' or '.join(programs)} with --node"
        raise UsageError(f"{node} is simulated, and runs no program", remedy=remedy)


def point_step(trace: Trace, node: str) -> int:
    """Return the step in which a node reaches a fault point, or 0."""
    steps = (
        step
        for step, entry in enumerate(trace, 1)
        if entry.name.node == node and has_remark(entry.log, REACHED)
    )
    return next(steps, 0)


class Start(NamedTuple):
    """Where a debugger opens: at a step, or the `nth` time from there on that a node reaches a line."""

    step: int
    node: str
    line: SourceLine | None = None
    nth: int = 1


def starting_point(trace: Trace) -> Start:
    """Return where the program decides a trace's violation, or else the last step of the program itself."""
    deciding = find_cause(trace).deciding
    if deciding is None or not deciding.step:
        return _last_step_of_program(trace)
    entry = trace.entries[deciding.step - 1]
    node = deciding.node or entry.name.node
    line = deciding.line
    steps = {earlier.id: step for step, earlier in enumerate(trace.entries, 1)}
    is_resumed = deciding.basis == "race" and entry.is_timer and not location_of(entry, CHANGES)
    if (
        is_resumed and entry.cause in steps
    ):  # The line has begun before its statement was held back.
        return Start(steps[entry.cause], node, line)
    if node == entry.name.node or entry.cause not in steps:
        return Start(deciding.step, node, line)
    # The line has sent this step's message, perhaps after it has sent others in the same step.
    sent = trace.entries[steps[entry.cause] - 1].out
    earlier = (
        trace.entries[steps[one] - 1] for one in takewhile(entry.id.__ne__, sent) if one in steps
    )
    senders = (location_of(one, SENT) for one in earlier)
    nth = 1 + sum(sender is not None and line in sender.frames for sender in senders)
    return Start(steps[entry.cause], node, line, nth)


def _last_step_of_program(trace: Trace) -> Start:
    """Return the last step up to the violation in which neither demi's client nor a switch runs."""
    last = trace.violation.step + 1 if trace.violation else len(trace)
    nodes = [entry.name.node for entry in trace.entries[:last]]
    programs = set(trace.header.nodes)
    if (topology := topology_of(trace)) is not None and topology.switches:
        programs = set(takewhile(topology.switches[0].__ne__, trace.header.nodes))
    elif trace.violation is not None and _has_workload(trace):
        programs = (programs & {*trace.violation.detail.nodes}) - {WORKLOAD_CLIENT} or programs - {
            WORKLOAD_CLIENT
        }
    step = max((step for step, node in enumerate(nodes, 1) if node in programs), default=last)
    return Start(step, nodes[step - 1])


def _has_workload(trace: Trace) -> bool:
    """Return whether the run's client is one of demi's ready-made workloads."""
    if WORKLOAD_VERSION in trace.header.config:  # A native client library leaves no frames of it.
        return True
    extras = [trace.footer.extra if trace.footer else {}, *(entry.extra for entry in trace.entries)]
    locations = (location for extra in extras for location in locations_in(extra))
    return any(frame.file == WORKLOAD_FILE for location in locations for frame in location.frames)


def title(trace: Trace, step: int) -> str:
    """Return the description of a step, such as `step 11 of 12  n1>n2:ok#1  ok`."""
    if not step:
        return "the start"
    entry = trace.entries[step - 1]
    said = "" if entry.msg is None else f"  {brief(decode_length_prefixed(entry.msg), TEXT_MAX)}"
    return f"step {step} of {len(trace)}  {entry.id}{said}"
