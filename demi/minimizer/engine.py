"""Run the passes of the minimizer, and test the candidates that they propose.

A pass is a generator. It yields `Plans` in the order in which it wants them tried, and receives the
first one that fails, or None. It knows nothing about caches, matching modes or worker processes.
Workers replay candidates ahead of time, but their results are used in order, so the number of workers
changes only the duration (like `find_first_value` in Shrink Ray).

A shortened run may need its messages matched loosely: with one election less, every later term number
differs although nothing important has changed (DEMi's wildcards, NSDI 2016). The best matching mode (by
content, by cause or by type) depends on the system and on how much has been removed, so the engine
measures the events removed per replay for each mode and tries the best first.

A pass may also be a plain function that calls `Problem.test` and returns its best run.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from demi.minimizer.model import Candidate, End, ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.candidate import Match
from demi.scheduler.lenient import Lenient

if TYPE_CHECKING:
    from demi.minimizer.replayers import Replayers


class Plans(NamedTuple):
    """The candidates that a pass wants to try next, most promising first.

    Attributes:
        plans: Pairs of a key of the pass's choice and a plan. They may be generated lazily.
        ways: How many matching modes to try for each plan. 0 keeps the modes that the plan has.
        fits: Decides whether a failing run is what the pass was looking for.
        follow: Builds the strategy for a plan, in place of the pipeline's oracle.
        ends: If given, receives the end of each replay under its key.
    """

    plans: Iterable[tuple[Any, Any]]
    ways: int = 0
    fits: Callable[[Any, ShorterRun], bool] | None = None
    follow: Callable[[Any], Lenient] | None = None
    ends: dict[Any, End] | None = None


class FailedPlan(NamedTuple):
    """A candidate that reproduced the violation: the key under which its pass proposed it, and the
    resulting run.
    """

    key: Any
    run: ShorterRun


type Questioning[Result] = Generator[Plans, FailedPlan | None, Result]
Asking = Questioning[ShorterRun]
"""A running pass: a generator of candidate plans that returns its best run."""
Pass = Callable[[Problem, ShorterRun], ShorterRun | Asking]
Way = Callable[[Candidate], Candidate]
FADING = 0.9  # of the weight of the past per trial: about the last ten count


def with_matching(plan: Candidate, match: Match) -> Candidate:
    return tuple(
        want if want.external is not None or want.match is match else replace(want, match=match)
        for want in plan
    )


def match_newest(plan: Candidate) -> Candidate:
    """Match every delivery to the newest message of its type on its link."""
    return with_matching(plan, Match.NEWEST)


def match_by_cause(plan: Candidate) -> Candidate:
    """Match every delivery to the message that the same event sent, or else as `match_newest` does."""
    return with_matching(plan, Match.CAUSE)


def match_and_unblock(plan: Candidate) -> Candidate:
    """Match as `match_by_cause` does, and also deliver unrequested messages that block a requested one."""
    return with_matching(plan, Match.BEHIND)


def exact(plan: Candidate) -> Candidate:
    """Return the plan unchanged, so that deliveries match by their content."""
    return plan


WAYS: tuple[Way, ...] = (match_by_cause, exact, match_newest)


def smaller_than(run: ShorterRun) -> Callable[[object, ShorterRun], bool]:
    """Return a test that accepts only smaller runs, for replays that may exceed their plan."""
    return lambda plan, found: found.size < run.size


@dataclass(slots=True)
class RemovalRate:
    """A moving average of the events that a matching mode removes per replay."""

    events: float = 1.0
    trials: float = 1.0

    def note(self, events: int) -> None:
        self.events = self.events * FADING + events
        self.trials = self.trials * FADING + 1

    @property
    def rate(self) -> float:
        return self.events / self.trials


class Question(NamedTuple):
    """One replay to make. `way` is an index into `WAYS`, or -1 to keep the plan's own matching."""

    key: Any
    way: int
    plan: Any


