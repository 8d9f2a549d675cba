"""Execute one run of a search, from its recipe to its verdict and its record."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from demi.core.clusters.checks import has_goals, list_workload_checks
from demi.core.errors import DemiError
from demi.core.events import External
from demi.core.exercise import FAULTLESS_FAILURE, NO_CHAINS, Exercise, UnjudgedRun
from demi.core.target import ASSUMES_FAILOVER, Profile
from demi.fuzzer.clusters.conclusion import StepLimit, conclude_run, take_over
from demi.fuzzer.clusters.going_on import ContinuingSession, Report
from demi.fuzzer.clusters.idle_workers import has_idle_workers
from demi.fuzzer.clusters.run_guarantees import note_guarantees
from demi.fuzzer.clusters.run_verdict import judge_run
from demi.fuzzer.hangs import (
    HINT_LOWER_LIMIT,
    has_open_obligation,
    look_for_hang,
    session_with_hang_limit,
)
from demi.fuzzer.lost_errors import look_for_lost_errors
from demi.fuzzer.overtime import overtime_for
from demi.fuzzer.patience import draw_patience, ends_repetitive_runs
from demi.fuzzer.plan import FuzzPlan, has_loop_tactics
from demi.fuzzer.recipe import RunRecipe, strategy_of
from demi.fuzzer.script_faults import follow_faults
from demi.fuzzer.scripts import ScriptAwaiter, ends_with_scripts
from demi.fuzzer.survey import INPUT_SPREAD_STEPS
from demi.fuzzer.tactics import CONNECTION, RECOVERY, Terrain
from demi.fuzzer.warm_up import Start, execute_from_start, start_of
from demi.interpose.notices import add_notice
from demi.scheduler.clusters.ending import read_again
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.outcome import ExitReason, Observer, Outcome, combine_observers
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.deviate import Deviate
from demi.scheduler.strategies.novelty import RepetitionLimiter

if TYPE_CHECKING:
    from demi.fuzzer.clusters.strategy import ClusterStrategy


def execute_recipe(
    subject: Subject,
    recipe: RunRecipe,
    terrain: Terrain,
    observer: Observer | None = None,
    *,
    follows: bool = False,
    goes_past: int = 0,
    report: Report | None = None,
) -> Outcome:
    """Execute the run that `prepare_run` has described.

    Args:
        follows: Go on after a violation, to see more. A recording must not.
        goes_past: Without `follows`, the number of violations after which the run still goes on.
        report: Gets the failures of a workload while the run is under way.
    """
    session = _open_session(subject, recipe, terrain.plan, inf if follows else goes_past, report)
    start = start_of(subject)
    cluster = _make_cluster_strategy(subject, recipe, terrain.plan, session, start)
    profile = terrain.plan.profile
    try:
        outcome = _execute(subject, recipe, terrain, observer, session, cluster)
    except DemiError:
        # The error may be a consequence of the violation, and must not take its place.
        if not (isinstance(session, ContinuingSession) and session.passed):
            raise
        outcome = session.passed[0]
    if has_loop_tactics(subject.world, terrain.plan):
        outcome = look_for_lost_errors(subject, session, outcome, observer)
    if not isinstance(session, ContinuingSession):
        return _with_record(outcome, session, recipe, profile, cluster)
    if not follows:
        return _with_record(session.with_checks(outcome), session, recipe, profile, cluster)
    return _with_failures(outcome, session, recipe, profile, cluster)


def _open_session(
    subject: Subject, recipe: RunRecipe, plan: FuzzPlan, limit: float, report: Report | None
) -> Session:
    clients = plan.profile.steady_clients
    if clients is None:
        return session_with_hang_limit(subject, recipe.seed)
    is_assumed = recipe.cluster is not None and recipe.cluster.assumes_failover
    config = {**subject.config, ASSUMES_FAILOVER: "true"} if is_assumed else subject.config
    with with_config(subject, config) as checked:
        plain = session_with_hang_limit(checked, recipe.seed)
    return ContinuingSession(
        plain, clients, subject.config, goes_past_all=plan.each, limit=limit, report=report
    )


def _make_cluster_strategy(
    subject: Subject, recipe: RunRecipe, plan: FuzzPlan, session: Session, start: Start
) -> ClusterStrategy | None:
    if recipe.cluster is None:
        return None
    # Only clusters need it.
    from demi.fuzzer.clusters.strategy import ClusterStrategy, follow_prefix

    profile = replace(plan.profile, steps=plan.steps + start.found_steps)
    opening = follow_prefix(subject.target, profile, start.prefix_items)
    strategy = ClusterStrategy(session, subject.target, profile, opening, recipe.cluster.disturb)
    if isinstance(session, ContinuingSession):
        strategy.on_overdue = session.report_unconfirmed
    return strategy


def _choose_start(subject: Subject, recipe: RunRecipe) -> Start:
    inputs = recipe.cluster.shared_inputs if recipe.cluster else 0
    return start_of(subject).with_shared_inputs(inputs) if inputs else start_of(subject)


def _execute(
    subject: Subject,
    recipe: RunRecipe,
    terrain: Terrain,
    observer: Observer | None,
    session: Session,
    cluster: ClusterStrategy | None,
) -> Outcome:
    """Execute a run up to its verdict."""
    plan = terrain.plan
    seed = recipe.seed
    program = recipe.program
    start = _choose_start(subject, recipe)
    whole_profile = plan.profile
    if cluster is not None:
        strategy: Strategy = cluster
    elif recipe.disturbance.tactic in (CONNECTION, RECOVERY):
        strategy = Deviate(0, INPUT_SPREAD_STEPS)
    else:
        if start.prefix_items:
            plan = replace(plan, profile=start.after_warm_up(plan.profile))
            terrain = replace(terrain, plan=plan)
        strategy = strategy_of(recipe, terrain)
    if faults := recipe.client_faults:
        strategy = follow_faults(strategy, subject.target, whole_profile, session, faults)
    if ends_repetitive_runs(subject.world, plan):
        strategy = RepetitionLimiter(
            strategy, draw_patience(seed), lambda: has_open_obligation(session)
        )
    awaits_scripts = ends_with_scripts(subject, plan.profile)
    if awaits_scripts:
        strategy = ScriptAwaiter(strategy, plan.profile.scripts)

    def is_unfinished() -> bool:
        # Only episodes repair all faults in the end.
        return cluster is not None and (cluster.may_overrun or has_open_obligation(session))

    overtime = overtime_for(subject.world, plan, program, is_unfinished)
    watching = combine_observers(observer, overtime)
    limit = StepLimit(
        cluster if whole_profile.steady_clients else None, overtime.grant if overtime else int
    )
    if isinstance(session, ContinuingSession):
        session.on_wrong_read = partial(_read_again, session, limit)
    outcome = execute_from_start(
        subject,
        start,
        strategy,
        session,
        program=program,
        steps=plan.steps,
        observer=watching,
        overtime=limit.grant,
    )
    if isinstance(strategy, RepetitionLimiter) and strategy.has_ended_run:
        outcome = replace(outcome, reason=ExitReason.REPETITION)
    elif awaits_scripts and outcome.reason is ExitReason.STRATEGY:
        outcome = replace(outcome, reason=ExitReason.QUIESCENCE)
    if (clients := whole_profile.steady_clients) is not None:
        used = [item.id for item in program.items if isinstance(item, External)]
        outcome = _conclude(subject, session, whole_profile, limit, used, outcome, observer)
        if outcome.costly_wait or has_idle_workers(session, clients):
            return outcome  # Its debts remain open, and no further wait would settle them.
    return look_for_hang(subject, session, outcome, observer, has_ending=clients is not None)


def _conclude(
    subject: Subject,
    session: Session,
    profile: Profile,
    limit: StepLimit,
    used_ids: Sequence[str],
    outcome: Outcome,
    observer: Observer | None,
) -> Outcome:
    strategy = limit.strategy
    if outcome.violation is None:
        outcome = replace(outcome, reason=ExitReason.STEPS) if limit.is_reached else outcome
        strategy = strategy or take_over(session, profile, (), used_ids)
    return conclude_run(subject, strategy, outcome, observer) if strategy else outcome


def _read_again(session: ContinuingSession, limit: StepLimit) -> None:
    checks = list_workload_checks(session.invariants)
    # Before the servers are ready there is no fault to repair.
    if limit.strategy is not None and not any(check.is_starting(session.view) for check in checks):
        executor = limit.strategy.executor
        executor.interrupt(read_again(executor, session.is_wrong_read_explained))


def _with_failures(
    outcome: Outcome,
    session: ContinuingSession,
    recipe: RunRecipe,
    profile: Profile,
    cluster: ClusterStrategy | None,
) -> Outcome:
    """Return the outcome of a workload's run with all its violations, and with its guarantees."""
    is_complete = outcome.violation is None and not outcome.costly_wait
    if outcome.costly_wait and (outcome.violation or session.passed):
        add_notice(session.world, outcome.costly_wait)
    failures = session.list_failures(outcome)
    if failures:
        outcome = replace(failures[0], steps=session.steps, others=tuple(failures[1:]))
    outcome = _with_record(outcome, session, recipe, profile, cluster)
    record = outcome.record
    assert record is not None
    violations = [failure.violation for failure in failures if failure.violation]
    run = cluster.run if cluster else None
    note_guarantees(record, session, violations, run, is_complete=is_complete)
    if failures and session.fails_without_fault:
        record.reached.add(FAULTLESS_FAILURE)
    if recipe.cluster is not None and recipe.cluster.why_no_chains:
        record.left_out[NO_CHAINS] = recipe.cluster.why_no_chains
    return outcome


