"""Put into words where the code of a cluster's servers differs from that of a healthy one."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby

from demi.render.clusters.sequence import describe_step
from demi.render.sites import bare_place
from demi.trace.clusters.copies import find_short_answer, needs_lead
from demi.trace.clusters.sequence import StepCode, sequence_of
from demi.trace.deciding import BASES, Basis, DecidingStep
from demi.trace.locations import bare_function
from demi.trace.model import Trace


def find_place_of_copies(trace: Trace) -> DecidingStep | None:
    """The copies of the value at issue lead to an event with few lines."""
    if (place := find_short_answer(trace)) is None:
        return None
    sequence = sequence_of(trace)
    leads = sequence.leads if sequence and needs_lead(trace) else ()
    # Any election is unusual. But a line of this very event, or the only unusual one, is more exact.
    if len(leads) == 1 or any(lead.step == place.step for lead in leads[:1]):
        return None
    event = trace.entries[place.step - 1].id
    frames = place.stack or (place.frames[0],)
    return DecidingStep(
        place.step, event, "copies", f"{place.node} {place.what}", place.node, frames
    )


def find_code_lead(trace: Trace, step: int = 0) -> DecidingStep | None:
    """A server waits at a line, or else runs one, in all failing runs and never when it is healthy.

    If a `step` is given, the line must be one of its own.
    """
    sequence = sequence_of(trace)
    leads = (*sequence.waits, *sequence.leads) if sequence else ()
    lead = next((lead for lead in leads if step in (0, lead.step)), None)
    if sequence is None or lead is None:
        return None
    is_wait = lead in sequence.waits
    node = lead.location.node
    frames = lead.location.frames
    basis: Basis = "blocked" if is_wait else "unusual"
    what = f"{node} waits here in the end" if is_wait else describe_step(trace, lead.step)
    event = trace.entries[lead.step - 1].id
    return DecidingStep(lead.step, event, basis, what, node, frames, is_exact=True)


def explain_lead(trace: Trace, deciding: DecidingStep) -> str:
    """Say how a line was chosen, and from how many runs."""
    count = sequence.failing_runs if (sequence := sequence_of(trace)) else 1
    runs = f"all {count} failing runs" if count > 1 else "this failing run"
    return f"only a lead: {BASES[deciding.basis].replace('all failing runs', runs)}"


def list_other_leads(trace: Trace, deciding: DecidingStep | None) -> Iterator[tuple[str, str]]:
    """Yield a label and a list for the waits and for the unusual lines, apart from the deciding one."""
    if (sequence := sequence_of(trace)) is None:
        return
    shown = (deciding.step, deciding.frames) if deciding else None
    lists = {"waits": sequence.waits, "unusual": sequence.leads}
    for label, leads in lists.items():
        others = (lead for lead in leads if (lead.step, lead.location.frames) != shown)
        by_step = groupby(others, lambda lead: lead.step)
        names = ((step, dict.fromkeys(map(_name_function, same))) for step, same in by_step)
        if parts := [f"{step} {', '.join(functions)}" for step, functions in names]:
            yield label, "; ".join(parts)


def _name_function(lead: StepCode) -> str:
    name = bare_function(frame := lead.location.frames[0])
    return name if name[:1].isidentifier() else bare_place(frame)
