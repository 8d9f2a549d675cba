"""Edit the steps of a finding, so that they meet its bug again in a program whose timing has changed.

Each function returns a list that `step_runner.py` runs like any other. A numbered *variation* begins later,
may have other gaps, and gives the recorded roles to other servers. Some hold a fault for much longer, which
shows a limit that an edit has merely raised.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from demi.core.clusters.triggers import AtEvent, AtStep, Trigger
from demi.core.events import External
from demi.faults import kinds
from demi.faults.arguments import arguments_of, is_assumed
from demi.faults.clusters.roles import Roles
from demi.faults.recognize import is_fault, is_repair, kind_of, needs_message
from demi.history.clusters.steps import (
    INSTANT_SECONDS,
    InjectionStep,
    OperationStep,
    RoleStep,
    Step,
    StepList,
    WaitStep,
    measure_gap,
)
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault

STEADY_FACTORS = 0.25, 2.0
LISTED_FACTORS = 1.0, 2.0
"""A gap is multiplied by a number in between. The minimizer has made those between listed operations as short
as they can be, so they only grow."""
OFFSET_SECONDS = 0.618
LONGEST_OFFSET_SECONDS = 2.0
"""Runs begin at multiples of the golden ratio, which spread evenly and share no period with any timer."""
FIRST_TRIGGER_SECONDS = 6.0
"""For so long, a fault that meets a calm cluster waits for its message."""
TIMED_INTERVAL = 4
LONG_HOLD_INTERVAL = 5
"""Beside steady clients, one variation in so many ignores the triggers. One in so many has a long hold."""
LONG_HOLD_SECONDS = 30.0, 10.0, 120.0, 20.0, 60.0, 15.0
"""What those holds add, in turn. The longest is that of the search's outages."""
TOGETHER_SECONDS = 0.001
"""Injections that were so close stay together."""
MARKED_SECONDS = 5.0
PATIENT_SECONDS = 120.0
"""A line can mark the moment of a fault that follows within so long, and is awaited for so long. Guesses."""
LEAST_SHARED_WRITES = 200
SHARED_SHARE = 0.9
"""A fill of so many writes costs about as much as the rest of a variation, so several share most of it. Each
makes the last writes by itself, and so meets the compaction with a timing of its own."""


def vary(steps: StepList, number: int, first_roles: Roles, start_number: int = 0) -> StepList:
    """Return a variation. Number 0 keeps the recorded times. `first_roles` are those at the start.

    The variations with the same `start_number`, unless that is 0, are alike up to late in a long fill.
    """
    varied = _vary_timing(steps, number, first_roles)
    if start_number and (fill := _find_long_fill(steps)):
        common = _vary_timing(steps, start_number, first_roles)
        varied = _join_in_fill(common, varied, fill.position, choose_offset(number))
    turn, rest = divmod(number, LONG_HOLD_INTERVAL)
    return with_long_hold(varied, turn - 1) if turn and not rest else varied


def _vary_timing(steps: StepList, number: int, first_roles: Roles) -> StepList:
    if steps.has_steady_clients:
        return _vary_beside_clients(steps, number)
    return _vary_operations(steps, number, first_roles)


def _find_long_fill(steps: StepList) -> InjectionStep | None:
    if steps.follows_steps:  # The elections of a chain need luck, so each variation has its own.
        return None
    fills = (step for step in steps.injections if step.writes >= LEAST_SHARED_WRITES)
    return max(fills, key=lambda fill: fill.writes, default=None)


def _join_in_fill(first: StepList, second: StepList, position: int, pause: float) -> StepList:
    """Join two variations of one list within the fill at `position`.

    The result has the steps of `first` and `SHARED_SHARE` of the fill's writes. After `pause` seconds, it
    goes on with the remaining writes and the later steps of `second`.
    """

    def find_fill(steps: StepList) -> tuple[int, InjectionStep]:
        (fill,) = (step for step in steps.injections if step.position == position)
        return steps.steps.index(fill), fill

    index, fill = find_fill(first)
    later_index, later_fill = find_fill(second)
    second = second.shifted(0, fill.seconds + pause - later_fill.seconds)
    arguments = arguments_of(fill.external)
    shared = int(SHARED_SHARE * fill.writes)
    # A compaction ends the rest as it has ended the whole, wherever an edit has put its threshold.
    left = arguments["writes"] - (0 if fill.is_stopped else shared)
    bulk = replace(fill.external, args={**arguments, "writes": shared}, drawn=None)
    rest = replace(bulk, args={**arguments, "writes": left}, cue=None)
    steps = (
        *first.steps[:index],
        replace(fill, external=bulk, writes=shared, lasted=0.0),
        replace(fill, external=rest, writes=fill.writes - shared, seconds=fill.seconds + pause),
        *second.steps[later_index + 1 :],
    )
    return replace(first, steps=steps, end=second.end, shared_steps=index + 1)


