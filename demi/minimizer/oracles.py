"""Test candidates more thoroughly than with one lenient replay.

A candidate says which events must happen, but others may happen too. If lenient replay finds no
violation, the next level delivers a few unrequested messages where a requested one is missing (DEMi's
peek, NSDI 2016, section 4). The level after that searches the orders of everything that can follow the
candidate's prefix. Each level has a budget per candidate. The caller supplies the search, so that the
minimizer does not import it.

For a target that does not replay exactly, each candidate is run several times and the majority decides;
the runs stop as soon as the majority is certain. Reproduction rates are reported with a 95 % Wilson
interval (JASA 1927), which stays valid for few runs and for rates near 0 and 1.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from demi.core.errors import DivergenceError, UsageError
from demi.core.events import Event, External, Program
from demi.core.invariant import same_bug
from demi.core.world import Step
from demi.minimizer.driver import Keep, Report, link_to_original, run_timed_pass
from demi.minimizer.engine import Engine
from demi.minimizer.model import Budget, BudgetSpent, Candidate, ShorterRun, Stage, Trial
from demi.minimizer.passes.forward_search import rerun
from demi.minimizer.pipelines.default import find_pipeline
from demi.minimizer.problem import Problem, Progress
from demi.scheduler.candidate import DELIVER, CandidateRecorder, RequestedEvent, trace_to_candidate
from demi.scheduler.execute import Choices, Recording, Subject, execute
from demi.scheduler.lenient import NOBODY, FollowRecorded, Lenient
from demi.scheduler.outcome import Observers
from demi.scheduler.record import Taken
from demi.trace.model import Trace

PEEK = 10  # messages let through while one is waited for, as in DEMi
EXECUTIONS = 20  # of a search around one candidate


# ---- unexpected deliveries


class PeekingReplay(Lenient):
    """A lenient replay that delivers up to `PEEK` other messages if that makes a missing one appear."""

    _queue: Sequence[Event] = ()
    _awaited = -1  # place of the event for which others are let through

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next of the extra deliveries that a peek has queued, or else follow the plan."""
        if not self._queue:
            event = super().choose(enabled, last)
            if self._queue:
                self._awaited = self._place
                self._place = NOBODY
            return event
        if last is not None:
            self._remember(last)
        event, *self._queue = self._queue
        self._place = NOBODY if self._queue else self._awaited
        return event

    def _match(self, want: RequestedEvent, enabled: Sequence[Event]) -> Event | None:
        """Find the enabled event for a requested one. If a message is missing, try peeking for it."""
        event = super()._match(want, enabled)
        if event is not None or want.external is not None or want.is_timer:
            return event
        choice = want.choice
        assert not isinstance(choice, External)
        return self._peek(want, choice)

    def _peek(self, want: RequestedEvent, choice: Event) -> Event | None:
        """Try deliveries from a checkpoint until the requested message appears, then restore the state.

        Returns the first of those deliveries and queues the rest, or returns None.
        """
        world = self._world
        way = list[Event]()
        here = world.checkpoint()
        found: Event | None = None
        while found is None and len(way) < PEEK:
            event = next((e for e in world.enabled() if e[0] == DELIVER), None)
            if event is None:
                break
            if world.take(event).failure is not None:
                break
            way.append(event)
            found = self._delivery(want, choice)
        world.restore(here)
        self._discard_indexes()
        if found is None:
            return None
        self._queue = [*way[1:], found]
        return way[0]


@dataclass(frozen=True, slots=True)
class Unexpected:
    """The oracle level that replays leniently and also allows a few unrequested deliveries."""

    name: str = "unexpected"

    def ask(self, problem: Problem, plan: Candidate) -> ShorterRun | None:
        """Replay the plan with peeking, and return the run if it fails.

        Return None if the world cannot take exact checkpoints.
        """
        able = problem.subject.world.capabilities
        if not (able.exact and able.checkpoint):
            return None
        return problem.attempt(PeekingReplay(plan, problem.subject.target.mask)).run


# ---- a search around the candidate


@dataclass(frozen=True, slots=True)
class Around:
    """A request to search the schedules that can follow `prefix`.

    Attributes:
        program: The externals that are still to come.
        steps: The maximum number of steps after the prefix.
        executions: The maximum number of runs.
    """

    subject: Subject
    program: Program
    prefix: tuple[Taken, ...]
    steps: int
    executions: int
    seed: int


Searcher = Callable[[Around], tuple[Sequence[Taken] | None, int]]
"""A search function; it returns (the schedule of a violating run or None, the number of runs made)."""


