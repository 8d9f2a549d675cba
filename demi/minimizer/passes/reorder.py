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
    """Reorder a run's events to minimize the switches between nodes, keeping the same events."""
    if len(run.plan) > EVENTS_MAX:
        return run
    return (yield from in_rounds(problem, run, _round, ROUNDS_MAX))


def _round(problem: Problem, run: ShorterRun) -> Asking:
    """Try once to move each event next to the previous or the following event of its node."""
    names = problem.subject.world.names

    def fits(plan: Candidate, found: ShorterRun) -> bool:
        """Return whether the replay executed exactly the requested nodes and labels, in order."""
        if len(found.plan) != len(plan) or homes_of(names, found.plan) != homes_of(names, plan):
            return False
        return all(a.label == b.label for a, b in zip(found.plan, plan, strict=True))

    position = 0
    while position < len(run.plan):
        first = yield Plans(_plans_with_moved_event(problem, run, position), fits=fits)
        if first is None:
            return run
        position = first.key + 1
        run = first.run
    return run


def _plans_with_moved_event(
    problem: Problem, run: ShorterRun, start: int
) -> Iterator[tuple[int, Candidate]]:
    """Yield plans with fewer node switches, each moving one event next to another of its node."""
    names = problem.subject.world.names
    homes = homes_of(names, run.plan)
    plan = run.plan
    before = _count_node_switches(homes)
    for position in range(start, len(plan)):
        back = next((i + 1 for i in reversed(range(position)) if homes[i] == homes[position]), None)
        on = next(
            (i - 1 for i in range(position + 1, len(homes)) if homes[i] == homes[position]), None
        )
        for to in (back, on):
            if to is None or to == position or _breaks_causality(run, position, to):
                continue
            moved = list(plan)
            moved.insert(to, moved.pop(position))
            fewer = _count_node_switches(homes_of(names, tuple(moved))) < before
            if fewer and _external_ids(tuple(moved)) == _external_ids(plan):
                yield position, tuple(moved)


def _breaks_causality(run: ShorterRun, position: int, to: int) -> bool:
    """Return whether moving an event to `to` would put it before its cause or after one of its effects."""
    if to < position:
        return run.causes[position] >= to
    return position in run.causes[position + 1 : to + 1]


def _external_ids(plan: Candidate) -> list[str]:
    return [want.external.id for want in plan if want.external is not None]


def _count_node_switches(homes: list[str]) -> int:
    """Count how often consecutive events happen at different nodes."""
    return sum(1 for a, b in itertools.pairwise(homes) if a != b)


def in_rounds(
    problem: Problem,
    run: ShorterRun,
    apply_pass: Callable[[Problem, ShorterRun], Asking],
    rounds_max: int,
) -> Asking:
    """Repeat a pass until a round changes nothing. An equally small result becomes the best one."""
    for _ in range(rounds_max):
        before = run
        run = yield from apply_pass(problem, run)
        if run is before:
            break
    if run.size == problem.best.size:
        problem.best = run
    return run