def _vary_beside_clients(steps: StepList, number: int) -> StepList:
    if not number:
        return with_roles(steps, 0, awaits_recovery=False)
    steps = _with_scaled_gaps(steps, Draws(number), STEADY_FACTORS)
    # A trigger may mislead after an edit, and programs that work from their start may be done after a delay.
    if number % TIMED_INTERVAL == 0:
        return with_roles(_without_triggers(steps), 0, awaits_recovery=False)
    # A line or a message may come only once, and a later beginning would miss it.
    if not begins_with_event(steps):
        steps = steps.shifted(0, choose_offset(number))
    return with_guessed_triggers(with_roles(steps, number, awaits_recovery=True))


def _vary_operations(steps: StepList, number: int, roles: Roles) -> StepList:
    """Every other variation keeps the gaps and the followers' parts, which are known to fail."""
    is_scaled = number > 0 and number % 2 == 0
    if is_scaled:
        steps = _with_scaled_gaps(steps, Draws(number), LISTED_FACTORS)
        steps = _with_early_message_faults(steps)
    if steps.overtaking is not None:
        steps = replace(steps, overtaking=steps.overtaking + number)
    start = steps.start
    choice = number // 2 if is_scaled else 0
    start = RoleStep(start.seconds, start.position, "", start.leader, roles, choice)
    return replace(steps.shifted(0, choose_offset(number)), start=start)


def choose_offset(number: int) -> float:
    return number * OFFSET_SECONDS % LONGEST_OFFSET_SECONDS


def begins_with_event(steps: StepList) -> bool:
    """Return whether the first step is a recorded wait for a log line or a message."""
    first = next((step for step in steps.steps if not isinstance(step, RoleStep)), None)
    if not (isinstance(first, WaitStep) and first.trigger is not None):
        return False
    return first.event is not None and first.trigger.step > 0


# ---- other timing


def _with_gaps(steps: StepList, add: Callable[[Step, float], float]) -> StepList:
    """Lengthen the gap before each step by what `add` returns for the step and that gap."""
    shift = 0.0
    moved: list[Step] = []
    for earlier, step in pairwise([steps.start, *steps.steps, steps.end]):
        shift += add(step, measure_gap(earlier, step))
        moved.append(replace(step, seconds=step.seconds + shift))
    return replace(steps, steps=tuple(moved[:-1]), end=moved[-1])


def _with_scaled_gaps(steps: StepList, draws: Draws, factors: tuple[float, float]) -> StepList:
    least, most = factors

    def add(step: Step, gap: float) -> float:
        if isinstance(step, WaitStep):  # The servers decide when its event comes.
            gap = step.trigger.pause if step.trigger else 0.0
        if step is steps.end or gap < TOGETHER_SECONDS:
            return 0.0
        return gap * float(least * (most / least) ** draws.unit() - 1)

    return _with_gaps(steps, add)


def _with_early_message_faults(steps: StepList) -> StepList:
    """Let the fault of a message wait for it from the operation on, since it may now be sent sooner."""
    early = [
        step
        for earlier, step in pairwise(steps.steps)
        if isinstance(earlier, OperationStep) and awaits_message(step)
    ]
    return _with_gaps(steps, lambda step, gap: -gap if step in early else 0.0)


def awaits_message(step: Step) -> bool:
    """Return whether a step is a fault that waits by itself until a message is in flight."""
    return isinstance(step, InjectionStep) and needs_message(step.external)


def _without_triggers(steps: StepList) -> StepList:
    """Let the faults come by time. A kind of step has no usual time, and so is still awaited."""

    def is_kept(step: Step) -> bool:
        if not isinstance(step, WaitStep):
            return True
        return step.trigger is not None and isinstance(step.trigger.after, AtStep)

    return replace(steps, steps=tuple(filter(is_kept, steps.steps)))


