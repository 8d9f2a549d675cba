"""Test whether a candidate still fails like the original run, and keep the best run so far.

A test returns a run and not just a yes: the events that the lenient replay really executed, up to the
violation, become the next candidate. Events that lost their cause therefore disappear at no cost, and
every accepted candidate is a schedule that has happened.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from math import inf
from typing import Protocol

from demi.core.clusters.run_code import RunCode
from demi.core.invariant import Violation, list_names_of_loss, same_bug, worst_first
from demi.core.world import SupportsConditions, World, supports
from demi.history.clusters.operations_result import operations_result_of
from demi.history.workloads.replicas import count_states
from demi.minimizer.clusters.candidate import CandidateRun
from demi.minimizer.clusters.same_cause import shows_any
from demi.minimizer.model import (
    Bound,
    Budget,
    BudgetSpent,
    Candidate,
    CandidateCache,
    CandidateKey,
    DecidingRace,
    End,
    KnownRun,
    OracleLevel,
    ReplayAnswer,
    ShorterRun,
    Spending,
    States,
    TimeLimitObserver,
    Trial,
    is_rejection,
    reason,
)
from demi.scheduler.candidate import CandidateRecorder, Match, RequestedEvent
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.lenient import Lenient
from demi.scheduler.outcome import Observers
from demi.scheduler.prefix_cache import Prefixes
from demi.scheduler.record import changes
from demi.trace.model import Trace

REFUSALS_MAX = 20  # candidates in a row that the target could not run, before the best is run again
ADOPTION_RUNS = (
    3  # that check a cluster's list: without faults, with reading clients, and with the full wait
)
CACHED_MAX = 1_000  # events; longer candidates are rarely met twice, and their runs are large
WATCHED_MAX = 200  # events; on longer ones it costs more time than it saves
WATCHED = (Match.CAUSE, Match.EXACT, Match.NEWEST)
LENIENT = "lenient"  # the lowest level of the oracle
RUNGS_MAX = 150  # events; longer candidates are cut by lenient replay well enough

Progress = Callable[[str, int, int], None]
"""A progress callback that takes the stage, the number of events left and the replays so far."""
Keep = Callable[[ShorterRun], None]
"""A function that receives each better run immediately, so that it survives a killed process."""


class ReplayPool(Protocol):
    """Worker processes that may have replayed a candidate in advance."""

    def expect(self, strategies: Iterator[Lenient]) -> None:
        """Announce the strategies that will be requested next, in order."""

    def answer(self, strategy: Lenient) -> ReplayAnswer | None:
        """Return the result for a strategy that has not started, or None if the caller must replay it."""

    def record_duration(self, seconds: float) -> None:
        """Record how long a replay in the main process took."""


class Problem:
    """The state of one minimization, which passes read and use to test candidates.

    Attributes:
        first: The original run, whose trace is `original`.
        best: The smallest failing run so far.
        home: The system of the original run.
        subject: The system of the best run, which may have fewer nodes.
        others: For each other violation met in the original system, its shortest run.
        bound: What a forward search has ruled out.
        prove: The step limit of the final search; 0 for the default.
        reached: The number of replays after which the best run was found.
        refusals: How many candidates the target could not run. `refusal` is the last reason.
        worker_error: The error because of which this process makes all further replays, or "".
        levels: Further oracles, tried in order when lenient replay finds no violation (`oracles.py`).
        accepted: How many candidates each oracle level has accepted.
        keep: A function that receives every better run.
        tell_first_story: Is called if the best run of a cluster is short, long before it is final.
        other_bugs: See `driver.minimize`, also for `is_same_failure`.
        has_slow_recovery: A candidate that was ended early has passed its full check.
        known: Results that passes leave for later passes.
        races: The races that the certificate names.
        notes: Free storage for the passes and oracles of plug-ins.
    """

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        first: ShorterRun,
        budget: Budget,
        progress: Progress | None = None,
        oracle: Oracle | None = None,
    ) -> None:
        """Start a minimization from `first`, the failing replay of `trace`, with empty caches. `oracle`
        builds the strategy that replays a candidate, by default `lenient`.
        """
        self.subject = self.home = subject
        self.original = trace
        self.seed = trace.header.seed
        self.fingerprint = first.violation.fingerprint
        self.first = self.best = first
        self._best_without_growth = subject, first, False
        self._may_grow = True
        self.known = KnownRun()
        self.earlier_operations = operations_result_of(trace)
        self.has_slow_recovery = False
        self.notes: dict[str, object] = {}
        self.races: Sequence[DecidingRace] = ()
        self.others: dict[str, ShorterRun] = {}
        self.bound: Bound | None = None
        self.prove = 0
        self.reached = 0
        self.refusals = self._refused = 0
        self.refusal = ""
        self.worker_error = ""
        self.stage = ""
        self._spending = Spending(budget)
        self._answers = CandidateCache()
        self._prefixes = Prefixes()
        self._progress = progress
        self._oracle = oracle or lenient
        self.keep: Keep | None = None
        self.tell_first_story: Callable[[], None] | None = None
        self.other_bugs: Sequence[RunCode] = ()
        self.is_same_failure: Callable[[ShorterRun], bool] | None = None
        self.levels: Sequence[OracleLevel[Problem]] = ()
        self.accepted: dict[str, int] = {}
        self.elsewhere: ReplayPool | None = None
        self._states: States | None = None
        """Those at the end of the last replay, if another process has made it."""

    @property
    def proven(self) -> bool:
        """Whether a search from the initial state has shown that no shorter failing run exists."""
        bound = self.bound
        return bound is not None and bound.anchor == 0 and bound.events == len(self.best.plan)

    @property
    def has_grown(self) -> bool:
        """Whether the best run has more events than the original, in exchange for fewer inputs."""
        return len(self.best.plan) > len(self.first.plan)

    def forbid_growth(self) -> None:
        """Go back to the last best run that had no more events than the original, and adopt no longer one.

        This is for the passes of plug-ins. demi's own prefer fewer inputs and faults to fewer events.
        """
        self._may_grow = False
        if self.has_grown:
            self.subject, self.best, self.known.is_replaced = self._best_without_growth
            self.bound = None

    def allows(self, run: ShorterRun) -> bool:
        """Return whether a run is short enough to become the best one."""
        return self._may_grow or len(run.plan) <= len(self.first.plan)

    @property
    def replays(self) -> int:
        """The number of replays so far."""
        return self._spending.replays

    @property
    def is_out_of_time(self) -> bool:
        return self._spending.is_out_of_time

    def elapsed(self) -> float:
        """Return the wall-clock seconds since the start."""
        return self._spending.elapsed()

    def test(self, plan: Sequence[RequestedEvent]) -> ShorterRun | None:
        """Return the failing run of a plan, or None. A smaller failing run becomes the best.

        Results are cached. Raises BudgetSpent.
        """
        if len(plan) > CACHED_MAX:
            return self.trial(plan).run
        asked = CandidateKey(plan)
        if self._answers.is_known(asked, lenient_only=not self.levels):
            return self._answers.answer(asked)
        trial = self._replay_plan(asked)
        run = trial.run or self._ask_higher_oracles(trial, tuple(plan))
        if trial.run is not None:
            self._count_accepted(LENIENT)
        self._answers.learn(asked, trial, run)
        return run

    def ending(self, plan: Sequence[RequestedEvent]) -> End:
        """Return how a replay of the plan ends, from the cache if possible. Raises BudgetSpent."""
        asked = CandidateKey(plan)
        known = self._answers.end(asked)
        if known is not None:
            return known
        return self.ended(self.trial(plan))

    def _replay_plan(self, asked: CandidateKey) -> Trial:
        """Replay a plan, and keep its final state if the certificate is likely to need it.

        The certificate asks about the best run with one event left out.
        """
        trial = self.trial(asked.plan)
        beside = len(self.best.plan) - 1 <= len(asked.plan) <= WATCHED_MAX
        if trial.run is None and beside and self._oracle is lenient:
            self._answers.store_ending(asked, self.ended(trial))
        return trial

    def ended(self, trial: Trial) -> End:
        """Combine the last replay's result with the current state of each node."""
        return End(
            trial, observed_states(self.subject.world) if self._states is None else self._states
        )

    def _ask_higher_oracles(self, trial: Trial, plan: Candidate) -> ShorterRun | None:
        """Ask the higher oracle levels about a plan in which lenient replay found no violation."""
        if trial.refusal or len(plan) > RUNGS_MAX:
            return None
        for level in self.levels:
            run = level.ask(self, plan)
            if run is not None:
                self._count_accepted(level.name)
                return run
        return None

    def trial(self, plan: Sequence[RequestedEvent]) -> Trial:
        """Replay a plan without using the cache, and leave the world in its final state.

        Raises BudgetSpent.
        """
        return self.attempt(self._oracle(self, tuple(plan)))

    def attempt(self, strategy: Lenient) -> Trial:
        """Execute one run under a strategy that follows a plan. Raises BudgetSpent."""
        self._spending.replay()
        trial = self._replay(strategy)
        if (run := trial.run) is not None and run.size < self.best.size:
            if self.is_other_bug(run):
                trial = replace(trial, run=None)
            else:
                self.better(run)
        self.report_progress()
        return trial

    def evaluate(self, strategy: Lenient) -> Trial:
        """Do what `attempt` does, but leave it to the caller to check the run's cause and to adopt it."""
        self._spending.replay()
        began = self.elapsed()
        trial = self._replay(strategy)
        if trial.run is not None:
            self._spending.reserve(ADOPTION_RUNS * (self.elapsed() - began))
        self.report_progress()
        return trial

    def begin_stage(self, name: str) -> None:
        self.stage = name
        self.report_progress()

    def report_progress(self) -> None:
        if self._progress:
            self._progress(self.stage, len(self.best.plan), self.replays)

    def expect(self, strategies: Sequence[CandidateRun]) -> None:
        """Announce the next experiments, so that workers can begin them."""
        if self.elsewhere is not None:
            self.elsewhere.expect(iter(strategies))

    def experiment(self, strategy: CandidateRun) -> Violation | None:
        """Follow a script, and return its violation. The best run stays what it is.

        Unless the script was expected, it runs in this process. Raises BudgetSpent.
        """
        self._spending.replay()
        answer = None if self.elsewhere is None else self.elsewhere.answer(strategy)
        if answer is None:
            violation = self._follow_script(strategy)
        else:
            vars(strategy).update(answer.fields)
            violation = None if answer.run is None else answer.run.violation
        self.report_progress()
        return violation

    def _follow_script(self, strategy: CandidateRun) -> Violation | None:
        strategy.session = session = self.subject.session(self.seed)
        clock = self._spending.clock()
        try:
            outcome = execute(self.subject, strategy, self.seed, observer=clock, session=session)
        except Exception as error:
            if not is_rejection(error):
                raise
            return None
        strategy.finish()
        return outcome.violation

    def is_wanted(self, violation: Violation) -> bool:
        """Return whether a violation is the original one, and no milder.

        A certain failure must not become one that needs an assumption. Replicas must keep as many
        different states, since each difference may have a cause of its own.
        """
        first = self.first.violation
        is_milder = worst_first(violation)[0] > worst_first(first)[0]
        is_whole = count_states(violation) >= count_states(first)
        names = self.fingerprint, *list_names_of_loss(self.fingerprint)
        return violation.fingerprint in names and is_whole and not is_milder

    def is_other_bug(self, run: ShorterRun) -> bool:
        """Return whether a run with the original's violation has another cause. That may take more runs."""
        if self.is_same_failure is not None and not self.is_same_failure(run):
            return True
        return shows_any(self.subject, self.seed, self.other_bugs, run)

    def limit_spending(self, share: float) -> None:
        """Let only this share of all replays be used, until the next call."""
        self._spending.usable_share = share

    @contextmanager
    def without_budget(self) -> Iterator[None]:
        """Allow the runs that confirm a result, even if the budget is spent."""
        share = self._spending.usable_share
        self._spending.usable_share = inf
        try:
            yield
        finally:
            self._spending.usable_share = share

    def better(self, run: ShorterRun) -> None:
        """Adopt a failing run as the best one so far."""
        self.best, self.reached = run, self.replays
        self._spending.reserve(0.0)
        self.known.certificate = ()
        self._answers.forget_ends()
        if not self.has_grown and self.subject.world is self.home.world:
            self._best_without_growth = self.subject, run, self.known.is_replaced
        if self.keep is not None:
            self.keep(run)

    def moved(self, run: ShorterRun) -> None:
        """Adopt a failing run of a smaller system as the best one, and drop the old system's caches."""
        if run is not self.best:
            self.better(run)
        self.bound = None
        self._answers = CandidateCache()

    def unanswered(self, plan: Candidate) -> Lenient | None:
        """Return the strategy with which `test` would replay a plan, or None if the result is cached."""
        known = len(plan) <= CACHED_MAX and self._answers.is_known(
            CandidateKey(plan), not self.levels
        )
        return None if known else self._oracle(self, tuple(plan))

    def again(self) -> Lenient:
        """Return a strategy that repeats the best run, for systems that are not deterministic."""
        self.stage = "again"
        return self._oracle(self, self.best.plan)

    def _count_accepted(self, level: str) -> None:
        """Count one candidate as accepted by an oracle level."""
        self.accepted[level] = self.accepted.get(level, 0) + 1

    def spend(self, replays: int) -> None:
        """Count replays that were made in other processes. Raises BudgetSpent."""
        for _ in range(replays):
            self._spending.replay()

    def check_time(self) -> None:
        """Raise BudgetSpent if the time limit has been reached."""
        self._spending.check_time()

    def _replay(self, strategy: Lenient) -> Trial:
        """Replay a strategy, or take a worker's result for it, and classify the outcome as a `Trial`."""
        answer = None if self.elsewhere is None else self.elsewhere.answer(strategy)
        if answer is not None:
            self._states = answer.states
            vars(strategy).update(answer.fields)
            if answer.refusal:
                return self._refuse(answer.refusal)
            run = answer.run
        else:
            self._states = None
            here = self.subject.world.capabilities.how == "in process"
            # A busy machine is no slow system.
            clock = time.process_time if here else time.monotonic
            began = clock()
            try:
                run = failing_run(
                    self.subject, strategy, self.seed, self._prefixes, self._spending.clock()
                )
            except Exception as error:
                if not is_rejection(error):
                    raise
                return self._refuse(reason(error))
            if self.elsewhere is not None:
                self.elsewhere.record_duration(clock() - began)
        self._refused = 0
        found = None if run is None else run.violation
        if run is not None and not self.is_wanted(run.violation):
            if self.subject is self.home and not same_bug(
                self.fingerprint, run.violation.fingerprint
            ):
                self._note_other(run)
            run = None
        # A pass that got such a run would take it for progress, and ask again for ever.
        if run is not None and not self.allows(run):
            run = None
        # A restore without its backup loses data too, but that is another failure.
        if run is not None and not run.failed_actions <= self.first.failed_actions:
            run = None
        return Trial(
            run,
            found,
            tuple(strategy.absent),
            same=strategy.equivalent_matchings(),
            used=tuple(strategy.used),
        )

    def _refuse(self, refusal: str) -> Trial:
        """Count a candidate that the target could not run; give up if it cannot run the best one either."""
        self.refusals += 1
        self._refused += 1
        self.refusal = refusal
        if not self._refused % REFUSALS_MAX and not self._can_run_best():
            raise BudgetSpent
        return Trial(None, None, (), self.refusal)

    def _can_run_best(self) -> bool:
        """Return whether the target can still execute the best run, after it has refused many candidates."""
        choices = [want.choice for want in self.best.plan]
        self._spending.replay()
        try:
            execute(self.subject, Scripted(choices), self.seed, observer=self._spending.clock())
        except Exception as error:
            if not is_rejection(error):
                raise
            return False
        return True

    def _note_other(self, run: ShorterRun) -> None:
        """Remember a run with a different violation if it is the shortest for that violation."""
        known = self.others.get(run.violation.fingerprint)
        if not run.waited_seconds and (known is None or run.size < known.size):
            self.others[run.violation.fingerprint] = run


