"""Decide whether a failing outcome of a scenario is gone, by exploring that scenario again.

A fix changes the messages, so the recorded order shows little, and other operations need not meet the bug.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from demi.core.errors import DemiError
from demi.core.formatting import plural
from demi.core.invariant import same_bug
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.cluster_recheck import (
    Calibration,
    ClusterRecheck,
    Progress,
    is_same_failure,
)
from demi.engine.clusters.outcome_exploration import OutcomeExploration, ScenarioOutcomes
from demi.engine.explore import Procedure
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.operation_orders.search import Method
from demi.scheduler.execute import Subject
from demi.trace.clusters.explored import ExploredOrder
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.model import Trace

MAX_RUNS = 2000
MAX_TEST_RUNS = 600
"""The limits of `demi again` and of a regression test, for a scenario that cannot be finished. Guesses."""


@dataclass
class OutcomeRecheck(ClusterRecheck):
    """`bound` says which orders were covered, unless all were."""

    scenario: str = ""
    bound: str = ""

    def describe(self) -> str:
        if self.violation is not None or self.obstacle:
            return super().describe()
        text = f"it did not occur in {plural(self.passes, 'order')} of the scenario {self.scenario}"
        if self.has_timed_out:
            return f"{text}, but the time ran out"
        return f"{text}, which cover {self.bound or 'all'}"


def recheck_outcome(
    recorded: Subject,
    trace: Trace,
    order: ExploredOrder,
    request: RecheckRequest,
    progress: Progress,
    *,
    records_pass: bool,
) -> OutcomeRecheck:
    result = OutcomeRecheck(Calibration(), is_sample=False, scenario=order.scenario)
    result.where = f"an order of the scenario {order.scenario}"
    runs = MAX_TEST_RUNS if request.variations else MAX_RUNS
    procedure = Procedure(workers=max(1, request.workers), max_executions=runs)
    target = replace(recorded.target, machine=0, shared_start=None)
    expected = trace.violation.fingerprint if trace.violation else ""
    try:
        with (
            Subject(target, recorded.config) as subject,
            OutcomeExploration(
                subject, order.scenario, trace.header.seed, procedure, Method()
            ) as exploration,
        ):
            exploration.fails = lambda outcome: same_bug(expected, outcome.ending.fingerprint)

            def report_progress() -> None:
                if not progress(exploration.runs, runs):
                    exploration.end_soon()

            exploration.on_tick = report_progress
            explored = next(exploration.explore())
            if explored.end is SearchEnd.INTERRUPTED:
                raise KeyboardInterrupt
            result.runs = explored.search.orders
            _record_evidence(exploration, trace, result, records_pass)
            result.has_timed_out = explored.end is SearchEnd.SECONDS
            if not (result.is_still or result.has_timed_out):
                result.obstacle = _find_uncovered(explored, order) or _find_gap(exploration, result)
    except DemiError as error:
        result.obstacle = error.what
        return result
    result.bound = explored.describe_bound()
    return result


def _record_evidence(
    exploration: OutcomeExploration, trace: Trace, result: OutcomeRecheck, records_pass: bool
) -> None:
    explored = exploration.current
    outcomes = explored.search.list_outcomes()
    result.passes = sum(one.orders for one in outcomes if not one.ending.fingerprint)
    failures = sorted(explored.search.list_failures(), key=lambda one: not exploration.fails(one))
    for outcome in failures[:1] or (outcomes[:1] if records_pass else ()):
        result.run = exploration.record(explored, outcome, is_finding=bool(failures))
        if (seen := result.run.violation) is not None:
            result.violation, result.name = seen, name_failure(seen, handlers_of(result.run))
            result.is_still = is_same_failure(trace.violation, seen)


def _find_gap(exploration: OutcomeExploration, result: OutcomeRecheck) -> str:
    if result.violation is not None:
        return ""  # That other failure is the answer.
    gap = exploration.weigh_evidence().inconclusive
    return f"{gap.why}; {gap.remedy}" if gap else ""


def _find_uncovered(explored: ScenarioOutcomes, order: ExploredOrder) -> str:
    """Return why the exploration may have missed an order like the failing one, or ""."""
    search = explored.search
    if search.flaws:
        return next(iter(search.flaws))
    is_covered = search.delays >= order.delays or (search.covers_links and order.keeps_links)
    if explored.is_complete or is_covered:
        return ""
    return (
        f"it did not occur in {plural(search.orders, 'order')} of the scenario {order.scenario}, but"
        f" they are not all those with {plural(order.delays, 'delay')}, which the failure had"
    )