def with_roles(steps: StepList, choice: int, *, awaits_recovery: bool) -> StepList:
    """Assign the roles anew before each fault that has met a calm cluster."""
    edited: list[Step] = []
    has_injected = False
    for step in steps.steps:
        if isinstance(step, InjectionStep) and step.roles is not None:
            wait = edited[-1] if edited else None
            has_trigger = isinstance(wait, WaitStep) and wait.trigger is not None
            place = len(edited) - has_trigger
            # The fault may have to follow a certain message of its exchange.
            seconds = step.seconds - INSTANT_SECONDS
            if has_trigger and isinstance(wait, WaitStep):
                seconds = wait.began
            # The recorded event may come before the cluster has recovered.
            recovers = awaits_recovery and has_injected and not has_trigger
            roles = RoleStep(seconds, step.position, "", step.leader, step.roles, choice, recovers)
            edited.insert(place, roles)
        has_injected |= isinstance(step, InjectionStep)
        edited.append(step)
    return replace(steps, steps=tuple(edited))


def with_guessed_triggers(steps: StepList) -> StepList:
    """Let each injection that has no wait before it await the event that has probably set it off."""
    edited: list[Step] = []
    for earlier, step in pairwise([steps.start, *steps.steps]):
        trigger = step.guessed_trigger if isinstance(step, InjectionStep) else None
        gap = measure_gap(earlier, step)
        if trigger is not None and not isinstance(earlier, WaitStep) and gap >= TOGETHER_SECONDS:
            assert isinstance(step, InjectionStep)
            was_calm = step.roles is not None
            # Three times the gap allows for slower timers, as with a recorded trigger.
            patience = FIRST_TRIGGER_SECONDS if was_calm else 3 * gap + 1
            edited += _await_event(step, trigger, patience, gap)
        else:
            edited.append(step)
    return replace(steps, steps=tuple(edited))


def _await_event(
    step: InjectionStep, event: AtEvent, patience: float, gap: float
) -> tuple[WaitStep, InjectionStep]:
    """Return the wait for an event, which begins at once, and the injection that follows it."""
    seconds = step.seconds - min(event.delay.seconds, gap)
    wait = WaitStep(seconds, step.position, step.group, "", event, patience, Trigger(event, 0))
    return wait, replace(step, follows=None, count=0)


def with_long_hold(steps: StepList, turn: int) -> StepList:
    """Put off one repair. The repairs and the lengths take turns."""
    repairs = (step for step in reversed(steps.injections) if is_repair(step.external))
    firsts = sorted({step.group: step for step in repairs}.values(), key=lambda step: step.position)
    if not firsts:
        return steps
    repair = firsts[turn % len(firsts)]
    seconds = LONG_HOLD_SECONDS[turn % len(LONG_HOLD_SECONDS)]
    return _with_gaps(steps, lambda step, gap: seconds if step is repair else 0.0)


def with_brief_faults(steps: StepList) -> StepList:
    """Return the steps in which each repair, and the end, follows the step before it at once."""

    def add(step: Step, gap: float) -> float:
        is_hastened = isinstance(step, InjectionStep) and is_repair(step.external)
        return -gap if is_hastened or step is steps.end else 0.0

    if steps.has_steady_clients:  # No operation needs the event for which a repair has waited.
        pairs = pairwise([*steps.steps, steps.end])
        kept = (step for step, later in pairs if not _is_wait_for_repair(step, later))
        steps = replace(steps, steps=tuple(kept))
    return _with_gaps(steps, add)


def _is_wait_for_repair(step: Step, later: Step) -> bool:
    is_wait = isinstance(step, WaitStep)
    return is_wait and isinstance(later, InjectionStep) and is_repair(later.external)


# ---- a patient last fault


def find_marked_fault(steps: StepList) -> InjectionStep | None:
    """Return the last fault, if a log line tells what the servers were doing when it came."""
    faults = [step for step in steps.injections if is_fault(step.external)]
    for fault in faults:
        is_last = faults[-1].seconds - fault.seconds < TOGETHER_SECONDS
        if is_last and fault.last_line and fault.last_line.delay.seconds <= MARKED_SECONDS:
            return fault
    return None


