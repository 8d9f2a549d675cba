"""Vary a fault plan, so that it meets its bug again in a program whose timing has changed.

Variation 0 keeps the recorded times. The others draw every delay anew, and most of them let each injection
wait for its trigger, since a rare bug depends on an event such as an election, whose time varies by seconds.
An injection with a cue waits for that. A kind of step has no usual time, and so is awaited in all of them.
Some hold a fault for much longer, which shows a limit that an edit has merely raised.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from demi.core.clusters.client_lines import GENERATED
from demi.core.clusters.cues import After, AtStep, Cue
from demi.faults import kinds
from demi.faults.arguments import is_assumed
from demi.faults.clusters.load import switch_load
from demi.faults.clusters.plan import Episode, FaultPlan, Injection
from demi.faults.recognize import is_fault, is_repair, kind_of
from demi.history.clusters.reproducer import InjectionStep, Reproducer
from demi.scheduler.clusters.orders import (
    AssignRoles,
    AwaitEvent,
    FollowSteps,
    Inject,
    Order,
    Proceed,
    Recover,
    TakeSteps,
    Until,
    await_cue,
)
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault

DELAY_FACTORS = 0.25, 2.0
FIRST_TRIGGER_SECONDS = 6.0
"""For so long, the first injection of an episode waits for its message."""
TIMED_INTERVAL = 4
STRETCH_INTERVAL = 5
"""One variation in so many ignores the triggers, and one in so many stretches a fault."""
LISTED_INTERVAL = 3
"""One in so many performs only the minimized operations. The steady clients of the others hit more often."""
STRETCH_SECONDS = 30.0, 10.0, 120.0, 20.0, 60.0, 15.0
"""What those add, in turn. The longest is that of the search's outages."""
ROUNDING_SECONDS = 2e-6
"""A trace rounds its times, and a wait must not miss its timer by that."""
TOGETHER_SECONDS = 0.001
"""Injections that were so close stay together."""
MARKED_SECONDS = 5.0
MARKER_PATIENCE_SECONDS = 120.0
"""A line can mark the moment of a fault that follows within so long, and is awaited for so long. Guesses."""


def find_marked_fault(plan: FaultPlan) -> Injection | None:
    """Return the last fault of a plan, if a log line tells what the servers were doing when it came."""
    faults = [one for one in plan.injections if is_fault(one.external)]
    for fault in faults:
        is_last = faults[-1].seconds - fault.seconds < TOGETHER_SECONDS
        if is_last and fault.last_line and fault.last_line.delay.seconds <= MARKED_SECONDS:
            return fault
    return None


def follow_marker(plan: FaultPlan, patience: float) -> list[Order]:
    """Return the recorded orders, but let the marked fault wait for its line, however late that now comes."""
    orders = vary(plan, 0, patience)
    fault = find_marked_fault(plan)
    if fault is None or fault.last_line is None:
        return orders
    injections = [at for at, order in enumerate(orders) if isinstance(order, Inject)]
    # The repairs that came together with the fault wait for the line, too.
    index = next(
        at for at, one in enumerate(plan.injections) if one is fault or fault.shares_cue(one)
    )
    gap = slice(injections[index - 1] + 1 if index else 0, injections[index])
    roles = [order for order in orders[gap] if isinstance(order, AssignRoles)]
    marker = AwaitEvent(fault.last_line, MARKER_PATIENCE_SECONDS, fault.seconds, fault.cue)
    orders[gap] = [marker, *roles]
    return orders


def vary(plan: FaultPlan, number: int, patience: float) -> list[Order]:
    """Return the orders of a variation up to its last injection. `patience` limits each recovery."""
    draws = Draws(number)
    orders = list[Order]()
    is_timed = number % TIMED_INTERVAL == 0
    stretch = _choose_stretch(plan, number)
    previous: Injection | None = None
    for episode in plan.episodes:
        for injection in episode.injections:
            if injection is episode.injections[0]:
                orders += _begin_episode(episode, previous, number, draws, patience)
            elif previous is not None:
                orders += _wait_between(previous, injection, _draw_factor(number, draws), is_timed)
            if injection.name in stretch:
                orders.append(Proceed(stretch[injection.name]))
            orders.append(Inject(injection.external, is_recorded=True, leader=injection.leader))
            previous = injection
    return orders


