"""Minimize a failing run: replay it, apply a pipeline of passes and report the result."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial

from demi.core.branching import SupportsBranching, share_start, starting_cold
from demi.core.clusters.checks import count_confirmation_seconds
from demi.core.clusters.run_code import RunCode
from demi.core.errors import DivergenceError, UsageError
from demi.core.same_failure import is_same_violation
from demi.core.target import EPISODES
from demi.core.world import World, supports
from demi.history.clusters.operations_result import OPERATIONS
from demi.history.clusters.reader import derive_steps
from demi.history.clusters.steps import OperationStep
from demi.history.clusters.stored_steps import with_stored_steps
from demi.minimizer.certificate import RemovalResult, add_certificate, build_explanation
from demi.minimizer.clusters.best_run import is_scripted, profile_of
from demi.minimizer.clusters.selection import select_sequence
from demi.minimizer.clusters.steps import StepResults, StepTester
from demi.minimizer.engine import Engine, Pass
from demi.minimizer.model import Budget, BudgetSpent, OracleLevel, ShorterRun, Stage, homes_of
from demi.minimizer.pipelines.default import Certify, Pipeline, by_yield, find_pipeline
from demi.minimizer.problem import Problem, Progress
from demi.scheduler.candidate import CandidateRecorder
from demi.scheduler.clusters.observed_run import can_observe, list_followed_values, replay_observed
from demi.scheduler.clusters.roles import list_fixed
from demi.scheduler.execute import Subject, execute, header_of, record
from demi.scheduler.outcome import Observers
from demi.scheduler.replay import Replayed, StrictReplay, replay
from demi.scheduler.sources import describe_changes
from demi.trace.certificate import EXPLANATION, NOT_JUDGED
from demi.trace.clusters.explored import explored_order_of, with_explored_order
from demi.trace.clusters.sequence import with_sequence
from demi.trace.codec import digest
from demi.trace.model import CHOSEN, MINIMIZED, REPLACED, Trace, as_stored
from demi.trace.redaction import redact_trace

ROUNDS_MAX = 12  # each round must shrink the run; four are typical

DEFAULT = "default"  # stands for the pipeline that a target asks for

TESTING_STEPS = "steps"  # what progress is told once the faults of a cluster are minimal

VERIFYING = "verify"  # what progress is told when the search is over

VERIFICATIONS = 3  # strict replays of the result: one could be luck on a nondeterministic target
NO_LUCK_EVENTS = 1000  # so many do not repeat by luck, and each replay of them takes seconds

QUICK_RECORDING_SECONDS = (
    1.0  # after Ctrl-C, the best run is still recorded if the last took no longer
)

RECORDING_SHARE = 0.05  # of the time, for saving intermediate results if there are checkpoints

FULL_COLLECTION_INTERVAL = 200  # collections of younger objects; Python's default is 10

SHRINKING_SHARE = 0.65  # of the replays for a run in episodes; the rest is for testing its steps


@dataclass(frozen=True, slots=True)
class Report:
    """The result of a minimization.

    Attributes:
        trace: The minimized trace, which has been replayed strictly `verified` times.
        reached: The number of replays after which the final size was reached.
        others: The shortest run of each other violation that was met, by fingerprint.
        refusals: How many candidates the target could not run, and the last reason.
        accepted: How many candidates each oracle level accepted, beginning with `lenient`.
        unread: How many events of the original were dropped because its violation came earlier than
            recorded.
        has_slow_recovery: A candidate has shown the damage for a while, and then recovered.
        is_reduced: The trace has been passed to `on_story`, so an interruption has cost it no reduction.
        worker_error: Why the workers were given up, if so.
    """

    trace: Trace
    stages: tuple[Stage, ...]
    replays: int
    seconds: float
    verified: int
    interrupted: bool = False
    exhausted: bool = False
    reached: int = 0
    others: dict[str, Trace] = field(default_factory=dict)
    refusals: tuple[int, str] = (0, "")
    accepted: dict[str, int] = field(default_factory=dict)
    unread: int = 0
    has_slow_recovery: bool = False
    is_reduced: bool = False
    worker_error: str = ""


Keep = Callable[[Trace], None]

"""A function that receives each better trace immediately, so that it survives a killed process."""


@contextmanager
def _collecting_seldom() -> Iterator[None]:
    """Put off full garbage collections, which keep looking through the remembered steps of long runs."""
    young, middle, old = gc.get_threshold()
    gc.set_threshold(young, middle, max(old, FULL_COLLECTION_INTERVAL))
    try:
        yield
    finally:
        gc.set_threshold(young, middle, old)


@_collecting_seldom()
def minimize(
    subject: Subject,
    trace: Trace,
    *,
    budget: Budget | None = None,
    progress: Progress | None = None,
    pipeline: str | Pipeline = DEFAULT,
    prove: int = 0,
    keep: Keep | None = None,
    levels: Sequence[OracleLevel[Problem]] = (),
    workers: int = 1,
    records_others: bool = True,
    tests_all_steps: bool = True,
    other_bugs: Sequence[RunCode] = (),
    is_same_failure: Callable[[ShorterRun], bool] | None = None,
    on_story: Callable[[Report], None] | None = None,
    on_first_story: Keep | None = None,
) -> Report:
    """Reduce a failing trace to a minimal one with the same violation.

    On Ctrl-C or at the end of the budget, the best run so far is returned. After Ctrl-C, real programs
    make no further run, so the result is then the trace that `keep` has got last.

    Args:
        pipeline: A pipeline or its name. `default` selects the target's own.
        levels: Further oracles for candidates in which lenient replay finds no violation.
        prove: The step limit of the final search for a shorter run; 0 for the default.
        keep: Receives every better trace at once, so that a killed process leaves a result.
        workers: The number of processes for slow replays. It does not change the result.
        records_others: Return the other violations that candidates have shown, which costs a run each.
        tests_all_steps: Test the steps between a cluster's faults, by freezing its nodes.
        other_bugs: The lines of bugs with the same symptom, into which the run must not be reduced.
        is_same_failure: Tests what the violation of a smaller run cannot show by itself.
        on_story: Receives a cluster's result as soon as its events are final, before the search for leads.
        on_first_story: Receives the first short and confirmed run of a cluster, after `keep` has got it.

    Raises:
        UsageError: If the trace has no violation.
        DivergenceError: If the trace does not replay.
    """
    if trace.violation is None:
        raise UsageError(
            "the trace shows no violation, so there is nothing to minimize",
            remedy="record one with: demi fuzz " + trace.header.target,
        )
    recorded_step = trace.violation.step
    name = subject.target.pipeline_of(subject.config) if pipeline == DEFAULT else pipeline
    chosen = name if isinstance(name, Pipeline) else find_pipeline(name)
    first, budget = _begin(subject, trace, budget or Budget())
    problem = Problem(subject, trace, first, budget, progress, chosen.oracle)
    problem.prove = prove
    problem.levels = levels
    problem.other_bugs = other_bugs
    problem.is_same_failure = is_same_failure
    recorder = RecordedRun(problem, trace, keep)
    problem.keep = recorder.record_improvement if keep is not None else None
    if on_first_story is not None:
        problem.tell_first_story = lambda: on_first_story(
            recorder.keep_certified((), StepResults())[1]
        )
    engine = Engine(problem, workers)
    stages: list[Stage] = []
    interrupted = exhausted = False
    whys: Sequence[RemovalResult | None] = ()
    findings = StepResults()
    story: Trace | None = None

    def summarize(result: Trace, verified: int, others: dict[str, Trace]) -> Report:
        return Report(
            result,
            tuple(stages),
            problem.replays,
            problem.elapsed(),
            verified,
            interrupted,
            exhausted,
            problem.reached,
            others,
            (problem.refusals, problem.refusal),
            problem.accepted,
            max(0, recorded_step - first.violation.step),
            problem.has_slow_recovery,
            is_reduced=story is not None,
            worker_error=problem.worker_error,
        )

    try:
        problem.limit_spending(SHRINKING_SHARE if profile_of(problem).strategy == EPISODES else 1.0)
        try:
            whys = _shrink_and_certify(engine, chosen, stages)
        except BudgetSpent:
            exhausted = True
            whys = problem.known.certificate
        problem.limit_spending(1.0)
        if is_scripted(problem):
            plain, certified = recorder.keep_certified(whys, findings)
            problem.begin_stage(TESTING_STEPS)
            if on_story is not None:
                on_story(summarize(story := certified, 0, {}))
            test = partial(_test_steps, StepTester(problem, findings, plain), tests_all_steps)
            run_timed_pass(engine, TESTING_STEPS, test, stages)
    except BudgetSpent:
        exhausted = True
    except KeyboardInterrupt:
        interrupted = True
    finally:
        engine.close()
    may_stop_at_once = keep is not None and has_costly_replays(subject.world)
    try:
        if interrupted and may_stop_at_once:
            recorder.catch_up_if_quick()
            return summarize(*recorder.take_kept(findings), {})
        problem.begin_stage(VERIFYING)
        minimal, verified = _finish(
            problem, recorder, findings, whys, interrupted or problem.is_out_of_time
        )
        problem.subject = problem.home
        met = sorted(problem.others.items()) if records_others else ()
        locate = not (interrupted or exhausted)
        others = {name: _record_result(problem, run, trace, locate) for name, run in met}
    except KeyboardInterrupt:
        if not may_stop_at_once:
            raise
        interrupted = True
        return summarize(*recorder.take_kept(findings), {})
    return summarize(minimal, verified, others)


def _finish(
    problem: Problem,
    recorder: RecordedRun,
    findings: StepResults,
    whys: Sequence[RemovalResult | None],
    is_hurried: bool,
) -> tuple[Trace, int]:
    """Return the trace of the best run, and how often it has been replayed strictly."""
    # After Ctrl-C or the time limit, the user waits for these replays.
    is_once_enough = is_hurried or len(problem.best.plan) > NO_LUCK_EVENTS
    original = problem.original
    if is_hurried and not findings.verified and _is_recorded(problem, problem.best, original):
        # `first_run` has replayed this very trace.
        findings.verified = _record_result(problem, problem.best, original, locate=False)
    verified = 1 if is_once_enough or findings.verified else VERIFICATIONS
    recorded = recorder.best(findings.verified)
    if is_scripted(problem):
        recorded = with_sequence(recorded, select_sequence(recorded, findings))
    attempts = range(0 if findings.verified is None else 1, verified)
    return _verify(problem, recorded, whys, attempts), verified


def has_costly_replays(world: World) -> bool:
    """Return whether one replay may take longer than anybody waits after Ctrl-C."""
    return world.capabilities.how == "processes"


def _begin(subject: Subject, trace: Trace, budget: Budget) -> tuple[ShorterRun, Budget]:
    """Replay the original, and return it with the budget that is left for the candidates."""
    began = time.monotonic()
    first = first_run(subject, trace)
    if not has_costly_replays(subject.world):
        return first, budget
    return first, budget.without(time.monotonic() - began)


def _test_steps(
    tester: StepTester, is_thorough: bool, problem: Problem, run: ShorterRun
) -> ShorterRun:
    problem.expect(())  # What workers have begun for an earlier pass is of no use.
    tester.test(is_thorough)
    return run


class RecordedRun:
    """Records the best run as a trace, at most once for each run, and passes it to `keep`."""

    def __init__(self, problem: Problem, original: Trace, keep: Keep | None) -> None:
        self._problem = problem
        self._original = original
        self._keep = keep
        self._last: tuple[Subject, ShorterRun, Trace] | None = None
        self._next_due = 0.0
        self._is_behind = False
        self._recording_seconds = 0.0
        self._kept: Trace | None = None

    def record_improvement(self, run: ShorterRun) -> None:
        """Pass a better run to `keep` as a trace, unless that would take too much of the time."""
        self._is_behind = True
        if self._problem.elapsed() >= self._next_due:
            self.catch_up()

    def catch_up(self) -> None:
        """Pass the best run to `keep`, if that has not got it yet."""
        if not self._is_behind:
            return
        self._is_behind = False
        run = self._problem.best
        # A run that reads source locations cannot use the checkpoints of the replays, so only the last does.
        is_complete = not supports(self._problem.subject.world, SupportsBranching)
        began = self._problem.elapsed()
        trace = _record_result(self._problem, run, self._original, locate=is_complete)
        self._last = (self._problem.subject, run, trace) if is_complete else None
        assert self._keep is not None  # else nobody calls this
        self._kept = add_certificate(trace, ())
        self._keep(self._kept)
        self._recording_seconds = self._problem.elapsed() - began
        if not is_complete:
            self._next_due = began + self._recording_seconds / RECORDING_SHARE

    def catch_up_if_quick(self) -> None:
        if self._recording_seconds <= QUICK_RECORDING_SECONDS:
            self.catch_up()

    def take_kept(self, findings: StepResults) -> tuple[Trace, int]:
        """Return the best trace that exists without a further run, and how often it was replayed strictly."""
        problem = self._problem
        original = self._original
        if findings.verified is not None:
            trace = self.best(findings.verified)
            trace = with_sequence(trace, select_sequence(trace, findings))
            return redact_trace(add_certificate(trace, problem.known.certificate)), 1
        if self._kept is not None:
            return redact_trace(self._kept), 0
        # `first_run` has replayed the original.
        trace = replace(original, header=replace(original.header, strategy=MINIMIZED))
        return add_certificate(_as_result(problem, problem.first, trace, original), ()), 1

    def keep_certified(
        self, whys: Sequence[RemovalResult | None], findings: StepResults
    ) -> tuple[Trace, Trace]:
        """Return the best run without locations, and the same as `keep` gets it: with its faults as its
        sequence, and without secrets.
        """
        findings.evidence = {
            at: "untested" if why.result == NOT_JUDGED else "needed"
            for at, why in enumerate(whys)
            if why is not None
        }
        trace = _record_result(
            self._problem, self._problem.best, self._original, locate=False, with_messages=True
        )
        kept = add_certificate(with_sequence(trace, select_sequence(trace, findings)), whys)
        kept = self._kept = redact_trace(kept)
        self._is_behind = False
        if self._keep is not None:
            self._keep(kept)
        return trace, kept

    def best(self, recorded: Trace | None) -> Trace:
        """Return the trace of the best run, which may have been `recorded` already."""
        problem = self._problem
        if recorded is not None:
            return _as_result(problem, problem.best, recorded, self._original)
        if self._last is not None:
            subject, run, trace = self._last
            if subject is problem.subject and run is problem.best:
                return trace
        return _record_result(problem, problem.best, self._original)


def _shrink_and_certify(
    engine: Engine, pipeline: Pipeline, stages: list[Stage]
) -> Sequence[RemovalResult | None]:
    """Run the pipeline and the certificate, and repeat both while the certificate finds a smaller run."""
    whys: list[RemovalResult | None] = []
    problem = engine.problem
    certify = pipeline.certificate
    for name, work in pipeline.once.items():
        run_timed_pass(engine, name, work, stages)
    while True:
        _run_rounds(engine, pipeline, stages)
        before = problem.best.size
        for name, work in pipeline.last.items():
            run_timed_pass(engine, name, work, stages)
        if certify is not None:

            def attempt(
                problem: Problem, run: ShorterRun, certify: Certify = certify
            ) -> ShorterRun:
                whys[:] = engine.result(certify(problem))
                return problem.best

            run_timed_pass(engine, "certify", attempt, stages)
        if problem.best.size == before:
            return tuple(whys)


def _run_rounds(engine: Engine, pipeline: Pipeline, stages: list[Stage]) -> None:
    """Repeat the pipeline's passes in rounds until a round removes nothing."""
    problem = engine.problem
    for _ in range(ROUNDS_MAX if pipeline.rounds else 0):
        before = problem.best.size
        for name, work in by_yield(pipeline.rounds, pipeline.free, stages):
            run_timed_pass(engine, name, work, stages)
            if problem.proven:
                return
        if problem.best.size == before:
            return