def with_patient_fault(steps: StepList) -> StepList:
    """Let the marked fault wait for its line, however late that now comes."""
    fault = find_marked_fault(steps)
    if fault is None or fault.last_line is None:
        return steps
    # The repairs that came together with the fault wait for the line, too.
    trigger = fault.external.cue
    together = (step for step in steps.injections if trigger and step.external.cue == trigger)
    first = next(together, fault)
    place = next(index for index, step in enumerate(steps.steps) if step is first)
    earlier = [*steps.steps[:place]]
    roles: list[Step] = []
    while earlier and isinstance(earlier[-1], WaitStep | RoleStep):
        if isinstance(step := earlier.pop(), RoleStep):
            roles.append(step)
    gap = measure_gap(earlier[-1] if earlier else steps.start, first)
    wait, first = _await_event(first, fault.last_line, PATIENT_SECONDS, gap)
    if trigger is not None:  # It names the server whose line has come.
        wait = replace(wait, trigger=trigger._replace(pause=0.0, earlier=()))
    return replace(steps, steps=(*earlier, wait, *roles, first, *steps.steps[place + 1 :]))


# ---- other kinds of faults


def with_plain_crashes(steps: StepList) -> StepList:
    """Put a crash in the place of each power loss that the user has not chosen."""

    def change(step: InjectionStep) -> InjectionStep:
        if not is_assumed(loss := step.external):
            return step
        crash = kinds.CRASH.at(*loss.nodes, group=loss.group)
        return replace(step, external=replace(crash, cue=loss.cue))

    return steps.changing(InjectionStep, change)


def with_other_faults(
    steps: StepList, declared: Mapping[str, Sequence[LongFault]]
) -> Iterator[tuple[str, StepList]]:
    """Yield the list with each other declared fault in the place of its first fault, and of its last.

    A fix often covers only the fault with which its bug was found. Each list comes with that fault's name.
    """
    yield from _with_other_stops(steps, declared)
    repaired = [step.external.group for step in steps.injections if is_repair(step.external)]
    for group in filter(None, dict.fromkeys(repaired[:1] + repaired[-1:])):
        own = [step for step in steps.injections if step.external.group == group]
        faults = [step.external for step in own if is_fault(step.external)]
        hits = Counter(node for fault in faults for node in fault.nodes)
        victim = max(hits, key=lambda node: (hits[node], node == own[0].leader), default="")
        for other in declared.get(victim, ()):
            if [*map(kind_of, other.begin)] != [*map(kind_of, faults)]:
                yield other.kind, _substitute(steps, own, other)


def _with_other_stops(
    steps: StepList, declared: Mapping[str, Sequence[LongFault]]
) -> Iterator[tuple[str, StepList]]:
    """Yield the list with each other way to stop a server, such as a power loss, in the place of all crashes.

    The run keeps its course, so this also reaches a crash in the middle of a long list.
    """
    crashes = [step for step in steps.injections if kind_of(step.external) is kinds.CRASH]
    stops = defaultdict[str, dict[str, External]](dict)
    for server in dict.fromkeys(step.external.nodes[0] for step in crashes):
        for other in declared.get(server, ()):
            stop, *further = other.begin
            if other.stops_node and not further and kind_of(stop) is not kinds.CRASH:
                stops[other.kind][server] = stop
    for name, by_server in stops.items():
        edited = (
            next(_put_in_place(step, [by_server.get(step.external.nodes[0], step.external)]))
            if isinstance(step, InjectionStep) and step in crashes
            else step
            for step in steps.steps
        )
        yield name, replace(steps, steps=tuple(edited))


def _substitute(steps: StepList, own: Sequence[InjectionStep], other: LongFault) -> StepList:
    """Put another fault in the place of a group, and hold it until timeouts have expired."""
    first = own[0]
    last = own[-1]
    _, longest = LONG_SECONDS
    # The next move of a chain has to come before the cluster has settled.
    added = 0.0 if steps.follows_steps else max(0.0, longest - (last.seconds - first.seconds))
    edited: list[Step] = []
    for step in steps.steps:
        if step is first or step is last:
            assert isinstance(step, InjectionStep)
            events = other.begin if step is first else other.repair
            edited += _put_in_place(step, events)
        elif not any(step is replaced for replaced in own):
            edited.append(step)
    return replace(steps, steps=tuple(edited)).shifted(last.position, added)


def _put_in_place(step: InjectionStep, events: Sequence[External]) -> Iterator[Step]:
    """Only the first of some events has to wait for what the step has followed."""
    for event in events:
        external = replace(event, group=step.external.group, cue=step.external.cue)
        yield replace(step, external=external, backlog=None)
        step = InjectionStep(step.seconds, step.position, step.group, step.leader, external)
