"""Check whether a finding of `demi test` is fixed."""

from __future__ import annotations

from demi.core.invariant import Severity, Violation
from demi.core.same_failure import is_same_violation
from demi.faults import kinds
from demi.faults.recognize import kind_of_entry
from demi.flaky.fault_search import search_for
from demi.flaky.runs import Runner
from demi.flaky.search import Budget, Finding, Leaks, Status
from demi.fuzzer.driver import DefaultDriver, KeepGoing, RecheckResult, always
from demi.fuzzer.hold_plans import DELAYS
from demi.interpose.processes.faults.client_faults import GIVES_UP, NO_TIMEOUT
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

_DOUBTS = {GIVES_UP, NO_TIMEOUT}
"""A finding with one of these conditions says nothing about any other."""


class _Enough(Exception):
    """The time of a recheck is over."""


class SuiteDriver(DefaultDriver):
    """Checks a finding of `demi test` by searching its test anew, since a fix moves the held lines."""

    minimizes_findings = True

    def recheck(
        self,
        subject: Subject,
        trace: Trace,
        attempts: int,
        keep_going: KeepGoing = always,
        least: int = 0,
    ) -> RecheckResult:
        """Search the trace's test. All delays are tried, since a sleep only postpones a race."""
        inputs = [entry for entry in trace.entries if entry.is_external]
        others = [entry for entry in inputs if kind_of_entry(entry) is not kinds.CONNECTION_FAULT]
        arguments = [entry.msg for entry in others if isinstance(entry.msg, dict)]
        run = next((one for one in arguments if "test" in one), None)
        if run is None:
            return RecheckResult(None, 0, "the trace runs no test")
        is_fault = len(arguments) < len(inputs)
        leaks = Leaks.NONE if "leaks" not in run else Leaks.NEW if run["leaks"] else Leaks.ALL
        seed = trace.header.discovery[0] if trace.header.discovery else 1
        budget = Budget(
            attempts, seed, 0.0, 0.0, max(DELAYS), leaks, is_fault, outlasts_sleeps=True
        )
        runs = 0

        def on_run(count: int) -> None:
            nonlocal runs
            is_new = count > runs
            runs = count
            if is_new and count > 1 and not keep_going(count - 1):
                raise _Enough

        with Runner(subject) as runner:
            try:
                result = search_for(runner, str(run["test"]), budget, on_run).run()
            except _Enough:
                return RecheckResult(None, runs - 1)
        if result.status in (Status.SKIPPED, Status.UNTESTED):
            return RecheckResult(None, result.runs, f"the test does not run: {result.reason}")
        if result.unconfirmed:
            reason = f"the test failed once, but not again ({result.unconfirmed[0]})"
            return RecheckResult(None, result.runs, reason)
        recorded = trace.violation
        for finding in result.findings:
            if _counts(finding, recorded):
                return RecheckResult(finding.run.violation, result.runs)
        for seen in filter(None, (finding.run.violation for finding in result.findings)):
            if seen.severity is Severity.NOTE and is_same_violation(recorded, seen):
                reason = (
                    f"the test still fails in the same way if {seen.detail.condition};"
                    " wait for the event itself, or for longer"
                )
                return RecheckResult(None, result.runs, reason)
        return RecheckResult(None, result.runs)


def _counts(finding: Finding, recorded: Violation | None) -> bool:
    """Return whether a finding shows that a recorded one is not fixed."""
    if finding.run.outcome.doubt in _DOUBTS:
        return recorded is not None and finding.run.outcome.doubt in recorded.detail.condition
    if finding.severity is Severity.NOTE:
        return recorded is not None and recorded.severity is Severity.NOTE
    return True
