"""Follow a job that was done twice, or never, through the workers that have taken it."""

from __future__ import annotations

from collections.abc import Iterator

from demi.core.clusters.value_forms import compile_shown_value
from demi.core.events import Kind
from demi.core.invariant import DUPLICATE, NEVER_READ
from demi.faults import kinds
from demi.render.clusters.chart.model import Chart
from demi.trace.model import Trace

MAX_TAKINGS = 3
JOB_ROWS = MAX_TAKINGS + 4
"""The story of a job also has its acceptance, the fault with its line, and the wrong read."""


def find_job(trace: Trace) -> int | None:
    """Return the value whose effect is double or missing, if that is the violation."""
    detail = trace.violation.detail if trace.violation else None
    if detail and detail.evidence and detail.kind in (DUPLICATE, NEVER_READ):
        return next((one for one in detail.evidence.values if isinstance(one, int)), None)
    return None


def follow_job(chart: Chart) -> Iterator[tuple[int, str]]:
    """Yield the steps in which a program without clients gets the value, each with a sentence."""
    if (job := find_job(chart.trace)) is None:
        return
    takings = _list_takings(chart, job)
    for count, (step, worker, server) in enumerate(takings[:MAX_TAKINGS]):
        # A program may also get a job in order to put it back, so this says no more than was seen.
        yield step, f"{worker} receives {job} from {server}{' again' if count else ''}"
    assert chart.trace.violation is not None
    if len(takings) == 1 and chart.trace.violation.detail.kind == NEVER_READ:
        yield len(chart.trace), "nobody has received it again; for a longer lease, raise recovery="


def _list_takings(chart: Chart, job: int) -> list[tuple[int, str, str]]:
    """Return the first response with the value to each worker, and the first after each of its faults."""
    pattern = compile_shown_value(job)
    takings = list[tuple[int, str, str]]()
    workers = {*chart.servers} - {call.server for call in chart.operations}
    openers: set[tuple[str, str]] = set()  # Who has sent the first message to whom.
    for step, entry in enumerate(chart.trace.entries, 1):
        name = entry.name
        if name.kind != Kind.DELIVER:
            continue
        if (name.node, name.peer) not in openers:
            openers.add((name.peer, name.node))
        elif name.node in workers and pattern.search(str(entry.msg)):
            faults = (
                one
                for one in chart.faults
                if name.node in one.nodes and one.kind is not kinds.PAUSE
            )
            since = max((fault.step for fault in faults if fault.step < step), default=0)
            if not any(at > since and worker == name.node for at, worker, _ in takings):
                takings.append((step, name.node, name.peer))
    return takings
