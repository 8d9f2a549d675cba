"""Check whether a recorded race is still there, by searching its pair of requests anew."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from demi.core.invariant import Detail, Violation
from demi.core.same_failure import is_same_violation
from demi.core.target import Config
from demi.fuzzer.driver import DefaultDriver, KeepGoing, RecheckResult, always
from demi.history.report_rows import CONCURRENT
from demi.racing.checker import INVARIANT, is_same_anomaly
from demi.racing.faults import OPERATION, FaultKind
from demi.racing.recheck import recheck
from demi.scheduler.execute import Subject
from demi.trace.model import Trace
from demi.webapp.scenes.backend import SceneBackend
from demi.webapp.scenes.fault_runs import FaultRuns
from demi.webapp.scenes.fault_world import make_trial, read_fault
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.replay import load_pair
from demi.webapp.scenes.retries import RetryTrial

CANDIDATES_MAX = 4
"""So many requests of the recorded operation are raced. Each of them costs a run of the test."""


class SceneDriver(DefaultDriver):
    """The driver for races found by `pytest --demi-races`, which rechecks them by searching again.

    A fix usually changes the statements, so the recorded schedule says little about the current code.
    """

    recheck_replaces_replay = True

    def recheck(
        self,
        subject: Subject,
        trace: Trace,
        attempts: int,
        keep_going: KeepGoing = always,
        least: int = 0,
    ) -> RecheckResult:
        """Search the recorded operations wherever their test sends them now."""
        recorded = trace.violation
        rows = recorded.detail.rows if recorded else ()
        operations = [left.partition(": ")[2] for label, left, _ in rows if label == CONCURRENT]
        operations += [left for label, left, _ in rows if label == OPERATION] * 2
        if recorded is None or not operations:
            return RecheckResult(None, 0, "the trace does not say which operations have raced")
        results = []
        for settings in [*_find_requests(load_pair(subject.config), subject.config, operations)]:
            pair = load_pair(settings)
            if [request.operation for request in pair.requests] == operations:
                results.append(
                    _recheck_fault(pair, read_fault(settings).kind, recorded.detail)
                    if settings["fault"]
                    else recheck(SceneBackend(pair), pair.scenario, recorded.detail)
                )
                if is_same_violation(recorded, results[-1].violation):
                    return results[-1]
        tried = sum(result.attempts for result in results)
        if exercised := [result for result in results if not result.rejected]:
            return RecheckResult(
                next(filter(None, (entry.violation for entry in exercised)), None), tried
            )
        missing = f"its test no longer sends {' and '.join(dict.fromkeys(operations))}"
        return RecheckResult(None, tried, results[0].rejected if results else missing)


def _recheck_fault(pair: Pair, kind: FaultKind, recorded: Detail) -> RecheckResult:
    """Inject every fault of a kind into a request, and look for a recorded finding."""
    runs = FaultRuns(pair)
    observed = pair.scene.observed
    if not observed.has_effects or runs.sequential((0,)).responses[0].status != observed.status:
        return RecheckResult(
            None, 0, f"{observed.request.operation} no longer succeeds with an effect"
        )
    trial = make_trial(runs, kind)
    faults = trial.plan()
    for tried, fault in enumerate(faults, 1):
        detail = trial.check(fault, trial.run(fault))
        if detail is not None and is_same_anomaly(recorded, detail):
            return RecheckResult(Violation(INVARIANT, replace(detail, key=recorded.key), 0), tried)
    if isinstance(trial, RetryTrial) and not trial.is_complete:
        return RecheckResult(None, len(faults), "it has more points of failure than demi tries")
    return RecheckResult(None, len(faults))


def _find_requests(pair: Pair, settings: Config, operations: Sequence[str]) -> Iterator[Config]:
    """Yield the settings under which a test's requests are the recorded operations, the likeliest first.

    A trace names its requests by their numbers, which change whenever a line is added to the test.
    """
    sent = {entry.number: entry for entry in (pair.scene.observed, *pair.scene.neighbours)}

    def nearest(operation: str, number: int) -> list[int]:
        """Return the numbers of the requests of an operation, the successful writes and nearest first."""
        found = (n for n, entry in sent.items() if entry.request.operation == operation)
        return sorted(found, key=lambda n: (not sent[n].is_successful_write, abs(n - number), -n))

    for number in nearest(operations[0], settings["request"])[:CANDIDATES_MAX]:
        shift = number - settings["request"]
        moved = {**settings, "request": number}
        if settings["partner_credentials"]:
            moved["partner_credentials"] += shift
        if settings["partner_test"] == settings["test"]:
            is_itself = settings["partner_request"] == settings["request"]
            others = nearest(operations[1], settings["partner_request"] + shift)
            partners = [other for other in others if (other == number) == is_itself]
            yield from ({**moved, "partner_request": other} for other in partners[:1])
        else:
            yield moved
