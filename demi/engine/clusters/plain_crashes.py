"""Find out whether a possible failure of a cluster needs the power losses that the user has not chosen."""

from __future__ import annotations

from contextlib import suppress

from demi.core.errors import DemiError
from demi.core.invariant import Severity, same_bug
from demi.engine.clusters.wrong_reads import name_like
from demi.faults.arguments import is_assumed
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.trials import Variation, read_failing_run, record_trial, run_trial
from demi.scheduler.clusters.variations import with_plain_crashes
from demi.scheduler.execute import Subject, with_config
from demi.trace.model import Trace


def retry_with_crashes(subject: Subject, trace: Trace) -> Trace | None:
    """Return a run with crashes in place of a trace's assumed power losses, if that fails for certain."""
    known = trace.violation
    if known is None or known.severity is not Severity.POSSIBLE or find_point(trace.entries):
        return None
    if not any(entry.is_external and is_assumed(entry.external()) for entry in trace):
        return None
    with suppress(DemiError), with_config(subject, trace.header.config) as own:
        source = read_failing_run(own, trace, own.config)
        variation = Variation(source.with_plan(with_plain_crashes(source.plan)), 0)
        seen = run_trial(own, variation).violation
        is_certain = seen is not None and seen.severity is Severity.FAILURE
        if seen is not None and is_certain and same_bug(known.fingerprint, seen.fingerprint):
            retried = record_trial(own, variation)
            return name_like(own, trace, retried) if retried.violation == seen else None
    return None