def run_timed_pass(engine: Engine, name: str, work: Pass, stages: list[Stage]) -> None:
    problem = engine.problem
    before = len(problem.best.plan)
    replays = problem.replays
    started = problem.elapsed()
    problem.stage = name
    try:
        engine.run(work, problem.best)
    finally:
        after = len(problem.best.plan)
        spent = problem.replays - replays, problem.elapsed() - started
        stages.append(Stage(name, before, after, *spent))


def first_run(subject: Subject, trace: Trace) -> ShorterRun:
    """Replay the original trace strictly, and return it as a run. Raises DivergenceError."""
    follower = StrictReplay(trace, subject.world, len(trace))
    planner = CandidateRecorder(subject.world)
    share_start(subject.world, trace.header.shared_start)
    outcome = execute(subject, follower, trace.header.seed, observer=Observers(follower, planner))
    violation = outcome.violation
    if violation is None or follower.divergence is not None:
        what = follower.divergence.brief() if follower.divergence else "no violation appeared"
        if changes := describe_changes(trace.header, subject.target, subject.config, subject.world):
            what += f"; {changes}"
        raise DivergenceError(
            f"the trace does not replay: {what}",
            where=f"event {len(planner.plan)} of {len(trace)}",
            remedy=(
                "`demi replay --lenient` shows whether it still fails; if the target is not "
                "deterministic, use `demi minimize --repeat 5`"
            ),
        )
    if trace.violation is not None and not is_same_violation(trace.violation, violation):
        raise DivergenceError(
            f"the trace was recorded with the violation {trace.violation.fingerprint}, but its"
            f" replay ends in {violation.fingerprint}",
            remedy="run demi replay to see where the runs differ",
        )
    return ShorterRun(
        tuple(planner.plan), violation, tuple(planner.causes), failed_actions=planner.failed_actions
    )