def failing_run(
    subject: Subject,
    strategy: Lenient,
    seed: int,
    prefixes: Prefixes,
    clock: TimeLimitObserver | None,
) -> ShorterRun | None:
    """Execute a strategy, and return its run if any invariant was violated."""
    planner = CandidateRecorder(subject.world)
    summary = None
    waited = 0.0
    if isinstance(strategy, CandidateRun):  # It asks the session whether the cluster has recovered.
        strategy.session = session = subject.session(seed)
        observer = Observers(planner, clock) if clock else planner
        found = execute(subject, strategy, seed, observer=observer, session=session).violation
        strategy.finish()
        if strategy.steps_taken.has_other_course:
            return None
        if found is None and strategy.hang is not None:
            found = strategy.hang
            waited = strategy.waited_seconds
            if supports(subject.world, SupportsConditions):
                found = subject.world.qualify(found)
        summary = strategy.summarize() if found else None
    else:
        found = prefixes.execute(subject, strategy, seed, planner, clock).violation
    if found is None:
        return None
    plan = tuple(planner.plan)
    causes = tuple(planner.causes)
    return ShorterRun(
        plan,
        found,
        causes,
        strategy.chosen,
        tuple(strategy.taken),
        summary,
        planner.failed_actions,
        waited,
    )


def observed_states(world: World) -> States:
    """Return the observed state of each node as JSON."""
    view = world.observe()
    return {name: changes(None, view.state(node)) for node, name in enumerate(world.names)}


def has_whole_groups(problem: Problem, plan: Sequence[RequestedEvent]) -> bool:
    """Return whether the plan contains every atomic group of external events either whole or not at all."""
    groups = [w.external.group for w in plan if w.external is not None and w.external.group]
    first = [w.external.group for w in problem.first.plan if w.external is not None]
    return all(groups.count(group) == first.count(group) for group in groups)


Oracle = Callable[[Problem, Candidate], Lenient]
"""A function that builds the strategy for replaying one candidate."""


def lenient(problem: Problem, plan: Candidate) -> Lenient:
    """Return the default replay strategy, which matches by content and then ignores masked fields."""
    watch = WATCHED if len(plan) <= WATCHED_MAX else ()
    return Lenient(plan, problem.subject.target.mask, watch)
