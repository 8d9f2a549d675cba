"""Name a register's wrong read by what the run has shown afterwards."""

from __future__ import annotations

from dataclasses import replace

from demi.core.invariant import STALE_READ, WRONG_READ, Violation
from demi.trace.model import Trace

_STALE_ADVICE = "The newer value came back later. If reads may be stale, give stale_reads=True."


def name_wrong_read(violation: Violation, state: str | None) -> Violation:
    """Return a violation as a stale read if `state` says so, and else as a wrong read."""
    detail = without_name(violation).detail
    is_stale = state == STALE_READ
    named = replace(
        detail.with_diagnosis(STALE_READ if is_stale else WRONG_READ),
        advice="\n".join(filter(None, [detail.advice, _STALE_ADVICE if is_stale else ""])),
    )
    return replace(violation, detail=named)


def is_named(violation: Violation) -> bool:
    return violation.detail.diagnosis in (STALE_READ, WRONG_READ)


def is_stale_read(trace: Trace) -> bool:
    """Return whether a trace ends in a register's wrong read whose newer value has come back."""
    violation = trace.violation
    return violation is not None and violation.detail.diagnosis is STALE_READ


def without_name(violation: Violation) -> Violation:
    """Return a violation as a replay shows it."""
    detail = violation.detail
    if not is_named(violation):
        return violation
    advice = detail.advice.removesuffix(_STALE_ADVICE).rstrip("\n")
    plain = replace(detail.with_diagnosis(None), advice=advice)
    return replace(violation, detail=plain)


def with_violation(trace: Trace, violation: Violation) -> Trace:
    assert trace.footer is not None
    return replace(trace, footer=replace(trace.footer, violation=violation))


def with_name_of(original: Trace, smaller: Trace) -> Trace:
    """Return a minimized trace with the name that a search has given to the wrong read of its original."""
    named, seen = original.violation, smaller.violation
    if named is None or seen is None or not is_named(named):
        return smaller
    return with_violation(smaller, name_wrong_read(seen, named.detail.diagnosis))