def _verify(
    problem: Problem, recorded: Trace, whys: Sequence[RemovalResult | None], attempts: range
) -> Trace:
    """Add the certificate to the best run's trace, and replay it strictly. Attempt 0 starts cold."""
    minimal = add_certificate(recorded, whys, problem.bound)
    if whys and minimal.footer is not None:
        homes = homes_of(problem.subject.world.names, problem.best.plan)
        text = build_explanation(problem.best, homes, problem.races, minimal.entries)
        footer = replace(minimal.footer, extra={**minimal.footer.extra, EXPLANATION: text})
        minimal = replace(minimal, footer=footer)
    minimal = redact_trace(minimal)
    can_follow = list_followed_values(minimal.violation) and can_observe(problem.subject)
    if 0 in attempts and can_follow and (observed := replay_observed(problem.subject, minimal)):
        minimal = observed
        attempts = attempts[1:]
    for attempt in attempts:
        with nullcontext() if attempt else starting_cold(problem.subject.world):
            result: Replayed = replay(problem.subject, minimal, exact=True)
        if result.divergence is not None:
            raise DivergenceError(
                "the minimized run does not replay strictly: " + result.divergence.brief()
            )
    return minimal


def _record_result(
    problem: Problem,
    run: ShorterRun,
    original: Trace,
    locate: bool = True,
    with_messages: bool = False,
) -> Trace:
    if not locate and _is_recorded(problem, run, original):
        trace = replace(original, header=replace(original.header, strategy=MINIMIZED))
    else:
        choices = [want.choice for want in run.plan]
        trace = record(
            problem.subject,
            choices,
            problem.seed,
            strategy=MINIMIZED,
            locate=locate,
            with_messages=with_messages,
        )
    return _as_result(problem, run, trace, original)