def _with_record(
    outcome: Outcome,
    session: Session,
    recipe: RunRecipe,
    profile: Profile,
    cluster: ClusterStrategy | None,
) -> Outcome:
    stopped = session.stopped_checks() if outcome.violation is None else ()
    record = None
    if recipe.cluster is not None and outcome.violation is None:
        from demi.fuzzer.clusters.scenario_attempt import record_scenarios

        record = record_scenarios(profile, recipe.cluster.attempt)
    if cluster is not None and (elections := cluster.record_elections()).elections:
        record = record or Exercise()
        record.add(elections)
    if outcome.unreached_limit and outcome.violation is None:
        record = record or Exercise()
        record.unjudged.add(UnjudgedRun(session.seed, outcome.unreached_limit, HINT_LOWER_LIMIT))
    if profile.steady_clients or has_goals(session.invariants):
        _note_remarks(session)
        record = record or Exercise()
        record.add(judge_run(session, profile, outcome))
    return replace(outcome, stopped_checks=stopped, record=record) if stopped or record else outcome


def _note_remarks(session: Session) -> None:
    """Pass on to the summary what the checks of a workload have taken for granted in a run."""
    for check in list_workload_checks(session.invariants):
        for remark in check.remarks(session.view):
            add_notice(session.world, remark)
