"""Keep a failure that a search has seen, and that has not occurred again.

A search records no run while it makes it. So the events of such a trace are often those of a repetition
with the same seed, and only its violation is that of the search. The trace says which of the two it holds.
"""

from __future__ import annotations

from dataclasses import replace

from demi.core.invariant import Verdict, Violation
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import FoundRun
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import ExitReason
from demi.trace.model import Footer, Trace

FOOTER_KEY = "unconfirmed"
_OWN_EVENTS = "a repetition of this run did not show it"
_OTHER_EVENTS = "the events below are those of a repetition, which did not show it"


def mark_unconfirmed(recording: Trace, seen: Violation) -> Trace:
    """Return a recording that ends in the violation which the search has seen, and says so."""
    recorded = recording.violation
    if recorded is not None and recorded.fingerprint == seen.fingerprint:
        violation = recorded
        remark = _OWN_EVENTS
    else:
        # The evidence and its rows name calls, which the repetition need not have.
        violation = replace(seen, detail=replace(seen.detail, evidence=None, rows=()))
        remark = _OTHER_EVENTS
    entries = recording.entries[: violation.step + 1]
    detail = replace(violation.detail, text=f"{violation.detail.text} (unconfirmed: {remark})")
    violation = replace(violation, detail=detail, step=len(entries) - 1)
    reason = ExitReason.VIOLATION.value
    footer = Footer(Verdict.VIOLATED, reason, len(entries), violation, {FOOTER_KEY: True})
    return replace(recording, entries=entries, footer=footer)


def is_unconfirmed(trace: Trace) -> bool:
    return trace.footer is not None and FOOTER_KEY in trace.footer.extra


def record_unconfirmed(subject: Subject, plan: FuzzPlan, found: FoundRun) -> Trace:
    """Repeat a run of a search once more, and return its marked trace whatever it shows."""
    from demi.fuzzer.record import record_run  # A search that finds nothing never records.

    return mark_unconfirmed(
        record_run(subject, plan, found.number, confirms=False), found.violation
    )