@dataclass(frozen=True, slots=True)
class SearchedAround:
    """The oracle level that runs a bounded search from the point where a candidate first has an
    absent event.
    """

    search: Searcher
    executions: int = EXECUTIONS
    name: str = "search"

    def ask(self, problem: Problem, plan: Candidate) -> ShorterRun | None:
        """Replay the plan up to its first absent event, then search the schedules from there.

        Return a failing run that is shorter than the best one, or None.
        """
        strategy = Lenient(plan, problem.subject.target.mask)
        choices = Choices(problem.subject.world)
        execute(problem.subject, strategy, problem.seed, observer=choices)
        first = strategy.absent[0] if strategy.absent else len(plan)
        prefix = choices.taken[: sum(1 for position in strategy.used if position < first)]
        known = {choice.id for choice in prefix if isinstance(choice, External)}
        rest = [want.external for want in plan if want.external is not None]
        program = Program(tuple(external for external in rest if external.id not in known))
        problem.spend(1)
        steps = len(problem.best.plan) - 1 - len(prefix)
        if steps <= 0:
            return None
        found, spent = self.search(
            Around(problem.subject, program, tuple(prefix), steps, self.executions, problem.seed)
        )
        run = None if found is None else rerun(problem, list(found))
        problem.spend(spent)
        return run


REPEATS = 5  # of a candidate when nothing else is said: a coin that falls 4 of 5 times is kept
MEASURED = 20  # runs of the result: the interval is then about 40 points wide at worst
Z = 1.959964  # 95 %
ROUNDS_MAX = 6


@dataclass(frozen=True, slots=True)
class Rate:
    """A reproduction rate: `hits` of `tries` runs showed the violation."""

    hits: int
    tries: int

    @property
    def interval(self) -> tuple[float, float]:
        """The 95 % Wilson confidence interval of the rate; (0, 1) if there were no runs."""
        if not self.tries:
            return 0.0, 1.0
        n = self.tries
        p = self.hits / self.tries
        z2 = Z * Z
        middle = (p + z2 / (2 * n)) / (1 + z2 / n)
        half = Z * math.sqrt(p * (1 - p) / n + z2 / (4 * n * n)) / (1 + z2 / n)
        return max(0.0, middle - half), min(1.0, middle + half)

    @property
    def text(self) -> str:
        """The rate with its confidence interval, such as `7 of 10 (40-89 %)`."""
        low, high = self.interval
        return f"{self.hits} of {self.tries} ({100 * low:.0f}-{100 * high:.0f} %)"


class Repeated(Problem):
    """A minimization in which each candidate is run up to `repeats` times and the majority decides."""

    repeats = REPEATS

    def _replay(self, strategy: Lenient) -> Trial:
        """Replay a candidate until most of `repeats` runs have failed, or that has become impossible."""
        hits = 0
        kept = None
        last = None
        for number in range(1, self.repeats + 1):
            if number > 1:
                self.spend(1)
            last = super()._replay(strategy)
            if last.run is not None:
                hits += 1
                kept = last
            if 2 * hits > self.repeats and kept is not None:
                return kept
            if 2 * (hits + self.repeats - number) <= self.repeats:
                break
        assert last is not None
        return Trial(None, last.violation, last.absent)


def minimize_repeated(
    subject: Subject,
    trace: Trace,
    repeats: int = REPEATS,
    *,
    budget: Budget | None = None,
    progress: Progress | None = None,
    keep: Keep | None = None,
    is_same_failure: Callable[[ShorterRun], bool] | None = None,
) -> tuple[Report, Rate]:
    """Minimize a trace of a nondeterministic target; return the report and how often the result fails.

    The resulting trace records one failing run. `keep` receives a failing run of each better candidate,
    if one of `repeats` further runs fails.

    Raises UsageError if the trace has no violation, and DivergenceError if the original fails in too
    few runs.
    """
    if trace.violation is None:
        raise UsageError("the trace shows no violation, so there is nothing to minimize")
    fingerprint = trace.violation.fingerprint
    first, unread = _first_failing_run(subject, trace, repeats, fingerprint)
    pipeline = find_pipeline(subject.target.pipeline_of(subject.config))
    problem = Repeated(subject, trace, first, budget or Budget(), progress, pipeline.oracle)
    problem.repeats = repeats
    problem.is_same_failure = is_same_failure
    if keep is not None:
        problem.keep = lambda run: _hand_over(problem, trace, keep)
    stages: list[Stage] = []
    engine = Engine(problem)
    interrupted = exhausted = False
    try:
        for _ in range(ROUNDS_MAX):
            before = problem.best.size
            for name, work in pipeline.repeated.items():
                run_timed_pass(engine, name, work, stages)
            if problem.best.size == before:
                break
    except BudgetSpent:
        exhausted = True
    except KeyboardInterrupt:
        interrupted = True
    small, rate = _record_and_measure(problem, trace)
    report = Report(
        small,
        tuple(stages),
        problem.replays,
        problem.elapsed(),
        0,
        interrupted,
        exhausted,
        problem.reached,
        _record_other_violations(problem, trace),
        (problem.refusals, problem.refusal),
        unread=unread,
    )
    return report, rate


