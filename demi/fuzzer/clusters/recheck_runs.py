"""Make single runs that test whether the failure of a cluster still occurs, and say which of them count."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import count
from typing import NamedTuple

from demi.core.branching import AFTER_BOOT, ALL_INPUTS, SharedStart, expect_repeats, share_start
from demi.core.clusters.client_lines import GENERATED, OK, is_for_fills
from demi.core.clusters.operations import parse_events
from demi.core.clusters.triggers import After
from demi.core.errors import DemiError
from demi.core.events import number
from demi.core.exercise import Exercise
from demi.core.invariant import Violation
from demi.core.log_lines import classify_line, has_line
from demi.core.target import EPISODES, Config, Profile, Scenario
from demi.faults.arguments import duration_of
from demi.faults.clusters.load import switch_load
from demi.faults.recognize import is_disturbance, is_repair, is_request
from demi.fuzzer.clusters.conclusion import MAX_STEPS, conclude_run
from demi.fuzzer.clusters.failing_run import (
    LEAST_WATCH_SECONDS,
    FailingRun,
    list_actions,
    list_successes,
    name_actions,
    name_event,
)
from demi.fuzzer.clusters.failover import PROBE_SEEDS
from demi.fuzzer.clusters.run_kinds import TRIAL
from demi.fuzzer.clusters.run_verdict import judge_run
from demi.fuzzer.clusters.scenario_attempt import ScenarioAttempt
from demi.fuzzer.clusters.scenario_turns import ScenarioTurn
from demi.fuzzer.clusters.strategy import ClusterStrategy
from demi.fuzzer.hangs import with_short_waits
from demi.fuzzer.instrumentation import drawn
from demi.fuzzer.plan import FuzzPlan, make_plan
from demi.fuzzer.recipe_run import execute_recipe
from demi.fuzzer.record import record_run
from demi.fuzzer.survey import prepare_run
from demi.fuzzer.warm_up import keeping_start_rule, start_of
from demi.history.clusters.steps import ROUNDING_SECONDS, InjectionStep, StepList
from demi.scheduler.clusters.ending import list_client_lines
from demi.scheduler.clusters.executor import FixedInstructions, recovery_patience
from demi.scheduler.clusters.instructions import (
    Branch,
    EndSharedStart,
    FollowItems,
    FollowSteps,
    Inject,
    Instruction,
    Proceed,
    Recover,
    Until,
)
from demi.scheduler.clusters.roles import describe_cluster
from demi.scheduler.clusters.variations import find_marked_fault, vary, with_patient_fault
from demi.scheduler.execute import Recording, Subject, execute, with_config
from demi.scheduler.outcome import Observer, Outcome
from demi.scheduler.session import Session
from demi.trace.model import Trace

VARIATIONS_PER_START = 6
"""So many go on from one checkpoint, with other random numbers. A program may draw some only at its start,
so the thirty of a check still meet five starts."""
PATIENT_WATCH_SECONDS = 60.0
"""It is a guess."""
FINAL_READS_SECONDS = 20.0
"""For so long, a scenario's run goes on after the target's postfix. It is a guess."""


class Variation(NamedTuple):
    """A run of a finding's steps. All but number 0 have a seed of their own.

    One that `is_patient` allows for an edit that has only put off the faulty code: its last fault waits for
    the line that has preceded it, and it goes on for long after that.

    On the faulty program, `short_waits` can lower the limit of the invariant that is known to fail.
    """

    source: FailingRun
    number: int
    is_patient: bool = False
    short_waits: Mapping[str, float] | None = None


class SearchRun(NamedTuple):
    """The run that `demi fuzz` makes with a seed."""

    seed: int
    config: Config


RecheckRun = Variation | SearchRun


class RunResult(NamedTuple):
    """How a run has ended.

    Attributes:
        flaw: Why the run is no pass, although it has no violation.
        is_complete: Whether it has at least come to its end, and recovered.
        missed_events: The triggers that never came.
        record: What it has tested.
        has_marker: Whether a server has logged the line that preceded the last fault.
        met_events: The triggers that have come.
    """

    violation: Violation | None = None
    flaw: str = ""
    is_complete: bool = False
    missed_events: tuple[str, ...] = ()
    steps: int = 0
    record: Exercise | None = None
    has_marker: bool = False
    met_events: tuple[str, ...] = ()


def list_variations(
    forms: Sequence[FailingRun], skipped: Collection[int] = ()
) -> Iterator[Variation]:
    """Yield the variations from number 1 on. Forms take turns in pairs, so each gets odd and even ones."""
    for index in count(1):
        if index not in skipped:
            yield Variation(forms[index // 2 % len(forms)], index)


def make_run(subject: Subject, planned: RecheckRun, observer: Observer | None = None) -> RunResult:
    try:
        with with_config(subject, _config_of(planned)) as own, keeping_start_rule(own.world):
            if isinstance(planned, Variation):
                return _check_variation(own, planned, observer)
            with drawn(own, _plan_search(own, planned), 0) as (variant, plan):
                recipe, terrain = prepare_run(variant, plan, 0)
                outcome = execute_recipe(variant, recipe, terrain, observer, follows=True)
            flaw = next((reason for _, reason in outcome.stopped_checks), "")
            return RunResult(
                outcome.violation,
                flaw,
                is_complete=True,
                steps=outcome.steps,
                record=outcome.record,
            )
    except DemiError as error:
        return RunResult(flaw=error.what)


def run_scenario(subject: Subject, scenario: Scenario, seed: int) -> RunResult:
    """Follow a scenario with a seed. Raises DemiError."""
    profile = replace(subject.target.profile(subject.config), steps=MAX_STEPS)
    start = _narrow_start(start_of(subject).shared)
    share_start(subject.world, start)
    session = subject.session(seed)
    attempt = ScenarioAttempt(ScenarioTurn(scenario, 0), has_background=False)
    opening = _open_run(subject, profile, start)
    strategy = ClusterStrategy(
        session, subject.target, profile, opening, attempt.follow, FINAL_READS_SECONDS
    )
    outcome = execute(subject, strategy, seed, steps=MAX_STEPS, session=session)
    outcome = conclude_run(subject, strategy, outcome)
    if outcome.violation is not None:
        return RunResult(outcome.violation, steps=outcome.steps)
    flaw = (
        outcome.costly_wait
        or attempt.failure
        or ("" if strategy.executor.has_recovered() else "the cluster did not recover")
    )
    actions = name_actions(one.external for one in strategy.executor.recorder.injections)
    flaw = flaw or find_failed_call(session, actions)
    return RunResult(None, flaw, steps=outcome.steps, record=judge_run(session, profile, outcome))


def record_run_again(subject: Subject, planned: RecheckRun) -> Trace:
    """Make a run once more, and return its trace."""
    with with_config(subject, _config_of(planned)) as own, keeping_start_rule(own.world):
        if isinstance(planned, SearchRun):
            return record_run(own, _plan_search(own, planned), 0, confirms=False, locate=False)
        recording = Recording(own, locate=False)
        session, _, outcome = _run_variation(own, planned, _edit_steps(own, planned), recording)
        return recording.trace(outcome, session.seed, EPISODES)


def _config_of(planned: RecheckRun) -> Config:
    return planned.config if isinstance(planned, SearchRun) else planned.source.config


def _plan_search(subject: Subject, run: SearchRun) -> FuzzPlan:
    plan = make_plan(subject.target, subject.config, subject.config, "", 3, 0, seed=run.seed)
    if run.seed in PROBE_SEEDS:
        return plan
    # Each run has a plan of its own here, and so would be the first of its search.
    return replace(plan, tactics=(*plan.tactics, f"-{TRIAL}"))


def _number_start(subject: Subject, variation: Variation) -> int:
    """Return from 1 which start of a workload a variation shares with others, or 0 if it shares none."""
    if not variation.number or subject.target.profile(subject.config).steady_clients is None:
        return 0
    # Runs share a start if their seeds lie in the same block of `VARIATIONS_PER_START` seeds.
    first_block = variation.source.seed // VARIATIONS_PER_START
    block = (variation.source.seed + variation.number) // VARIATIONS_PER_START
    return 1 + block - first_block


def _edit_steps(subject: Subject, variation: Variation) -> StepList:
    source = variation.source
    steps = vary(
        source.steps, variation.number, source.first_roles, _number_start(subject, variation)
    )
    if variation.is_patient:
        steps = with_patient_fault(steps)
    # The minimizer reads first, to learn whether further writes cause a loss. Here any loss is a failure.
    return replace(steps, rereads=False, has_confirmation=True)


def _run_variation(
    subject: Subject, variation: Variation, steps: StepList, observer: Observer | None
) -> tuple[Session, FixedInstructions, Outcome]:
    source = variation.source
    profile = subject.target.profile(subject.config)
    checks = with_short_waits(subject.invariants, variation.short_waits or {})
    session = Session(subject.world, checks, source.seed + variation.number)
    patience = recovery_patience(session)
    fixed = number((*profile.prefix, *profile.postfix))
    instructions = _open_variation(subject, variation, steps)
    instructions.append(FollowSteps(steps))
    if variation.is_patient:
        if not steps.has_steady_clients:  # Damage that was put off may need their work.
            instructions.append(Inject(switch_load(GENERATED)))
        instructions.append(Proceed(PATIENT_WATCH_SECONDS))
    instructions.append(Recover(source.watch_seconds + _count_held_seconds(steps), patience))
    # An action that a fault has interrupted must be seen to work at all.
    for name, action in list_actions(steps).items():
        if name not in source.successes:
            instructions += Inject(action), Recover(LEAST_WATCH_SECONDS, patience)
    if profile.postfix:
        instructions.append(FollowItems(fixed[len(profile.prefix) :], subject.target))
        instructions.append(Recover(LEAST_WATCH_SECONDS, patience))
    strategy = FixedInstructions(
        session, describe_cluster(profile, subject.world.names), instructions
    )
    outcome = execute(
        subject, strategy, session.seed, steps=MAX_STEPS, observer=observer, session=session
    )
    return session, strategy, conclude_run(subject, strategy, outcome, observer)


def _open_variation(subject: Subject, variation: Variation, steps: StepList) -> list[Instruction]:
    """Set the rule for the start of a variation, and return its instructions up to its list."""
    source = variation.source
    profile = subject.target.profile(subject.config)
    until_list = Until(After(steps.start.seconds - ROUNDING_SECONDS))
    if _number_start(subject, variation):  # No fault comes before the list, however late that is.
        share_start(subject.world, SharedStart(VARIATIONS_PER_START, ALL_INPUTS))
        shared = [*_open_run(subject, profile, None), until_list, Branch()]
        return shared if steps.shared_steps else [*shared, EndSharedStart()]
    if not variation.number:  # The runs with other kinds of faults all begin like this one.
        share_start(subject.world, source.start)
        expect_repeats(subject.world, source.seed)
        return [*_open_run(subject, profile, None), until_list, Branch(), Branch(is_last=True)]
    # Without any input, nothing would end the shared start.
    start = _narrow_start(source.start) if source.steps.injections else None
    share_start(subject.world, start)
    return [*_open_run(subject, profile, start), Branch(is_last=True), until_list]


def _narrow_start(of_search: SharedStart | None) -> SharedStart | None:
    """Let some runs share a start, if a search finds that slow enough to share it too."""
    return of_search and SharedStart(VARIATIONS_PER_START, of_search.inputs)


def _open_run(subject: Subject, profile: Profile, start: SharedStart | None) -> list[Instruction]:
    """Return the instructions for the target's prefix, with a checkpoint at the end of a shared start."""
    prefix = FollowItems(number(profile.prefix), subject.target)
    if start is None:
        return [prefix]
    if start.inputs == AFTER_BOOT:
        return [Branch(), prefix]
    if profile.steady_clients is None:
        return [prefix, Branch()]
    _, works = profile.steady_clients.rests[0]
    return [prefix, Branch(), Inject(works)]  # Any input ends the shared start.


