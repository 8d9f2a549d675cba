"""Read the best run of a cluster as the list of steps from which all its candidates are made."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise, takewhile
from typing import NamedTuple

from demi.core.clusters.checks import count_confirmation_seconds
from demi.core.clusters.client_lines import OK, is_read_only
from demi.core.clusters.triggers import After
from demi.core.events import REST
from demi.core.invariant import FAILOVER
from demi.core.target import EPISODES
from demi.faults.clusters.points import list_relay_points
from demi.faults.clusters.run_recorder import Injection
from demi.history.clusters.reader import listed_steps_of, read_faults, read_steady_run
from demi.history.clusters.steps import ROUNDING_SECONDS, InjectionStep, Step, StepList
from demi.minimizer.clusters.best_run import profile_of
from demi.minimizer.clusters.candidate import (
    GAP_SECONDS,
    CandidateRun,
    CandidateSettings,
    injections_of,
    repeat_to_end,
)
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import (
    Branch,
    Inject,
    Instruction,
    Proceed,
    Recover,
    Until,
    exactly,
)
from demi.scheduler.execute import record
from demi.trace.clusters.calls import read_history
from demi.trace.model import Trace

IN_THE_START = "it begins before the cluster is ready"
FIXED_INPUTS = "the target prescribes inputs after its start"
RARE_RACE = "a list of them did not fail, so it seems to need an exact timing"


class Source(NamedTuple):
    """A failing run as a list of steps.

    Attributes:
        began: The moment at which the list starts.
        injections: The inputs and faults of the run by their steps, which count from 1 as those of a list do.
        postfix: The orders for the inputs that the target prescribes after the faults.
    """

    trace: Trace
    steps: StepList
    began: After
    injections: dict[int, Injection]
    postfix: Sequence[Instruction] = ()

    def split(self, steps: StepList) -> tuple[list[Instruction], StepList]:
        """Return the orders that repeat the run exactly as far as a list allows, and the rest of that list.

        A list with operations departs from the run at its start, and any other only at its first edit.
        """
        pairs = zip(
            (steps.start, *steps.steps), (self.steps.start, *self.steps.steps), strict=False
        )
        same = [step for step, _ in takewhile(lambda pair: pair[0] == pair[1], pairs)]
        injected = [step for step in same if isinstance(step, InjectionStep)]
        if not (steps.has_steady_clients and injected):
            earlier = (one for one in self.injections.values() if one.moment < self.began)
            return [*exactly(earlier), Until(self.began), Branch()], steps
        last = injected[-1]
        earlier = (one for position, one in self.injections.items() if position <= last.position)
        start = Step(last.seconds + last.lasted, last.position, "", "")
        rest = replace(steps, start=start, steps=steps.steps[same.index(last) :])
        return [*exactly(earlier), Branch()], rest


def record_run(problem: Problem, run: ShorterRun) -> Trace:
    is_original = run.plan is problem.first.plan and len(run.plan) == len(problem.original)
    if is_original and any(entry.time for entry in problem.original):
        return problem.original
    choices = [want.choice for want in run.plan]
    return record(problem.subject, choices, problem.seed, strategy=EPISODES, locate=False)


def _place_injections(run: ShorterRun) -> dict[int, Injection]:
    chosen = zip(run.chosen or (), run.moments, strict=True)
    positions = (index + 1 for index, choice in chosen if choice.external)
    return dict(zip(positions, injections_of(run.moments), strict=True))


def read_with_operations(problem: Problem, settings: CandidateSettings) -> Source | str:
    """Return the best run as a list that takes the place of its steady clients, or else the obstacle."""
    trace = record_run(problem, problem.best)
    injections = _place_injections(problem.best)
    fixed = [at for at, one in injections.items() if one.name in settings.cluster.fixed]
    steps_before_own = min(injections.keys() - fixed, default=len(trace)) - 1
    orders = repeat_to_end(injections.values())
    steady = CandidateRun(orders, replace(settings, steps=steps_before_own + 1))
    problem.experiment(steady)
    if steps := listed_steps_of(trace):
        start = steps.start.position - 1
    else:
        started = steady.starting_steps
        if started > steps_before_own:  # The start lasts long if some servers refuse all writes.
            writes = (call for call in read_history(trace) if not is_read_only(call.name))
            started = min((call.step for call in writes if call.status == OK), default=started)
        if started > steps_before_own:
            return IN_THE_START
        if max(fixed, default=0) > steps_before_own:
            return FIXED_INPUTS
        shared = trace.header.shared_start
        ready = max(started, min(steps_before_own, shared.steps) if shared else 0, *fixed)
        steps = read_steady_run(trace, ready, _count_confirmation_seconds(problem))
        steps = _as_standstill(problem, steps)
        start = steps.start.position
    if start >= len(steady.log):
        return RARE_RACE
    return Source(trace, _without_idle_points(trace, steps), steady.log[start].moment, injections)


def read_only_faults(problem: Problem, settings: CandidateSettings) -> Source | None:
    """Return the best run as a list of its inputs and faults, or None if the target prescribes them all."""
    injections = _place_injections(problem.best)
    fixed = {at: one for at, one in injections.items() if one.name in settings.cluster.fixed}
    own = (at for at, one in injections.items() if at not in fixed and one.external.label != REST)
    if (first := min(own, default=None)) is None:
        return None
    trace = record_run(problem, problem.best)
    late = {at: one for at, one in fixed.items() if at > first}
    postfix: list[Instruction] = []
    stop = len(trace)
    if late:
        stop = min(late) - 1
        postfix = [Recover(GAP_SECONDS), *_with_recorded_gaps([*late.values()])]
    waited = None if late else _count_confirmation_seconds(problem)
    steps = _without_idle_points(trace, read_faults(trace, first - 1, stop, waited))
    return Source(trace, steps, injections[first].moment, injections, postfix)


def _with_recorded_gaps(injections: Sequence[Injection]) -> Iterator[Instruction]:
    """Repeat injections from now on, however long the list before them has taken."""
    for earlier, injection in pairwise([injections[0], *injections]):
        yield Proceed(injection.seconds - earlier.seconds - ROUNDING_SECONDS)
        yield Inject(injection.external, is_recorded=True)


def _without_idle_points(trace: Trace, steps: StepList) -> StepList:
    """A fault point that no server has reached has changed nothing."""
    return steps.without(
        [name for name, pair in list_relay_points(trace.entries).items() if not pair]
    )


def _count_confirmation_seconds(problem: Problem) -> float | None:
    return count_confirmation_seconds(problem.subject.invariants, problem.best.violation)


def _as_standstill(problem: Problem, steps: StepList) -> StepList:
    """If only reads were seen to stand still, let no write follow the list, since that might end it."""
    violation = problem.best.violation
    clients = profile_of(problem).steady_clients
    wrong = violation.detail.evidence.wrong if violation.detail.evidence else None
    is_assumed = violation.invariant == FAILOVER and clients and clients.failover_seconds is None
    if is_assumed and wrong and is_read_only(wrong.name):
        return replace(steps, keeps_reading=True, has_confirmation=False)
    return steps
