"""Passes ask, the engine answers: which of these plans fails first?

A pass is a generator: it yields `Plans`, each list in the order in which it would try them, and is told the
first that fails, or None.  It knows nothing of caches, ways of matching or processes.  Replays on other
processes begin before their turn comes and are used in their turn, so that the number of processes changes
nothing but the time (as `find_first_value` of Shrink Ray, MacIver).

*Ways of matching*: a wildcard asks for a message type on its link instead of one content (DEMi's TFB, NSDI
2016), since after one election less every later term differs although nothing that matters did.  Which
matching lets a shortened run go on (by content, by what the same event sent, by type) depends on the system
and on how much has been cut already, so it is measured: a way pays by the events it removed per replay,
older trials fade, and ties keep the listed order.

A pass that searches, tries other systems or comes from another package may also be a function that returns
the run that it ended with; it can ask `Problem.test`, whose answers are kept for both.
Not here: which plans are tried (`passes/`), what a replay is (`problem.py`), the processes (`replayers.py`).
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from demi.minimizer.model import Candidate, End, ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.candidate import Match
from demi.scheduler.lenient import Lenient

if TYPE_CHECKING:
    from demi.minimizer.replayers import Replayers

Atom = TypeVar("Atom")
Result = TypeVar("Result")


class Plans(NamedTuple):
    """What a pass would try next, best first.

    plans: each with a key by which the pass knows it; made when their turn comes.  ways: so many ways of
    matching are tried for each, those that pay best, until one gives a smaller run; 0: as the plan says.
    fits: of a run that fails, whether it is what the pass asked for.  follow: makes the strategy of a plan
    that is none of the pipeline's.  ends: gets how each replay ended, by its key.
    """

    plans: Iterable[tuple[Any, Any]]
    ways: int = 0
    fits: Callable[[Any, ShorterRun], bool] | None = None
    follow: Callable[[Any], Lenient] | None = None
    ends: dict[Any, End] | None = None


class FailedPlan(NamedTuple):
    """The first plan that fails.  key: its own."""

    key: Any
    run: ShorterRun


Questioning = Generator[Plans, FailedPlan | None, Result]
Asking = Questioning[ShorterRun]
"""A pass at work; it returns the run that it ended with."""
Pass = Callable[[Problem, ShorterRun], ShorterRun | Asking]
Way = Callable[[Candidate], Candidate]
FADING = 0.9  # of the weight of the past per trial: about the last ten count


def matching(plan: Candidate, match: Match) -> Candidate:
    """Every delivery is matched in that way."""
    return tuple(
        want if want.external is not None or want.match is match else replace(want, match=match)
        for want in plan
    )


def newest(plan: Candidate) -> Candidate:
    """Every delivery matches the newest message of its type on its link."""
    return matching(plan, Match.NEWEST)


def by_cause(plan: Candidate) -> Candidate:
    """Every delivery matches what the same event sent; if that did not happen, as `newest`."""
    return matching(plan, Match.CAUSE)


def behind(plan: Candidate) -> Candidate:
    """As `by_cause`; a message that nobody asks for arrives where it blocks one that is asked for."""
    return matching(plan, Match.BEHIND)


def exact(plan: Candidate) -> Candidate:
    """Deliveries match their own content."""
    return plan


WAYS: tuple[Way, ...] = (by_cause, exact, newest)


def smaller_than(run: ShorterRun) -> Callable[[Any, ShorterRun], bool]:
    """What fits where a replay may take more events than its plan has."""
    return lambda plan, found: found.size < run.size


@dataclass(slots=True)
class Yield:
    """Events removed per trial, fading; the prior is one trial that removed one event."""

    events: float = 1.0
    trials: float = 1.0

    def note(self, events: int) -> None:
        self.events = self.events * FADING + events
        self.trials = self.trials * FADING + 1

    @property
    def rate(self) -> float:
        return self.events / self.trials


class Question(NamedTuple):
    """One replay.  way: its number in `WAYS`, -1 for a plan that says itself how it is matched."""

    key: Any
    way: int
    plan: Any


class Engine:
    """Carries out the passes of one minimization.  workers: processes for replays that take long."""

    def __init__(self, problem: Problem, workers: int = 1) -> None:
        self.problem = problem
        self._yields = [Yield() for _ in WAYS]
        self._replayers: Replayers | None = None
        if workers > 1:
            from demi.minimizer import replayers  # few want its processes

            problem.elsewhere = self._replayers = replayers.Replayers(problem, workers)

    def close(self) -> None:
        """End its processes."""
        if self._replayers is not None:
            self._replayers.close()

    def run(self, work: Pass, run: ShorterRun) -> ShorterRun:
        """One pass, to its end.  Raises BudgetSpent."""
        return self.result(work(self.problem, run))

    def result(self, asking: Result | Questioning[Result]) -> Result:
        """What it returns when all its questions are answered.  Raises BudgetSpent."""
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
        """The first plan that fails, and fits."""
        problem, questions = self.problem, self._questions(plans)
        if self._replayers is not None:
            questions, coming = itertools.tee(questions)
            follow = plans.follow or problem.unanswered
            self._replayers.expect(filter(None, (follow(one.plan) for one in coming)))
        size = problem.best.size
        for key, way, plan in questions:
            run = self._failing(plans, key, plan)
            if way >= 0:
                gone = 0 if run is None else size[1] - len(run.plan)
                self._yields[way].note(max(0, gone))
                if run is not None and run.size >= size:
                    continue
            if run is not None and (plans.fits is None or plans.fits(plan, run)):
                return FailedPlan(key, run)
        return None

    def _failing(self, plans: Plans, key: Any, plan: Any) -> ShorterRun | None:
        problem = self.problem
        trial = None if plans.follow is None else problem.attempt(plans.follow(plan))
        if plans.ends is None:
            return problem.test(plan) if trial is None else trial.run
        end = plans.ends[key] = problem.ending(plan) if trial is None else problem.ended(trial)
        return end.trial.run

    def _questions(self, plans: Plans) -> Iterator[Question]:
        """All replays, as they come if none fails."""
        yields = [replace(one) for one in self._yields]
        for key, plan in plans.plans:
            if not plans.ways:
                yield Question(key, -1, plan)
                continue
            order = sorted(range(len(WAYS)), key=lambda way: -yields[way].rate)
            for way in order[: plans.ways]:
                yield Question(key, way, WAYS[way](plan))
                yields[way].note(0)


# ---- parts of a list

Parts = Generator[list[list[Atom]], int | None, list[Atom]]
"""Yields parts of a list and is told the first of them that fails; returns the smallest that did."""


def halves(atoms: Sequence[Atom]) -> Parts[Atom]:
    """ddmin (Zeller and Hildebrandt, TSE 2002): the result is 1-minimal.

    Big parts and big complements come before small ones, and each success restarts with what is left.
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