def _as_result(problem: Problem, run: ShorterRun, trace: Trace, original: Trace) -> Trace:
    """Add to the trace of a minimized run its chosen events and its link to the original."""
    if run.chosen is not None and trace.footer is not None:
        chosen = [trace.entries[position].id for position in run.chosen]
        extra = {**trace.footer.extra, CHOSEN: chosen}
        if problem.known.is_replaced or original.has_replaced_faults:
            extra[REPLACED] = True
        if problem.known.operations is not None and run is problem.best:
            extra[OPERATIONS] = as_stored(problem.known.operations)
        trace = replace(trace, footer=replace(trace.footer, extra=extra))
    if profile_of(problem).strategy == EPISODES and trace.footer is not None:
        trace = _with_steps(problem, run, trace)
    return link_to_original(trace, original)


def _with_steps(problem: Problem, run: ShorterRun, trace: Trace) -> Trace:
    """Store the list that the run of a cluster has followed."""
    waited = count_confirmation_seconds(problem.subject.invariants, run.violation)
    steps = derive_steps(trace, list_fixed(profile_of(problem)), waited)
    rounds = problem.known.rounds
    # An operation that its client has never begun is no step of the trace.
    if run is problem.best and len(rounds) == len(steps.operations):
        numbers = iter(rounds)
        steps = steps.changing(OperationStep, lambda step: replace(step, round=next(numbers)))
    return with_stored_steps(trace, steps)


def _is_recorded(problem: Problem, run: ShorterRun, original: Trace) -> bool:
    """Return whether a run is the whole of a cluster's original, which this demi has recorded from the
    same code.
    """
    header = original.header
    is_same_run = run.plan is problem.first.plan and len(run.plan) == len(original)
    if not is_same_run or header.strategy != EPISODES:
        return False
    return header == header_of(problem.subject, header.boot, header.seed, EPISODES)


def link_to_original(trace: Trace, original: Trace) -> Trace:
    """Return the trace with the digest and the violation text of its original in the header."""
    found = original.violation
    said = original.header.original or (found.detail.text if found else "")
    linked = replace(trace, header=replace(trace.header, parent=digest(original), original=said))
    return with_explored_order(linked, explored_order_of(original))
