"""Keep one bug from becoming two findings because the faults of two runs differ in length.

A long fault also sets off timeouts and retries, whose lines a short one lacks. If the very same failure
occurs when each fault is repaired at once, those lines are no part of its cause.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from demi.core.clusters.client_lines import FIRST_GIVEN_VALUE, FIRST_VALUE
from demi.core.clusters.run_code import FindingCode, RunCode
from demi.core.errors import DemiError
from demi.core.invariant import Violation
from demi.fuzzer.clusters.failing_run import read_forms
from demi.fuzzer.clusters.recheck_runs import Variation, make_run, record_run_again
from demi.scheduler.clusters.variations import with_brief_faults
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.run_code import watch_trace
from demi.store.finding_code import load_code, save_code
from demi.store.findings import Finding
from demi.trace.codec import load
from demi.trace.model import Trace


def compare_brief_runs(
    subject: Subject, trace: Trace, code: FindingCode, findings: Sequence[Finding]
) -> FindingCode:
    """Return the lines of a minimized run, and those with brief faults if it would else be a new finding.

    A finding of its symptom that executes more than it does gets the lines of its own brief run, too.
    """
    stored = [(one, own) for one in findings if (own := load_code(one.trace.parent, one.id))]
    if any(own.is_same_bug(code) for _, own in stored):
        return code
    for finding, own in stored:
        with suppress(DemiError):
            if _covers(own, code) and (brief := _watch_brief_run(subject, load(finding.trace))):
                save_code(finding.trace.parent, finding.id, own.joined(FindingCode((brief,))))
    with suppress(DemiError):
        is_larger = any(_covers(code, own) for _, own in stored)
        if is_larger and (brief := _watch_brief_run(subject, trace)):
            return code._replace(minimized=(*code.minimized, brief))
    return code


def _covers(larger: FindingCode, smaller: FindingCode) -> bool:
    return any(one.covers(other) for one in larger.minimized for other in smaller.minimized)


def _watch_brief_run(subject: Subject, trace: Trace) -> RunCode | None:
    """Return the lines of a run with brief faults, if it fails in the same words, as by losing that value."""
    with with_config(subject, trace.header.config) as own:
        source = read_forms(own, trace, own.config).runs[0]
        variation = Variation(replace(source, steps=with_brief_faults(source.steps)), 0)
        seen = make_run(own, variation).violation
        recorded = trace.violation
        if seen is None or recorded is None or not _is_same_text(seen, recorded):
            return None
        return watch_trace(own, record_run_again(own, variation))


def _is_same_text(seen: Violation, recorded: Violation) -> bool:
    """A variation gives the values of listed operations other numbers."""
    text = seen.detail.text
    new = seen.detail.evidence
    old = recorded.detail.evidence
    if new is not None and old is not None:
        for value, original in zip(new.values, old.values, strict=False):
            if FIRST_GIVEN_VALUE <= value < FIRST_VALUE:
                text = text.replace(str(value), str(original))
    return text == recorded.detail.text