def _begin_episode(
    episode: Episode, previous: Injection | None, number: int, draws: Draws, patience: float
) -> list[Order]:
    """Return the orders up to the first injection of an episode."""
    first = episode.injections[0]
    is_timed = number % TIMED_INTERVAL == 0
    factor = 1.0 if previous is None else _draw_factor(number, draws)
    if cue := _find_cue(first, is_timed):
        began = first.seconds - cue.after.delay.seconds - cue.waited - ROUNDING_SECONDS
        pause = Until(After(began)) if previous is None else Proceed(cue.pause * factor)
        # A line or a message may come only once, and a delay would miss it.
        attempt = number if isinstance(cue.after, AtStep) else 0
        return [pause, AssignRoles(episode, attempt), await_cue(cue, first.seconds, factor)]
    orders: list[Order] = []
    if previous is None:
        orders.append(Until(After(first.seconds - ROUNDING_SECONDS)))
    else:
        gap = (first.seconds - previous.seconds) * factor
        # The recorded episode may have begun before the cluster had recovered.
        orders.append(Proceed(gap - ROUNDING_SECONDS) if is_timed else Recover(gap, patience))
    # Programs that work from their start may be done after any delay.
    orders += TakeSteps(first.moment.events), AssignRoles(episode, 0 if is_timed else number)
    if first.trigger is not None and not is_timed:
        orders.append(AwaitEvent(first.trigger, FIRST_TRIGGER_SECONDS, first.seconds))
    return orders


def _find_cue(injection: Injection, is_timed: bool) -> Cue | None:
    cue = injection.cue
    return cue if cue and (not is_timed or isinstance(cue.after, AtStep)) else None


def is_listed_variation(reproducer: Reproducer, number: int) -> bool:
    """The steady clients would undo what the moves of a chain set up, such as logs of different lengths."""
    is_stretched = number > 0 and number % STRETCH_INTERVAL == 0
    return (reproducer.follows_steps or number % LISTED_INTERVAL == 0) and not is_stretched


def vary_steps(reproducer: Reproducer, number: int) -> list[Order]:
    """Return the orders that follow a reproducer a little later, and then let the steady clients return."""
    start = Until(After(reproducer.start.seconds - ROUNDING_SECONDS))
    varied = replace(reproducer, has_confirmation=False)
    if number:
        varied = varied.shifted(0, _draw_factor(number, Draws(number)))
    if varied.overtaking is not None:
        varied = replace(varied, overtaking=varied.overtaking + number)
    return [start, FollowSteps(varied), Inject(switch_load(GENERATED))]


def _draw_factor(number: int, draws: Draws) -> float:
    least, most = DELAY_FACTORS
    return float(least * (most / least) ** draws.unit()) if number else 1.0


def _wait_between(
    previous: Injection, later: Injection, factor: float, is_timed: bool
) -> list[Order]:
    gap = later.seconds - previous.seconds
    trigger = later.trigger
    if later.shares_cue(previous):
        return []
    if cue := _find_cue(later, is_timed):
        return [Proceed(cue.pause * factor), await_cue(cue, later.seconds, factor)]
    if not gap:
        return [TakeSteps(later.moment.events - previous.moment.events - 1)]
    if trigger is None or is_timed or gap < TOGETHER_SECONDS:
        return [Proceed(gap * factor - ROUNDING_SECONDS), TakeSteps(later.moment.events)]
    delay = trigger.delay._replace(seconds=trigger.delay.seconds * factor)
    return [AwaitEvent(trigger._replace(delay=delay), 3 * gap + 1, later.seconds)]