def _first_failing_run(
    subject: Subject, trace: Trace, repeats: int, fingerprint: str
) -> tuple[ShorterRun, int]:
    """Return a failing run of the original trace, and how many events earlier than recorded it fails.

    Raises DivergenceError unless most of `repeats` runs fail.
    """
    world = subject.world
    plain = find_pipeline(subject.target.pipeline_of(subject.config)).plain
    plan = trace_to_candidate(trace, world.names)
    failed, rate = _majority(
        subject, trace, repeats, fingerprint, lambda: FollowRecorded(plan, world)
    )
    if failed is not None:
        run, strategy = failed
        return run, max(0, len(plan) - 1 - strategy.used[-1]) if strategy.used else 0
    if plain is not None:
        inputs = tuple([want for want in plan if want.external is not None])
        failed, rate = _majority(subject, trace, repeats, fingerprint, lambda: plain(inputs))
    if failed is None:
        raise DivergenceError(
            f"the trace reproduces {fingerprint} in only {rate.text} runs",
            remedy=(
                "most runs must fail; use another trace, or make the target deterministic (see "
                "`demi check`)"
            ),
        )
    return failed[0], 0


def _majority(
    subject: Subject, trace: Trace, repeats: int, fingerprint: str, make: Callable[[], Lenient]
) -> tuple[tuple[ShorterRun, Lenient] | None, Rate]:
    """Replay `repeats` times; return the last failing (run, strategy) if most fail, and the rate."""
    hits = 0
    failed = None
    for _ in range(repeats):
        planner = CandidateRecorder(subject.world)
        strategy = make()
        observers = (strategy, planner) if isinstance(strategy, FollowRecorded) else (planner,)
        found = execute(
            subject, strategy, trace.header.seed, observer=Observers(*observers)
        ).violation
        if found is not None and same_bug(fingerprint, found.fingerprint):
            hits += 1
            failed = ShorterRun(tuple(planner.plan), found, tuple(planner.causes)), strategy
    return failed if 2 * hits > repeats else None, Rate(hits, repeats)


def _hand_over(problem: Repeated, original: Trace, keep: Keep) -> None:
    """Try up to `repeats` times to record a failing trace of the best run, and pass it to `keep`."""
    stage = problem.stage  # oracles read it
    for _ in range(problem.repeats):
        trace = _record_best_once(problem, original)
        if trace is not None:
            keep(trace)
            break
    problem.stage = stage


def _record_and_measure(problem: Problem, original: Trace) -> tuple[Trace, Rate]:
    """Run the best candidate `MEASURED` times; return the first failing trace and the failure rate."""
    traces = [
        trace
        for _ in range(MEASURED)
        if (trace := _record_best_once(problem, original)) is not None
    ]
    if traces:
        return traces[0], Rate(len(traces), MEASURED)
    raise DivergenceError(
        f"the minimized run did not reproduce {problem.fingerprint} in {MEASURED} runs",
        remedy="run each candidate more often, as with --repeat 15",
    )


def _record_other_violations(problem: Repeated, original: Trace) -> dict[str, Trace]:
    """Return a trace for each other violation that was met and can be reproduced, by fingerprint."""
    found = {}
    for fingerprint, run in sorted(problem.others.items()):
        for _ in range(problem.repeats):
            trace = _record(problem, original, Lenient(run.plan), fingerprint)
            if trace is not None:
                found[fingerprint] = trace
                break
    return found


def _record_best_once(problem: Problem, original: Trace) -> Trace | None:
    return _record(problem, original, problem.again(), problem.fingerprint)


def _record(problem: Problem, original: Trace, strategy: Lenient, fingerprint: str) -> Trace | None:
    """Run a strategy once, and return the trace if it shows the violation `fingerprint`."""
    recording = Recording(problem.subject)
    outcome = execute(problem.subject, strategy, problem.seed, observer=recording)
    found = outcome.violation
    if found is None or found.fingerprint != fingerprint:
        return None
    return link_to_original(recording.trace(outcome, problem.seed, "repeated"), original)
