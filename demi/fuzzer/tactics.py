"""Choose what each run of a search does beyond its strategy: preemptions, delays, stalls and pauses.

For threads and processes, the runs of a search rotate through a list of tactics, and each tactic
rotates through the places or kinds of steps of the target's `RunShape`. So consecutive seeds try each
of them once before any has a second turn. A run depends only on its seed and on that shape, which is
the same in every worker; therefore one seed gives one result for any number of workers. `loop_tactics.py`
does the same for asyncio services, and `message_tactics.py` for actors.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import TypeVar

from demi.core.events import External, Item, Kind, Program, Wait
from demi.core.world import CALLS, LOOP, World
from demi.fuzzer.aiming import (
    INTERRUPTION_STREAM,
    PAUSE_STREAM,
    WORKER_STREAM,
    deal_turn,
    draw_anchor,
    pick_in_turn,
    place_faults,
    take_turn,
)
from demi.fuzzer.loop_tactics import LoopTactician
from demi.fuzzer.message_tactics import with_aimed_faults
from demi.fuzzer.plan import FuzzPlan
from demi.interpose.network.model import parse_policy
from demi.scheduler.strategies.base import Draws, Strategy, make_strategy
from demi.scheduler.strategies.delays import (
    MAX_DELAY_SECONDS,
    Delayer,
    LoopStaller,
    PreemptionDelayer,
)
from demi.scheduler.strategies.interruptions import Pauser, WorkerSpreader
from demi.scheduler.strategies.meetings import MAX_AIMED_TURN
from demi.scheduler.strategies.mixed import has_atomic_steps
from demi.scheduler.strategies.preemption import (
    Aim,
    CountingPreempter,
    EagerPreempter,
    PlacePreempter,
    Shuffler,
    SystemCallPreempter,
)
from demi.scheduler.strategies.shape import PlaceStats, RunShape, StepKind
from demi.scheduler.strategies.wrappers import Anchor, InputNumbers, PrefixFirst

_Item = TypeVar("_Item")

LENGTH_MARGIN = 1.25
"""Deviations are drawn over so many times the length of an ordinary run, since they prolong it."""
DELAY_COUNTS = (1, 1, 4, 12)
"""How often a run lets timers overtake preempted threads, if it does so at all."""
SHUFFLE_FACTOR = 6
"""A run that shuffles threads preempts them at so many times more places than other runs."""
MAX_STALLED_TURN = 8


class Tactic(Enum):
    """The kind of disturbance that one run of threads or processes adds, such as a preemption or a delay."""

    NONE = auto()
    CONFLICT = auto()
    """Preempt threads at a place where they conflict."""
    RACE = auto()
    """Preempt a thread at a statement that races, and sometimes another one at its rival."""
    WINDOW = auto()
    """The same, at a statement that relies on a check just before it."""
    SHUFFLE = auto()
    """Preempt threads at many statements that race with each other."""
    PLACE = auto()
    """Preempt threads at any place."""
    COUNT = auto()
    """Preempt threads after a drawn count, which also reaches code that ordinary runs do not."""
    DELAY = auto()
    """Delay a message until no other is left."""
    TIMEOUT = auto()
    """Delay a message or a ready thread until a timer has fired."""
    STALL = auto()
    """Let a timer expire between two turns of an event loop."""


_THREAD_ROTATION = (
    *(Tactic.CONFLICT, Tactic.NONE, Tactic.WINDOW, Tactic.CONFLICT, Tactic.TIMEOUT, Tactic.SHUFFLE),
    *(Tactic.PLACE, Tactic.CONFLICT, Tactic.RACE, Tactic.NONE, Tactic.CONFLICT, Tactic.RACE),
    *(Tactic.COUNT, Tactic.TIMEOUT, Tactic.CONFLICT, Tactic.PLACE, Tactic.DELAY),
    *(Tactic.STALL,) * 6,  # only for programs that run an event loop, such as trio's
)
_PREEMPTING_ROTATION = (
    *(Tactic.WINDOW, Tactic.RACE, Tactic.SHUFFLE, Tactic.WINDOW, Tactic.RACE, Tactic.CONFLICT),
    *(Tactic.WINDOW, Tactic.RACE, Tactic.SHUFFLE, Tactic.PLACE, Tactic.WINDOW, Tactic.RACE),
    *(Tactic.SHUFFLE, Tactic.COUNT, Tactic.WINDOW, Tactic.RACE, Tactic.SHUFFLE),
    *(Tactic.STALL,) * 2,
)
_PROCESS_ROTATION = (
    *(Tactic.NONE, Tactic.CONFLICT, Tactic.TIMEOUT, Tactic.STALL, Tactic.DELAY, Tactic.PLACE),
    *(Tactic.NONE, Tactic.STALL, Tactic.CONFLICT, Tactic.TIMEOUT, Tactic.COUNT, Tactic.DELAY),
    Tactic.STALL,
)


def needs_shape(world: World) -> bool:
    """Return whether a search must first survey fault-free runs to place its preemptions, as it must for
    threads and processes.
    """
    return world.capabilities.turns not in ("", LOOP)


def strategy_for_run(
    world: World, plan: FuzzPlan, seed: int, program: Program, shape: RunShape
) -> Strategy:
    """Return the scheduling strategy for one run: the plan's strategy, wrapped to add the pauses,
    preemptions or delays that the seed selects.
    """
    profile, capabilities = plan.profile, world.capabilities
    if shape.runs:
        profile = replace(profile, steps=min(profile.steps, int(LENGTH_MARGIN * shape.length) + 4))
    strategy = make_strategy(plan.strategy, profile, plan.depth)
    prefix_length = _externals_before_last_wait(profile.prefix)
    if prefix_length and profile.choices:
        strategy = PrefixFirst(strategy, prefix_length)
    numbers, draws = InputNumbers(program.externals()), Draws(seed, PAUSE_STREAM)
    if capabilities.clocks and profile.pauses and draws.below(2):
        strategy = Pauser(strategy, 1 + draws.below(profile.pauses), draws, numbers)
    if has_atomic_steps(world):
        return with_aimed_faults(strategy, world, plan, seed, program, shape)
    if not capabilities.turns or not profile.interruptions:
        return strategy
    if capabilities.turns != LOOP:
        return _Tactician(world, plan, seed, shape, numbers).wrap(strategy)
    return LoopTactician(world, plan, seed, shape, numbers).wrap(strategy, program)


def _externals_before_last_wait(items: Sequence[Item]) -> int:
    """Return how many external events precede the last wait in a run's fixed opening items. Random inputs
    and faults must come after them.
    """
    waits = [index for index, item in enumerate(items) if isinstance(item, Wait)]
    return sum(isinstance(item, External) for item in items[: waits[-1]]) if waits else 0


class _Tactician:
    """Adds one kind of disturbance, such as preemptions or delays, to the strategy of a run of threads or
    processes.
    """

    def __init__(
        self, world: World, plan: FuzzPlan, seed: int, shape: RunShape, numbers: InputNumbers
    ) -> None:
        """Derive the code locations worth preempting from the survey `shape`, and the longest delay from
        the timer policy.
        """
        self._world, self._seed, self._shape, self._numbers = world, seed, shape, numbers
        self._max_places = plan.profile.interruptions
        self._draws = Draws(seed, INTERRUPTION_STREAM)
        self._in_processes = world.capabilities.turns == CALLS
        policy = parse_policy(world.capabilities.timers)
        self._overrides_policy = policy.word == "ordered" and plan.profile.race_timers
        self._max_delay = MAX_DELAY_SECONDS if self._overrides_policy else policy.horizon
        self._places = [place for place in shape.places.values() if place.matters]
        self._conflicts = [place for place in self._places if place.conflicts] or self._places
        self._races = [place for place in self._places if place.rivals and place.has_company]
        self._windows = [place for place in self._races if place.is_window] or self._races
        self._only_preempts, self._position = plan.only_preempts, seed - plan.skipped_seeds

    def wrap(self, strategy: Strategy) -> Strategy:
        """Wrap a strategy in this run's tactic; consecutive seeds rotate through the usable tactics."""
        if self._in_processes:
            kinds = self._kinds_for(Tactic.DELAY)
            strategy = place_faults(strategy, self._world, self._shape, kinds, self._seed)
        tactics: Sequence[Tactic] = _PROCESS_ROTATION if self._in_processes else _THREAD_ROTATION
        if self._only_preempts:
            tactics = _PREEMPTING_ROTATION
        usable = {tactic for tactic in Tactic if self._has_targets(tactic)}
        rotation = [tactic for tactic in tactics if tactic in usable]
        # Processes have a single strategy by default, so there is nothing to stay in step with.
        deal = take_turn if self._in_processes else deal_turn
        tactic, self._turn = deal(rotation, self._position)
        if tactic is Tactic.NONE:
            return strategy
        strategy = self._apply(tactic, strategy)
        if not self._in_processes:
            return strategy
        draws = Draws(self._seed, WORKER_STREAM)
        return WorkerSpreader(strategy, self._max_places, draws, self._numbers)

    def _has_targets(self, tactic: Tactic) -> bool:
        """Return whether the target has any code location or step to which this tactic applies."""
        if tactic in (Tactic.CONFLICT, Tactic.PLACE):
            return bool(self._conflicts if tactic is Tactic.CONFLICT else self._places)
        if tactic in (Tactic.RACE, Tactic.WINDOW, Tactic.SHUFFLE):
            return bool(self._races)
        return tactic in (Tactic.NONE, Tactic.COUNT) or bool(self._kinds_for(tactic))

    def _kinds_for(self, tactic: Tactic) -> list[StepKind]:
        """Return the kinds of steps that can be delayed, raced against a timer, or stalled."""
        kinds = self._shape.kinds.items()
        if tactic is Tactic.DELAY:
            return [kind for kind, _ in kinds if kind[0] == Kind.DELIVER]
        racing = [(kind, stats) for kind, stats in kinds if stats.races_timer and self._max_delay]
        if tactic is Tactic.TIMEOUT:
            return [kind for kind, stats in racing if stats.can_wait]
        if not self._in_processes and self._max_delay:  # The step itself may set the timeout.
            racing = [*kinds]
        return [kind for kind, stats in racing if stats.loop_turns and kind[0] <= Kind.TIMER]

    def _apply(self, tactic: Tactic, strategy: Strategy) -> Strategy:
        """Wrap a strategy in the one that carries out a tactic."""
        draws, numbers = self._draws, self._numbers
        if tactic is Tactic.COUNT:
            preempter = SystemCallPreempter if self._in_processes else CountingPreempter
            return preempter(strategy, 1 + draws.below(self._max_places), draws, numbers)
        if tactic in (Tactic.CONFLICT, Tactic.PLACE):
            return self._preempt(
                strategy, self._conflicts if tactic is Tactic.CONFLICT else self._places
            )
        if tactic in (Tactic.RACE, Tactic.WINDOW, Tactic.SHUFFLE):
            places = self._windows if tactic is Tactic.WINDOW else self._races
            return (
                self._shuffle(strategy)
                if tactic is Tactic.SHUFFLE
                else self._race(strategy, places)
            )
        if tactic is Tactic.STALL:
            most = MAX_STALLED_TURN if self._in_processes else MAX_AIMED_TURN
            kind, turn = self._next_of(
                [
                    (kind, 1 + turn)
                    for kind in self._kinds_for(tactic)
                    for turn in range(min(self._shape.kinds[kind].loop_turns, most))
                ]
            )
            return LoopStaller(strategy, self._anchor(kind), turn, self._max_delay, draws, numbers)
        anchor = self._anchor(self._next_of(self._kinds_for(tactic)))
        if tactic is Tactic.DELAY:
            return Delayer(strategy, anchor, 0.0, False, draws, numbers)
        return Delayer(strategy, anchor, self._max_delay, self._overrides_policy, draws, numbers)

    def _preempt(self, strategy: Strategy, places: Sequence[PlaceStats]) -> Strategy:
        """Wrap a strategy so that it preempts threads at some of these code locations.

        One location comes from a rotation over the runs; a random number of others is added.
        """
        draws, numbers = self._draws, self._numbers
        chosen = [self._next_of(places)]
        chosen += [draws.choice(places) for _ in range(draws.below(self._max_places))]
        strategy = PlacePreempter(strategy, [*map(self._aim_at, chosen)], draws, numbers)
        return self._let_timers_overtake(strategy, one_in=3)

    def _race(self, strategy: Strategy, places: Sequence[PlaceStats]) -> Strategy:
        """Wrap a strategy so that it preempts a thread at the racing place whose turn it is. Once each has
        had one, half of the runs also preempt a second thread, mostly at a rival of that place.
        """
        draws, place = self._draws, self._next_of(places)
        aims = [self._aim_at_visit(place)]
        if self._max_places > 1 and self._turn >= len(places) and draws.below(2):
            second = self._draw_rival(place) if draws.below(2) else draws.choice(self._races)
            aims.append(Aim(second, is_second=True))
        preempter = EagerPreempter if draws.below(3) else PlacePreempter
        return self._let_timers_overtake(preempter(strategy, aims, draws, self._numbers), one_in=2)

    def _aim_at_visit(self, place: PlaceStats) -> Aim:
        """Choose which visit of a place to preempt: all, the first, the last, or any of them."""
        draws, count = self._draws, place.visits_per_run
        which = draws.choice(("every", "every", "first", "last", "any"))
        visit = {"last": count, "any": 1 + draws.below(count)}.get(which, 1)
        return Aim(place, visit=visit, repeats=which == "every")

    def _shuffle(self, strategy: Strategy) -> Strategy:
        """Wrap a strategy so that it preempts threads at a racing place and at several others."""
        draws, places = self._draws, [self._next_of(self._races)]
        for _ in range(1 + draws.below(SHUFFLE_FACTOR * self._max_places - 1)):
            is_related = draws.below(2)
            places.append(
                self._draw_rival(draws.choice(places)) if is_related else draws.choice(self._races)
            )
        aims = {place.name: Aim(place, repeats=bool(draws.below(2))) for place in places}
        strategy = Shuffler(strategy, [*aims.values()], draws, self._numbers)
        return self._let_timers_overtake(strategy, one_in=3)

    def _draw_rival(self, place: PlaceStats) -> PlaceStats:
        """Return one of the places with which a place races."""
        return self._shape.places[place.node, self._draws.choice(sorted(place.rivals))]

    def _let_timers_overtake(self, strategy: Strategy, one_in: int) -> Strategy:
        """In one of so many runs, keep a preempted thread waiting until a timer has fired."""
        has_timers = any(stats.races_timer for stats in self._shape.kinds.values())
        if self._overrides_policy and has_timers and not self._draws.below(one_in):
            times = self._draws.choice(DELAY_COUNTS) if self._races else 1
            return PreemptionDelayer(strategy, self._max_delay, times, self._draws, self._numbers)
        return strategy

    def _aim_at(self, place: PlaceStats) -> Aim:
        """Choose which thread to preempt at a code location: the first to reach it, all, or a later one."""
        draws = self._draws
        which = draws.choice(("first", "every", "every", "later", "later"))
        kind = draws.choice([*place.kinds])
        if which == "later":
            visit = 1 + draws.below(place.visits_per_step) * draws.below(2)
            return Aim(place, Anchor(kind, draws.below(self._shape.kinds[kind].count)), visit)
        # A process is slow while it has a breakpoint, so that is set as late as possible.
        return Aim(place, Anchor(kind) if self._in_processes else None, repeats=which == "every")

    def _anchor(self, kind: StepKind) -> Anchor:
        """Choose at random before which step of a kind to act."""
        return draw_anchor(self._shape, kind, self._draws.below)

    def _next_of(self, items: Sequence[_Item]) -> _Item:
        """Return this run's item in a rotation over the items."""
        return pick_in_turn(items, self._turn)