def _count_held_seconds(steps: StepList) -> float:
    """Return for how long after the end of a list a fault lasts that ends by itself."""
    ends = (step.seconds + (duration_of(step.external) or 0.0) for step in steps.injections)
    return max([steps.end.seconds, *ends]) - steps.end.seconds


def _check_variation(
    subject: Subject, variation: Variation, observer: Observer | None
) -> RunResult:
    steps = _edit_steps(subject, variation)
    session, strategy, outcome = _run_variation(subject, variation, steps, observer)
    profile = subject.target.profile(subject.config)
    missed = tuple(strategy.executor.steps_taken.missed)
    record = judge_run(session, profile, outcome)
    result = RunResult(outcome.violation, missed_events=missed, steps=outcome.steps, record=record)
    if outcome.violation is not None:
        return result
    result = result._replace(met_events=tuple(strategy.executor.triggers.met_events))
    if (fault := find_marked_fault(steps)) and fault.last_line:
        _, _, output = session.log.read_since(None)
        logged = {classify_line(line) for _, lines, _ in output for line in lines}
        result = result._replace(has_marker=has_line(logged, fault.last_line.kind))
    if outcome.costly_wait:
        return result._replace(flaw=outcome.costly_wait)
    if any(
        isinstance(instruction, Inject | FollowItems | FollowSteps)
        for instruction in strategy.unfinished
    ):
        return result._replace(flaw="the run ended before its last fault or repair")
    if not (strategy.executor.is_finished and strategy.executor.has_recovered()):
        return result._replace(flaw="the cluster did not recover")
    return result._replace(
        flaw=_find_flaw(variation.source, steps, session, strategy), is_complete=True
    )


