"""Define pipelines that minimize only the choices of a run and let deliveries follow a default order.

Inputs, for systems that are checked at quiescence. If the plain schedule (deliver everything, oldest
first, before the next input) still shows the bug, only the inputs need minimizing. Otherwise inputs are
removed while the recorded delivery order is kept, and messages left in flight are delivered at the end.
Then the system is made smaller and its inputs simpler. This follows STS (SIGCOMM 2014).

Deviations, for systems that need most of their events. A cluster that boots, elects and sends
heartbeats breaks if one message is left out, but almost all messages arrive in the default order
(`strategies/deviate.py`). The events that deviate from that order are removed, then inputs, by ddmin;
the rest keep their times. If many deviate, inputs and faults have a turn before them, too.
Then interruptions are removed and waits shortened. A cluster's run shrinks as a list (`clusters/`).
Finally each chosen event is removed alone for the certificate, and the footer's `chosen` key lists them.
This follows delay-bounded scheduling (Emmi, Qadeer and Rakamaric, POPL 2011).

Inputs or deviations, for systems that are checked at quiescence but never stop sending: the first
pipeline if the plain schedule shows the bug, and otherwise the second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import Any

from demi.core.branching import shared_start_of
from demi.core.events import FIRST_EXTERNAL, NEXT_TURN, REST, Event, Kind, Wait, parse_id
from demi.core.target import EPISODES
from demi.core.world import Step, World
from demi.faults.recognize import is_interrupt, passes_time
from demi.minimizer.certificate import RemovalResult, positions_without, summarize_removal
from demi.minimizer.clusters.best_run import (
    is_listed,
    is_scripted,
    is_too_long_to_test,
    make_candidate_settings,
)
from demi.minimizer.clusters.candidate import (
    CandidateRun,
    injections_of,
    repeat_to_end,
    repeat_without,
)
from demi.minimizer.clusters.groups import groups_of
from demi.minimizer.clusters.list_pass import minimize_steps, retry_operations
from demi.minimizer.engine import (
    Asking,
    Pass,
    Plans,
    Questioning,
    fewest,
    propose_halves,
    propose_single_removals,
    smaller_than,
)
from demi.minimizer.model import Candidate, End, ShorterRun, States
from demi.minimizer.passes.clusters import ask_sooner, leave_out
from demi.minimizer.passes.inputs import Positions, atoms, external_ddmin, simplify
from demi.minimizer.passes.internals import remove_chunks
from demi.minimizer.pipelines.default import Pipeline, Whys, certified
from demi.minimizer.problem import Problem
from demi.scheduler.candidate import RequestedEvent
from demi.scheduler.clusters.instructions import Instruction
from demi.scheduler.execute import Scripted, execute
from demi.scheduler.lenient import Lenient
from demi.scheduler.strategies.deviate import Chosen, Deviations, Scheduled
from demi.scheduler.strategies.published import FifoOrder

Group = tuple[Chosen, ...]
"""Chosen events that are removed together."""

CERTIFIED_MAX = 200  # events that are left out one by one; nobody reads more
INPUTS_ONLY = ("system", "simpler", "again")  # stages
DRAIN_MAX = 20_000  # deliveries in a row without an input: a storm


class Settled(Lenient):
    """A lenient replay that runs the system to quiescence at the end.

    If the plan consists only of inputs, it also does so before each input.
    """

    name = "settled"
    alone = True

    def __init__(
        self, plan: Sequence[RequestedEvent], mask: Callable[[str, Any], Any] | None = None
    ) -> None:
        super().__init__(plan, mask)
        self._plain = all(want.external is not None for want in plan)

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._fifo = FifoOrder()
        self._fifo.begin(world, seed, boot)
        self._drained = 0
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the plan's next event, or else the oldest pending one. In a plan of only inputs, pending
        events go first.
        """
        oldest = self._oldest(enabled, last)
        if self._plain and oldest is not None:
            return oldest
        chosen = super().choose(enabled, last)
        if chosen is not None:
            self._drained = 0
            return chosen
        return oldest

    def _oldest(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the internal event that has been pending longest, or None at quiescence."""
        inside = [event for event in enabled if event[0] < FIRST_EXTERNAL]
        self._drained += 1
        if not inside or self._drained > DRAIN_MAX:
            return None
        return self._fifo.choose(inside, last)


def plain_inputs(problem: Problem, run: ShorterRun) -> Asking:
    """Minimize the inputs under the plain schedule, which runs pending events oldest first after each
    input. Return `run` unchanged if that schedule does not show the violation.
    """
    groups = atoms(run)

    def plan_of(kept: Sequence[Positions]) -> Candidate:
        wanted = {at for group in kept for at in group}
        return tuple([want for at, want in enumerate(run.plan) if at in wanted])

    if problem.known.plain:  # again, in a smaller system
        return (yield from fewest(run, propose_single_removals(groups), plan_of))
    first = yield Plans([(None, plan_of(groups))])
    if first is None:
        return run
    found = yield from fewest(first.run, propose_halves(groups), plan_of)
    problem.known.fails_under_plain = True
    # Waiting for quiescence after each input may cost more events than the removed inputs had.
    problem.known.plain = not problem.has_grown
    return found


def settled(problem: Problem, plan: Candidate) -> Lenient:
    """Return the strategy that replays a candidate to quiescence, except while certifying.

    If the plain schedule shows the bug, smaller systems and simpler inputs are tried under it too.
    """
    mask = problem.subject.target.mask
    if problem.stage == "certify":
        return Lenient(plan, mask)
    if problem.known.plain and problem.stage in INPUTS_ONLY:
        plan = tuple([want for want in plan if want.external is not None])
    return Settled(plan, mask)


def _postponed(problem: Problem, run: ShorterRun) -> ShorterRun | Asking:
    """Postpone deliveries to the end of the run, so that those after the violation disappear.

    A plain schedule is left alone, because being predictable matters more than being short.
    """
    if problem.known.plain:
        return run
    return remove_chunks(problem, run)


def _in_the_recorded_order(problem: Problem, run: ShorterRun) -> ShorterRun | Asking:
    """Remove inputs with ddmin while keeping the recorded delivery order. This is skipped if the plain
    (oldest-first) schedule already shows the violation.
    """
    return run if problem.known.plain else external_ddmin(problem, run)


def certify_inputs(problem: Problem) -> Questioning[Whys]:
    """Certify the best run; for a long run under the plain schedule, test only its inputs."""
    if not problem.known.plain or len(problem.best.plan) <= CERTIFIED_MAX:
        return (yield from certified(problem))
    while True:
        inputs = [want for want in problem.best.plan if want.external is not None]
        plain = problem.ended(problem.attempt(Settled(inputs, problem.subject.target.mask)))
        if plain.trial.run is None or plain.trial.run.size > problem.best.size:
            return (yield from certified(problem))
        whys = yield from _without_inputs(problem, plain.trial.run, plain.states)
        if whys is not None:
            return whys


def _without_inputs(problem: Problem, run: ShorterRun, states: States) -> Questioning[Whys | None]:
    """Return a `RemovalResult` for each input, or None as soon as a smaller run also fails."""
    kept = {
        at: [i for i in positions_without(run, at) if run.plan[i].external is not None]
        for at, want in enumerate(run.plan)
        if want.external is not None and not passes_time(want.external)
    }
    problem.best = replace(run, chosen=tuple(kept))
    ends: dict[int, End] = {}
    plans = ((at, [run.plan[i] for i in rest]) for at, rest in kept.items())
    if (yield Plans(plans, follow=partial(Settled, mask=problem.subject.target.mask), ends=ends)):
        return None
    whys = {
        at: summarize_removal(end.trial, kept[at], False, states, end.states)
        for at, end in ends.items()
    }
    return [whys.get(at) for at in range(len(run.plan))]


INPUTS = Pipeline(
    "minimizes the inputs under a plain schedule, then under the recorded one; for systems "
    "that are checked at quiescence",
    once={"sooner": ask_sooner, "plain": plain_inputs, "system": leave_out, "simpler": simplify},
    rounds={"externals": external_ddmin, "internals": _postponed},
    repeated={
        "sooner": ask_sooner,
        "plain": plain_inputs,
        "externals": _in_the_recorded_order,
        "system": leave_out,
        "simpler": simplify,
    },
    plain=Settled,
    oracle=settled,
    certificate=certify_inputs,
)


FEW = 8  # groups; of so few, most are needed, and halves hardly ever fail
SOONER_MAX = (
    6  # events; a request that overlaps without an interruption has to connect a little sooner
)
PRECISION = 16  # a wait is shortened to a sixteenth of it

LONG_RUN_STEPS = 1000
LONG_RUN_SLACK = 1.25
"""The candidates of a longer run are limited by the length of the best run, not that of the original."""

SHORT = 40  # events; they fit on a screen


def _observed(problem: Problem, run: ShorterRun) -> Deviations:
    """Execute a run again, observing which of its events deviate from the default order."""
    finder = Deviations(problem.subject.world)
    choices = [want.choice for want in run.plan]
    problem.spend(1)
    execute(problem.subject, Scripted(choices), problem.seed, observer=finder)
    return finder


def read_deviations(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Find the run's inputs and the steps at which it departs from the default schedule, and store them
    as the `chosen` events that later passes try to remove.
    """
    finder = _observed(problem, run)
    found = finder.found()
    inputs = [event.moment[0] for _, event in found if event.external is not None]
    problem.known.seconds_to_fail = finder.events[-1].moment[0] - inputs[-1] if inputs else 0.0
    chosen = tuple(at for at, _ in found)
    moments = tuple(one for _, one in found)
    problem.better(replace(run, chosen=chosen, moments=moments))
    return problem.best


def remove_deviations(problem: Problem, run: ShorterRun) -> Asking:
    """Remove deviations from the default order with ddmin, keeping all inputs."""
    out_of_turn = _stretches(run)
    inputs = [one for one in run.moments if one.external is not None]
    if not out_of_turn:
        return run

    def plan_of(kept: Sequence[Group]) -> list[Chosen]:
        return _in_order([*inputs, *(one for stretch in kept for one in stretch)])

    return (yield from fewest(run, propose_halves(out_of_turn), plan_of, _scheduled(problem)))


def _stretches(run: ShorterRun) -> list[Group]:
    """Return the deviations of a run. A long row of early timers is one: it is a single late message."""
    found: list[Group] = []
    for is_timer, row in groupby(run.moments, _is_timer):
        events = tuple(one for one in row if one.external is None)
        found += [events] if is_timer and len(events) > FEW else [(one,) for one in events]
    return found


def _is_timer(one: Chosen) -> bool:
    return one.external is None and parse_id(one.name).kind == Kind.TIMER


def remove_faults_first(problem: Problem, run: ShorterRun) -> ShorterRun | Asking:
    """Remove inputs and faults before the preemptions, if there are many of these. Most preemptions then
    go with the work in which they happened, without a replay for each.
    """
    preemptions = sum(one.external is None or _interrupts(one) for one in run.moments)
    groups = [group for group in _outside(run) if not _interrupts(group[0])]
    if preemptions <= FEW // 2 or len(run.plan) > LONG_RUN_STEPS:
        return run
    others = [one for one in run.moments if one.external is None or _interrupts(one)]

    def plan_of(kept: Sequence[Group]) -> list[Chosen]:
        return _in_order([*others, *(one for group in kept for one in group)])

    return fewest(run, propose_halves(groups), plan_of, _scheduled(problem))


def remove_inputs(problem: Problem, run: ShorterRun) -> Asking:
    """Remove inputs and faults, each together with its atomic group."""
    follow = _scheduled(problem)

    def plan_of(kept: Sequence[Group]) -> list[Chosen]:
        return _in_order([*others, *(one for group in kept for one in group)])

    def fewer(start: int) -> Iterator[tuple[tuple[int, list[Group]], list[Chosen]]]:
        """Yield the plans without one group, from `start` on, also with the later groups moved earlier.

        Earlier groups are retried only in that second form, since they may have served only as a delay.
        """
        for at in (*range(start, len(groups)), *range(start)):
            rest = groups[:at] + groups[at + 1 :]
            closed = _closed_up(groups, at)
            variants = [rest] if at >= start else []
            if closed != rest:
                variants.append(closed)
            for left in variants:
                yield (at, left), plan_of(left)

    others = [one for one in run.moments if one.external is None]
    groups = _outside(run)
    uninterrupted = [group for group in groups if not _interrupts(group[0])]
    # A run often has many interruptions and needs none, which halves would find out one by one.
    if len(groups) > max(FEW, len(uninterrupted) + 1):
        plans = [(None, plan_of(uninterrupted))]
        if found := (yield Plans(plans, fits=smaller_than(run), follow=follow)):
            run = found.run
            groups = _outside(found.run)
    if len(groups) > FEW:
        run = yield from fewest(run, propose_halves(groups), plan_of, follow)
        groups = _outside(run)
    at = 0
    while True:
        first = yield Plans(fewer(at), follow=follow)
        if first is None:
            return problem.best
        at, groups = first.key


def _outside(run: ShorterRun) -> list[Group]:
    """Return the atomic groups of externals among a run's chosen events."""
    return [group for group in groups_of(run.moments) if group[0].external is not None]


def _closed_up(groups: Sequence[Group], at: int) -> list[Group]:
    """Return the groups without group `at`, with the later ones moved earlier to close the gap."""
    time, count = groups[at][0].moment
    behind = [one.moment for group in groups[at + 1 :] for one in group]
    next_time, next_count = min(behind, default=(time, count))

    def sooner(one: Chosen) -> Chosen:
        """Move a chosen event earlier by the gap that the removed group leaves."""
        if next_time > time:
            return replace(one, moment=(one.moment[0] - (next_time - time), one.moment[1]))
        if one.moment[0] > time:
            return one
        return replace(one, moment=(time, max(count, one.moment[1] - (next_count - count))))

    later = [tuple(sooner(one) for one in group) for group in groups[at + 1 :]]
    return [*groups[:at], *later]


def remove_interruptions(problem: Problem, run: ShorterRun) -> Asking:
    """Remove interruptions that only keep a node waiting until an input arrives."""
    while any(map(_interrupts, problem.best.moments[:-1])):
        best = problem.best
        plans = _uninterrupted(best, _observed(problem, best).events)
        if not (yield Plans(plans, fits=smaller_than(best), follow=_scheduled(problem))):
            break
    return problem.best


def _interrupts(one: Chosen) -> bool:
    """Return whether a chosen event is an interruption that is not part of a fault's group."""
    return one.external is not None and is_interrupt(one.external) and not one.external.group


def _uninterrupted(
    run: ShorterRun, events: Sequence[Chosen]
) -> Iterator[tuple[None, list[Chosen]]]:
    """Yield plans without one interruption, in which the input that overtook the node comes earlier."""
    chosen = {at: events[at] for at in run.chosen or ()}
    names = [(name.node, name.label) for name in (parse_id(one.name) for one in events)]
    for at, one in chosen.items():
        if not _interrupts(one):
            continue
        turn = parse_id(one.name).node, NEXT_TURN
        end = next((i for i in range(at, len(events)) if names[i] == turn), len(events))
        for last in [i for i in chosen if at < i < end and chosen[i].external is not None][-1:]:
            for before in events[:last][::-1][:SOONER_MAX]:
                sooner = chosen | {last: replace(chosen[last], moment=before.moment)}
                yield None, _in_order([other for i, other in sooner.items() if i != at])


def halve_waits(problem: Problem, run: ShorterRun) -> Asking:
    """Halve all waits between the inputs of a long run together, which makes every later replay cheaper."""
    first = _count_fixed(problem)
    while len(problem.best.plan) > LONG_RUN_STEPS or problem.has_grown:
        best = problem.best
        events = problem.best.moments
        for at in range(first + 1, len(events)):
            if (wait := events[at].moment[0] - events[at - 1].moment[0]) > 0:
                events = tuple(_earlier(events, at, wait / 2))
        if events != best.moments:
            yield Plans([(None, events)], follow=_scheduled(problem))
        if LONG_RUN_SLACK * len(problem.best.plan) > len(best.plan):
            break
    return problem.best


def _count_fixed(problem: Problem) -> int:
    """Return how many of the first chosen events must keep their times."""
    # An event that moves into a shared warm-up would cost a cold start for every try.
    start = shared_start_of(problem.subject.world)
    first = start.inputs + 1 if start is not None and not start.seeds else 0
    profile = problem.subject.target.profile(problem.subject.config)
    waits = [item for item in profile.prefix if isinstance(item, Wait) and item.condition]
    if waits and profile.strategy == EPISODES:
        first = max(first, 1)  # A fault that hits a cluster before it has formed is another story.
    return first


def shorten_waits(problem: Problem, run: ShorterRun) -> Asking:
    """Move each chosen event and its successors as early as the run still fails; skip short runs."""
    if len(run.plan) <= SHORT and not problem.has_grown:
        return run
    for at in range(_count_fixed(problem), len(problem.best.moments)):
        events = problem.best.moments
        if at >= len(events):  # one was absent
            break
        if any(events[at] in row[1:] for row in _stretches(problem.best)):
            continue  # It follows from the timer before it.
        before = events[at - 1].moment[0] if at else 0.0
        low = 0.0
        high = events[at].moment[0] - before
        step = high / PRECISION
        if len(problem.best.plan) > LONG_RUN_STEPS:
            # Each try takes seconds, so a gain must be worth it in relation to the whole run.
            step = max(step, (events[-1].moment[0] + problem.known.seconds_to_fail) / PRECISION)
        trying = low
        while high - low > step > 0:
            less = events[at].moment[0] - before - trying
            sooner = [(None, _earlier(events, at, less))]
            if (yield Plans(sooner, fits=smaller_than(problem.best), follow=_scheduled(problem))):
                high = trying
            else:
                low = trying
            trying = (low + high) / 2
    return problem.best


def _earlier(events: Sequence[Chosen], at: int, seconds: float) -> list[Chosen]:
    return [
        replace(one, moment=(max(0.0, one.moment[0] - seconds), 0)) if here >= at else one
        for here, one in enumerate(events)
    ]


def certify_chosen(problem: Problem) -> Questioning[Whys]:
    """Return a `RemovalResult` for each chosen event of the best run, and None for the other events."""
    if is_listed(problem.best):
        return problem.known.certificate
    if is_scripted(problem) and is_too_long_to_test(problem.best):
        return ()
    size = problem.best.size
    whys: Whys | int = 0
    while isinstance(whys, int):
        whys = yield from _attempt(problem, whys)
    if problem.best.size < size:
        retry_operations(problem)
    return problem.known.certificate if is_listed(problem.best) else whys


def _attempt(problem: Problem, first: int) -> Questioning[Whys | int]:
    """Return the certificate of the best run, or else the number of a group without which it still fails.

    The groups before `first` come last, since they were needed a moment ago.
    """
    best = problem.best
    events = problem.best.moments
    follow = _scheduled(problem)
    injections = injections_of(events)
    direct = (
        partial(CandidateRun, settings=make_candidate_settings(problem))
        if is_scripted(problem)
        else None
    )
    whole = problem.ended(
        problem.attempt(direct(repeat_to_end(injections)) if direct else follow(events))
    )
    positions = best.chosen or ()
    if whole.trial.run is None or len(positions) != len(events):
        return ()
    groups = groups_of([one for one in events if not (one.external and one.external.label == REST)])
    numbered = [*enumerate(groups)]
    in_turn = [*numbered[first:], *numbered[:first]]
    ends: dict[int, End] = {}
    summary = whole.trial.run.course
    # A cluster never stops, but a script ends once it has recovered.
    if direct and summary.injections:
        removals = problem.known.removals = []

        def direct_and_keep(script: Sequence[Instruction]) -> CandidateRun:
            removals.append(strategy := direct(script))
            return strategy

        scripts = (
            (number, repeat_without(injections, injections_of(group), summary))
            for number, group in in_turn
        )
        plans = Plans(scripts, follow=direct_and_keep)
    else:
        rests = ((number, [one for one in events if one not in group]) for number, group in in_turn)
        plans = Plans(rests, follow=follow)
    size = problem.best.size
    if found := (yield plans._replace(fits=lambda plan, run: problem.best.size < size, ends=ends)):
        return int(found.key)
    whys: list[RemovalResult | None] = [None] * len(best.plan)
    for number, group in numbered:
        kept = [at for at, one in zip(positions, events, strict=True) if one not in group]
        why = summarize_removal(ends[number].trial, kept, False, whole.states, ends[number].states)
        for at in set(positions) - set(kept):
            whys[at] = why
    return tuple(whys)


# ---- candidates


def _in_order(events: Sequence[Chosen]) -> list[Chosen]:
    return sorted(events, key=lambda one: one.moment)


def _scheduled(problem: Problem) -> Callable[[Sequence[Chosen]], Scheduled]:
    """Return a function that builds the strategy for replaying a list of chosen events."""
    steps = len(problem.first.plan)
    if steps > LONG_RUN_STEPS:
        steps = int(LONG_RUN_SLACK * len(problem.best.plan)) + LONG_RUN_STEPS // 2
    return lambda events: Scheduled(events, steps)


def _unless_scripted(work: Pass) -> Pass:
    """Wrap a pass so that it leaves out the runs that `minimize_steps` has dealt with."""
    return lambda problem, run: run if is_scripted(problem) else work(problem, run)


DEVIATIONS = Pipeline(
    "minimizes the inputs and the deviations from the default order; for clusters of processes",
    once={
        "deviations": read_deviations,
        "list": minimize_steps,
        "faults": _unless_scripted(remove_faults_first),
        "turns": remove_deviations,
        "halve": _unless_scripted(halve_waits),
        "inputs": _unless_scripted(remove_inputs),
        "interruptions": _unless_scripted(remove_interruptions),
        "waits": _unless_scripted(shorten_waits),
        "operations": minimize_steps,
    },
    certificate=certify_chosen,
)


def _if_plain(work: Pass, shown: bool) -> Pass:
    """Wrap a pass so that it runs only if the plain (oldest-first) schedule shows the bug or, if `shown`
    is False, only if it does not.
    """
    return lambda problem, run: (
        work(problem, run) if problem.known.fails_under_plain is shown else run
    )


def _certify_either(problem: Problem) -> Questioning[Whys]:
    """Certify the inputs if the plain schedule shows the bug, and otherwise the chosen events."""
    return certify_inputs(problem) if problem.known.fails_under_plain else certify_chosen(problem)


EITHER = Pipeline(
    "minimizes the inputs under a plain schedule if possible, else the deviations; for nodes "
    "that never stop sending",
    once={
        "sooner": ask_sooner,
        "plain": plain_inputs,
        "recorded": _if_plain(external_ddmin, False),
        **{
            name: _if_plain(work, False)
            for name, work in DEVIATIONS.once.items()
            if name not in ("faults", "operations")
        },
        "system": _if_plain(leave_out, True),
        "simpler": _if_plain(simplify, True),
    },
    rounds={"externals": _if_plain(external_ddmin, True)},
    repeated=INPUTS.repeated,
    plain=Settled,
    oracle=settled,
    certificate=_certify_either,
)
