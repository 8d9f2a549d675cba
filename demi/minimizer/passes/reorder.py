"""Reorder the events of a minimized run into an equivalent order that reads better."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator

from demi.minimizer.engine import Asking, Plans
from demi.minimizer.model import Candidate, ShorterRun, homes_of
from demi.minimizer.problem import Problem

EVENTS_MAX = 120

ROUNDS_MAX = 6


def reorder(problem: Problem, run: ShorterRun) -> Asking:
    """The run with fewest context switches found; never with another set of events."""
    if len(run.plan) > EVENTS_MAX:
        return run
    return (yield from in_rounds(problem, run, _round, ROUNDS_MAX))


def _round(problem: Problem, run: ShorterRun) -> Asking:
    """Every event once: pulled back to behind the last event of its node, and pushed forward."""
    names = problem.subject.world.names

    def fits(plan: Candidate, found: ShorterRun) -> bool:
        """Did it happen as it was asked for?  The mask might have matched other messages."""
        if len(found.plan) != len(plan) or homes_of(names, found.plan) != homes_of(names, plan):
            return False
        return all(a.label == b.label for a, b in zip(found.plan, plan, strict=True))

    at = 0
    while at < len(run.plan):
        first = yield Plans(_moved(problem, run, at), fits=fits)
        if first is None:
            return run
        at, run = first.key + 1, first.run
    return run


def _moved(problem: Problem, run: ShorterRun, start: int) -> Iterator[tuple[int, Candidate]]:
    """The plans with one event from there on beside another of its node: the nearest before and behind."""
    names = problem.subject.world.names
    homes, plan = homes_of(names, run.plan), run.plan
    before = _switches(homes)
    for at in range(start, len(plan)):
        back = next((i + 1 for i in reversed(range(at)) if homes[i] == homes[at]), None)
        on = next((i - 1 for i in range(at + 1, len(homes)) if homes[i] == homes[at]), None)
        for to in (back, on):
            if to is None or to == at or _against_causes(run, at, to):
                continue
            moved = list(plan)
            moved.insert(to, moved.pop(at))
            fewer = _switches(homes_of(names, tuple(moved))) < before
            if fewer and _outside(tuple(moved)) == _outside(plan):
                yield at, tuple(moved)


def _against_causes(run: ShorterRun, at: int, to: int) -> bool:
    """Would the event come before the one that sent or armed it, or behind one that it did?"""
    if to < at:
        return run.causes[at] >= to
    return at in run.causes[at + 1 : to + 1]


def _outside(plan: Candidate) -> list[str]:
    return [want.external.id for want in plan if want.external is not None]


def _switches(homes: list[str]) -> int:
    """How often the next event is at another node."""
    return sum(1 for a, b in itertools.pairwise(homes) if a != b)


def in_rounds(
    problem: Problem, run: ShorterRun, one: Callable[[Problem, ShorterRun], Asking], rounds_max: int
) -> Asking:
    """The run after rounds of `one`, until a round moves nothing; the best is it, if as small."""
    for _ in range(rounds_max):
        before = run
        run = yield from one(problem, run)
        if run is before:
            break
    if run.size == problem.best.size:
        problem.best = run
    return run