def _find_flaw(
    source: FailingRun, steps: StepList, session: Session, strategy: FixedInstructions
) -> str:
    """Return why a run that has recovered did not put its steps to the test, or ""."""
    taken = strategy.executor.steps_taken
    skipped = (step for index, step in enumerate(steps.steps) if index not in taken.positions)
    impossible = [step.external for step in skipped if isinstance(step, InjectionStep)]
    impossible += (
        instruction.external for instruction in strategy.failed if isinstance(instruction, Inject)
    )
    for event in impossible:
        # A repair is impossible if something else has ended its fault, and the recovery shows that.
        if is_request(event) or (is_disturbance(event) and not is_repair(event)):
            return f"{name_event(event)} of {', '.join(event.nodes)} was impossible"
    for event in taken.missed_leader:
        return f"{name_event(event)} was meant for the leader, but none was recognized"
    # A fix may rightly refuse any other fill, such as one that a deposed leader has acknowledged.
    needs_compaction = any(step.writes and step.is_stopped for step in steps.injections)
    if needs_compaction and not _has_filled(session):
        return "none of the writes before its compaction succeeded"
    for name, reason in session.stopped_checks():
        return f"the check {name} gave up: {reason}"
    return find_failed_call(session, {*source.successes, *list_actions(steps)} - {"setup"})


def _has_filled(session: Session) -> bool:
    calls = parse_events(list_client_lines(session))
    return any(call.status == OK and is_for_fills(call.client) for call in calls)


def find_failed_call(session: Session, needed: Iterable[str]) -> str:
    """Name one of some operations and actions that has never succeeded in a run, or return ""."""
    lines = list_client_lines(session)
    for name in sorted({*needed} - list_successes(lines)):
        errors = [line.partition(": ")[2] for line in lines if f" {name}(" in line]
        return f"{name} never succeeded" + "".join(f" ({one})" for one in errors[-1:] if one)
    return ""
