"""Find out whether a possible failure of a cluster needs the power losses that the user has not chosen."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from demi.core.errors import DemiError
from demi.core.invariant import Severity
from demi.core.same_failure import is_same_violation
from demi.engine.clusters.wrong_reads import name_like
from demi.faults.arguments import is_assumed
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.failing_run import read_failing_run
from demi.fuzzer.clusters.recheck_runs import Variation, record_run_again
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
        variation = Variation(replace(source, steps=with_plain_crashes(source.steps)), 0)
        retried = record_run_again(own, variation)
        seen = retried.violation
        is_certain = seen is not None and seen.severity is Severity.FAILURE
        if is_certain and is_same_violation(known, seen):
            return name_like(own, trace, retried)
    return None
