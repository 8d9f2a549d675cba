"""Decide whether a failing outcome of a scenario is gone, by exploring that scenario again.

A fix changes the messages, so the recorded order shows little, and other operations need not meet the bug.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

import msgspec

from demi.core.errors import DemiError
from demi.core.formatting import plural
from demi.core.invariant import same_bug
from demi.core.same_failure import is_same_failure
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.cluster_recheck import ClusterRecheck, Progress
from demi.engine.clusters.idle_code import describe_idle_line, find_idle_line, list_reached
from demi.engine.clusters.outcome_exploration import OutcomeExploration, ScenarioOutcomes
from demi.engine.explore import Procedure
from demi.engine.rechecking.recheck_progress import SavedProgress
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.history.clusters.calibration import Calibration
from demi.operation_orders.search import Method
from demi.scheduler.clusters.new_lines import replay_under
from demi.scheduler.execute import Subject
from demi.trace.clusters.explored import ExploredOrder
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.model import Trace

MAX_RUNS = 2000
MAX_TEST_RUNS = 600
"""The limits of `demi again` and of a regression test, for a scenario that cannot be finished. Guesses."""
UNSAVED_SHARE = 0.05
"""Saving writes all runs, so it waits for so many new ones. Only a killed command loses those."""
_ORDERS = "orders"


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
    target = replace(recorded.target, is_recorded=False, shared_start=None)
    try:
        with Subject(target, recorded.config) as subject:
            saved = SavedProgress(subject, trace, request)
            result.discarded = saved.remark
            earlier_runs, encoded = saved.get(_ORDERS, tuple[int, bytes]) or (0, b"null")
            limit = MAX_TEST_RUNS if request.variations else MAX_RUNS
            procedure = Procedure(
                workers=max(1, request.workers),
                max_executions=max(1, limit - earlier_runs),
                checkpoint=msgspec.json.decode(encoded),
            )
            seed = trace.header.seed
            exploration = OutcomeExploration(subject, order.scenario, seed, procedure, Method())
            with exploration:
                explored = _explore(exploration, trace, result, progress, saved, earlier_runs)
                result.runs = explored.search.orders
                _record_evidence(exploration, trace, result, records_pass)
                result.has_timed_out = explored.end is SearchEnd.SECONDS
                if not (result.is_still or result.has_timed_out):
                    result.obstacle = _find_uncovered(explored, order)
                if result.is_complete and result.violation is None:
                    result.obstacle = _find_gap(subject, exploration, trace)
    except DemiError as error:
        result.obstacle = error.what
        return result
    result.bound = explored.describe_bound()
    return result


def _explore(
    exploration: OutcomeExploration,
    trace: Trace,
    result: OutcomeRecheck,
    progress: Progress,
    saved: SavedProgress,
    earlier_runs: int,
) -> ScenarioOutcomes:
    expected = trace.violation.fingerprint if trace.violation else ""
    exploration.fails = lambda outcome: same_bug(expected, outcome.ending.fingerprint)
    saved_runs = 0

    def save(least_new_runs: float) -> None:
        nonlocal saved_runs
        if exploration.runs >= saved_runs + least_new_runs:
            saved_runs = exploration.runs
            saved.put(_ORDERS, (earlier_runs + saved_runs, exploration.encode()))

    def report_progress() -> None:
        save(max(1, UNSAVED_SHARE * (earlier_runs + saved_runs)) if saved_runs else 1)
        result.passes = _count_passes(exploration.current)
        if not progress(result) and saved.may_stop:
            exploration.end_soon()

    exploration.on_tick = report_progress
    try:
        explored = next(exploration.explore())
    finally:
        save(1)
    if explored.end is SearchEnd.INTERRUPTED:
        raise KeyboardInterrupt
    return explored


def _count_passes(explored: ScenarioOutcomes) -> int:
    outcomes = explored.search.list_outcomes()
    return sum(outcome.orders for outcome in outcomes if not outcome.ending.fingerprint)


def _record_evidence(
    exploration: OutcomeExploration, trace: Trace, result: OutcomeRecheck, records_pass: bool
) -> None:
    explored = exploration.current
    outcomes = explored.search.list_outcomes()
    result.passes = _count_passes(explored)
    failures = sorted(explored.search.list_failures(), key=lambda one: not exploration.fails(one))
    for outcome in failures[:1] or (outcomes[:1] if records_pass else ()):
        result.run = exploration.record(explored, outcome, is_finding=bool(failures))
        if (seen := result.run.violation) is not None:
            result.violation, result.name = seen, name_failure(seen, handlers_of(result.run))
            result.is_still = is_same_failure(trace.violation, seen)


def _find_gap(subject: Subject, exploration: OutcomeExploration, trace: Trace) -> str:
    """Return why orders that have all passed do not show that a finding is gone, or ""."""
    if gap := exploration.weigh_evidence().inconclusive:
        return f"{gap.why}; {gap.remedy}"
    explored = exploration.current
    outcomes = explored.search.list_outcomes()
    traces = (
        exploration.record(explored, outcome, is_finding=False, with_recovery=True)
        for outcome in outcomes
    )
    runs = (list_reached(subject, partial(replay_under, subject, passing)) for passing in traces)
    line = find_idle_line(subject, trace, runs)
    return line and describe_idle_line(line, "the simplest order of any outcome")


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