def _choose_stretch(plan: FaultPlan, number: int) -> dict[str, float]:
    """Return the repair that a variation puts off, if any, with the seconds."""
    firsts: dict[str, str] = {}
    for injection in plan.injections:
        if is_repair(injection.external):
            firsts.setdefault(injection.external.group, injection.name)
    turn, rest = divmod(number, STRETCH_INTERVAL)
    if rest or not (turn and firsts):
        return {}
    repair = [*firsts.values()][(turn - 1) % len(firsts)]
    return {repair: STRETCH_SECONDS[(turn - 1) % len(STRETCH_SECONDS)]}


def with_brief_faults(plan: FaultPlan) -> FaultPlan:
    """Return the plan in which each repair follows the injection before it at once."""
    episodes = []
    for episode in plan.episodes:
        injections = [episode.injections[0]]
        for injection in episode.injections[1:]:
            seconds, events = injections[-1].moment
            external = replace(injection.external, cue=None)
            at_once = Injection(external, After(seconds, events + 1), injection.leader)
            injections.append(at_once if is_repair(injection.external) else injection)
        episodes.append(replace(episode, injections=tuple(injections)))
    return replace(plan, episodes=tuple(episodes))


def with_plain_crashes(plan: FaultPlan) -> FaultPlan:
    """Return the plan with a crash in the place of each power loss that the user has not chosen."""
    episodes = (
        replace(episode, injections=tuple(map(as_plain_crash, episode.injections)))
        for episode in plan.episodes
    )
    return replace(plan, episodes=tuple(episodes))


def as_plain_crash(injection: Injection) -> Injection:
    if not is_assumed(loss := injection.external):
        return injection
    crash = replace(kinds.CRASH.at(*loss.nodes, group=loss.group), cue=loss.cue)
    return replace(injection, external=crash)


def with_brief_steps(reproducer: Reproducer) -> Reproducer:
    """Return the steps in which each repair, and the return of the clients, follows at once."""
    end = reproducer.end
    for earlier, step in pairwise([*reproducer.steps, end]):
        if step is end or (isinstance(step, InjectionStep) and is_repair(step.external)):
            reproducer = reproducer.shifted(step.position, earlier.seconds - step.seconds)
    return reproducer


def with_other_faults(
    plan: FaultPlan, declared: Mapping[str, Sequence[LongFault]]
) -> Iterator[tuple[str, FaultPlan]]:
    """Yield the plan with each other declared fault in the place of its first fault, and of its last.

    A fix often covers only the fault with which its bug was found. Each plan comes with that fault's name.
    """
    repaired = [one.external.group for one in plan.injections if is_repair(one.external)]
    for group in filter(None, dict.fromkeys(repaired[:1] + repaired[-1:])):
        own = [one for one in plan.injections if one.external.group == group]
        faults = [one.external for one in own if is_fault(one.external)]
        hits = Counter(node for fault in faults for node in fault.nodes)
        victim = max(hits, key=lambda node: (hits[node], node == own[0].leader), default="")
        for other in declared.get(victim, ()):
            if [*map(kind_of, other.begin)] != [*map(kind_of, faults)]:
                episodes = (_substitute(episode, own, other) for episode in plan.episodes)
                yield other.kind, replace(plan, episodes=tuple(episodes))


def _substitute(episode: Episode, own: Sequence[Injection], other: LongFault) -> Episode:
    """Return an episode with another fault in the place of a group, held until timeouts have expired."""
    first = own[0]
    last = own[-1]
    if first not in episode.injections:
        return episode
    _, longest = LONG_SECONDS
    added = max(0.0, longest - (last.seconds - first.seconds))
    injections: list[Injection] = []
    for injection in episode.injections:
        moment = injection.moment
        if moment >= last.moment:
            moment = After(moment.seconds + added, moment.events)
        if injection in own:
            events = {first.name: other.begin, last.name: other.repair}.get(injection.name, ())
            group = first.external.group
            cue = injection.cue
            grouped = (replace(event, group=group, cue=cue) for event in events)
            injections += (Injection(event, moment, injection.leader) for event in grouped)
        else:
            injections.append(replace(injection, moment=moment))
    return replace(episode, injections=tuple(injections))