def singles(atoms: Sequence[Atom]) -> Parts[Atom]:
    """Without single ones until none can go: of few, most are needed, and halves hardly ever do."""
    kept, at = list(atoms), 0
    while at < len(kept):
        found = yield [kept[:i] + kept[i + 1 :] for i in range(at, len(kept))]
        if found is None:
            break
        del kept[at + found]
        at = 0
    return kept


def smallest(parts: Parts[Atom], fails: Callable[[Sequence[Atom]], bool]) -> list[Atom]:
    """What is left where a function says what fails."""
    answer: int | None = None
    while True:
        try:
            tried = parts.send(answer)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        answer = next((at for at, part in enumerate(tried) if fails(part)), None)


def ddmin(atoms: Sequence[Atom], fails: Callable[[Sequence[Atom]], bool]) -> list[Atom]:
    """The smallest list found for which `fails` holds; `fails(atoms)` is taken to hold."""
    return smallest(halves(atoms), fails)


def fewest(
    run: ShorterRun,
    parts: Parts[Atom],
    plan_of: Callable[[Sequence[Atom]], Any],
    follow: Callable[[Any], Lenient] | None = None,
) -> Asking:
    """The smallest failing run met where plans are made of the parts; `run` for none."""
    answer: int | None = None
    while True:
        try:
            tried = parts.send(answer)
        except StopIteration:
            return run
        first = yield Plans(((at, plan_of(part)) for at, part in enumerate(tried)), follow=follow)
        answer = None if first is None else first.key
        if first is not None and first.run.size < run.size:
            run = first.run