class Engine:
    """Runs the passes of one minimization, using `workers` processes if replays are slow."""

    def __init__(self, problem: Problem, workers: int = 1) -> None:
        self.problem = problem
        self._yields = [RemovalRate() for _ in WAYS]
        self._replayers: Replayers | None = None
        if workers > 1:
            from demi.minimizer import replayers  # few want its processes

            problem.elsewhere = self._replayers = replayers.Replayers(problem, workers)

    def close(self) -> None:
        if self._replayers is not None:
            self._replayers.close()
            self.problem.elsewhere = None

    def run(self, work: Pass, run: ShorterRun) -> ShorterRun:
        """Run one pass to its end, and return its best run. Raises BudgetSpent."""
        return self.result(work(self.problem, run))

    def result[Result](self, asking: Result | Questioning[Result]) -> Result:
        """Test the candidates of a generator until it returns, and return its result. Raises
        BudgetSpent.
        """
        if not isinstance(asking, Generator):
            return asking
        answer: FailedPlan | None = None
        while True:
            try:
                plans = asking.send(answer)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            answer = self.first(plans)

    def first(self, plans: Plans) -> FailedPlan | None:
        """Replay the candidates in order, and return the first that reproduces the violation and that
        `plans.fits` accepts, or None.
        """
        problem = self.problem
        questions = self._questions(plans)
        if self._replayers is not None:
            questions, coming = itertools.tee(questions)
            follow = plans.follow or problem.unanswered
            self._replayers.expect(filter(None, (follow(question.plan) for question in coming)))
        size = problem.best.size
        for key, way, plan in questions:
            run = self._replay_candidate(plans, key, plan)
            if way >= 0:
                gone = 0 if run is None else size[1] - len(run.plan)
                self._yields[way].note(max(0, gone))
                if run is not None and run.size >= size:
                    continue
            if run is not None and (plans.fits is None or plans.fits(plan, run)):
                return FailedPlan(key, run)
        return None

    def _replay_candidate(self, plans: Plans, key: Any, plan: Any) -> ShorterRun | None:
        problem = self.problem
        trial = None if plans.follow is None else problem.attempt(plans.follow(plan))
        if plans.ends is None:
            return problem.test(plan) if trial is None else trial.run
        end = plans.ends[key] = problem.ending(plan) if trial is None else problem.ended(trial)
        return end.trial.run

    def _questions(self, plans: Plans) -> Iterator[Question]:
        """Yield the replays to make for these candidates, trying the most productive matching modes
        first. The order assumes that no replay reproduces the violation.
        """
        yields = [replace(rate) for rate in self._yields]
        for key, plan in plans.plans:
            if not plans.ways:
                yield Question(key, -1, plan)
                continue
            order = sorted(range(len(WAYS)), key=lambda way: -yields[way].rate)
            for way in order[: plans.ways]:
                yield Question(key, way, WAYS[way](plan))
                yields[way].note(0)


# ---- parts of a list

type Parts[Atom] = Generator[list[list[Atom]], int | None, list[Atom]]
"""A generator that yields candidate sublists, is sent the index of the first that fails, and
returns the smallest that did.
"""


def propose_halves[Atom](atoms: Sequence[Atom]) -> Parts[Atom]:
    """Propose sublists as ddmin does (Zeller and Hildebrandt, TSE 2002). The result is 1-minimal.

    Large parts and complements come before small ones, and each success restarts with what is left.
    """
    kept = list(atoms)
    if kept and (yield [[]]) is not None:
        return []
    count = 2
    while len(kept) >= 2:
        bounds = [len(kept) * i // count for i in range(count + 1)]
        parts = [kept[low:high] for low, high in itertools.pairwise(bounds)]
        rests = [kept[:low] + kept[high:] for low, high in itertools.pairwise(bounds)]
        tried = parts if count == 2 else [*parts, *rests]
        found = yield tried
        if found is not None:
            kept = tried[found]
            count = 2 if found < len(parts) else max(count - 1, 2)
        elif count >= len(kept):
            break
        else:
            count = min(len(kept), count * 2)
    return kept


def propose_single_removals[Atom](atoms: Sequence[Atom]) -> Parts[Atom]:
    """Remove single elements until none can go. This beats halving when most of a short list is needed."""
    kept = list(atoms)
    index = 0
    while index < len(kept):
        found = yield [kept[:i] + kept[i + 1 :] for i in range(index, len(kept))]
        if found is None:
            break
        del kept[index + found]
        index = 0
    return kept


def smallest[Atom](parts: Parts[Atom], fails: Callable[[Sequence[Atom]], bool]) -> list[Atom]:
    """Test the sublists that a proposer yields with a predicate, and return the smallest failing one."""
    answer: int | None = None
    while True:
        try:
            tried = parts.send(answer)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        answer = next((index for index, part in enumerate(tried) if fails(part)), None)


def ddmin[Atom](atoms: Sequence[Atom], fails: Callable[[Sequence[Atom]], bool]) -> list[Atom]:
    """Return a 1-minimal sublist for which `fails` holds, assuming that it holds for the whole list."""
    return smallest(propose_halves(atoms), fails)


def fewest[Atom](
    run: ShorterRun,
    parts: Parts[Atom],
    plan_of: Callable[[Sequence[Atom]], object],
    follow: Callable[[Any], Lenient] | None = None,
) -> Asking:
    """Replay the sublists that a proposer yields, and return the smallest failing run, or `run`."""
    answer: int | None = None
    while True:
        try:
            tried = parts.send(answer)
        except StopIteration:
            return run
        first = yield Plans(
            ((index, plan_of(part)) for index, part in enumerate(tried)), follow=follow
        )
        answer = None if first is None else first.key
        if first is not None and first.run.size < run.size:
            run = first.run
