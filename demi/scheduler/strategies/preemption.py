"""Preempt threads, and let the others run before they resume.

`PlacePreempter` aims at places that ordinary runs have shown, so that a loop gets no more attention
than a single statement (after RaceFuzzer, Sen, PLDI 2008). The two preempters that count statements
or system calls reach what those runs never did, such as recovery code.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Protocol, cast, runtime_checkable

from demi.core.events import INTERRUPT, Event, Kind
from demi.core.world import AT_PLACE, TURNS, VISIT, Step, World
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.shape import PlaceStats, StepKind, kind_of
from demi.scheduler.strategies.wrappers import RUNS_CODE, Anchor, InputNumbers, Inserter

MAX_PREEMPTIONS = 32
"""The most threads that one run preempts at its places."""
EARLY_RESUME_PROBABILITY = 0.03
"""How likely a preempted thread competes at a step although something else can happen."""
IMPATIENT_RESUME_PROBABILITY = 0.6
"""The same in the runs of `EagerPreempter` that resume threads soon."""
MAX_MISSES = 12
"""How many counts a run may draw again, because the step was over before the count was reached."""


@runtime_checkable
class CountsStatements(Protocol):
    """A world that can estimate how many preemption points the step of an event passes."""

    def turns(self, event: Event, draw: Callable[[int], int]) -> int:
        """Estimate how many preemption points the step of an event will pass."""


class _HasRequests(Protocol):
    """A world that can tell whether an event overlaps with a request that is in progress."""

    def overlaps(self, event: Event) -> bool:
        """Return whether an event delivers a request to a server, which another request could overtake."""


class Preempter(Inserter):
    """A base for strategies that preempt threads and resume them only when nothing else can happen."""

    _early_resume_probability = EARLY_RESUME_PROBABILITY

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw the order in which preempted threads will resume."""
        self._preempted: list[Event] = []
        self._resume_order = self._draws.choice(("oldest", "newest", "any"))
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Update the list of preempted threads with the last step, and then choose as usual."""
        if last is not None:
            if last.event in self._preempted:
                self._preempted.remove(last.event)
            self._preempted += last.preempted
        return super().choose(enabled, last)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Return the enabled events without the preempted threads, unless nothing else can run."""
        waiting = [event for event in self._preempted if event in enabled]
        if not waiting or self._draws.unit() < self._early_resume_probability:
            return enabled
        others = [event for event in enabled if event not in waiting]
        if any(event[0] in RUNS_CODE for event in others):
            return others
        if self._resume_order == "any":
            return enabled
        return sorted([*others, waiting[0 if self._resume_order == "oldest" else -1]])


@dataclass(slots=True)
class Aim:
    """A preemption that a run will attempt: where, from which moment, and on which visit of that location."""

    place: PlaceStats
    anchor: Anchor | None = None
    """When it is set; None for the first step of its node."""
    visit: int = 1
    repeats: bool = False
    """It is set again after each preemption, so every thread that comes is stopped."""
    is_second: bool = False
    """It is set only once another thread has been preempted."""


class PlacePreempter(Preempter):
    """A strategy that preempts threads at chosen code locations."""

    def __init__(
        self, inner: Strategy, aims: Sequence[Aim], draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, MAX_PREEMPTIONS, draws, numbers)
        self._unset = [aim for aim in aims if not aim.is_second]
        self._second = [aim for aim in aims if aim.is_second]
        self._repeating: list[Aim] = []

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Set the repeating breakpoints again after a preemption, and then choose as usual."""
        if last is not None and last.preempted:
            self._unset += self._second
            self._second = []
            self._set_again()
        return super().choose(enabled, last)

    def _set_again(self) -> None:
        """Plan all repeating breakpoints again."""
        self._unset += [Aim(aim.place, repeats=True) for aim in self._repeating]
        self._repeating.clear()

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """Before the chosen event, insert the inputs that set the breakpoints that are due at its node."""
        if event[0] not in RUNS_CODE:
            return event
        due = [
            aim
            for aim in self._unset
            if aim.place.node == event[1]
            and (aim.anchor is None or aim.anchor.is_reached(self._world, event))
        ]
        inputs = []
        for aim in due[: self._budget]:
            visit = {VISIT: aim.visit} if aim.visit > 1 else {}
            inserted = self._offer(event[1], INTERRUPT, {AT_PLACE: aim.place.name, **visit})
            if inserted is not None:
                inputs.append(inserted)
                self._unset.remove(aim)
                if aim.repeats:
                    self._repeating.append(aim)
        first, *self._planned = *inputs, event
        self._planned.reverse()
        return first


class EagerPreempter(PlacePreempter):
    """A `PlacePreempter` that hurries a thread to the first place, so that its rivals are still to come.

    In some runs the thread tends to resume soon, so that it meets a rival which waits halfway, as for a
    new connection.
    """

    def __init__(
        self, inner: Strategy, aims: Sequence[Aim], draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, aims, draws, numbers)
        self._favoured: Collection[StepKind] = aims[0].place.kinds
        if not draws.below(3):
            self._early_resume_probability = IMPATIENT_RESUME_PROBABILITY

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Until the first preemption, return only the events that can lead to the place, if there are any."""
        if self._preempted or not self._favoured:
            self._favoured = ()
            return super()._restrict(enabled)
        leading = [event for event in enabled if kind_of(self._world, event) in self._favoured]
        return leading or enabled


@runtime_checkable
class HasBreakpoints(Protocol):
    """A world that can tell which breakpoints have not been hit yet."""

    def has_breakpoint(self, node: int, place: str) -> bool:
        """Return whether a breakpoint is set at a place of a node."""


class Shuffler(PlacePreempter):
    """A strategy that preempts threads at many places, and lets them compete again at once.

    It finds races that need several threads to take turns in an order that no single preemption gives.
    """

    def __init__(
        self, inner: Strategy, aims: Sequence[Aim], draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, aims, draws, numbers)
        self._budget += len(aims)

    def _set_again(self) -> None:
        """Plan the repeating breakpoints that have been hit."""
        is_set = cast(HasBreakpoints, self._world).has_breakpoint
        hit = [aim for aim in self._repeating if not is_set(aim.place.node, aim.place.name)]
        self._repeating = [aim for aim in self._repeating if aim not in hit]
        self._unset += hit

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Return the enabled events, mostly without the thread that was preempted last."""
        others = [event for event in enabled if event not in self._preempted[-1:]]
        can_switch = any(event[0] in RUNS_CODE for event in others)
        return others if can_switch and self._draws.below(4) else enabled


class CountingPreempter(Preempter):
    """A strategy that preempts some steps after a random number of preemption points.

    A step that ends before that number uses none of the budget. Only steps of `nodes` are preempted.
    """

    def __init__(
        self,
        inner: Strategy,
        budget: int,
        draws: Draws,
        numbers: InputNumbers,
        nodes: Collection[int],
    ) -> None:
        super().__init__(inner, budget, draws, numbers)
        self._nodes = nodes

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw the probability with which each step is preempted."""
        self._probability = 0.5 ** (1 + self._draws.below(6))
        self._misses_left = MAX_MISSES
        self._aimed_at: Event | None = None
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next event. If the last step ended before reaching its planned preemption, first
        give that preemption back to the budget.
        """
        if last and last.event == self._aimed_at and not last.stopped and self._misses_left:
            self._misses_left -= 1
            self._budget += 1
        return super().choose(enabled, last)

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, insert an input that preempts the chosen step."""
        is_candidate = event[1] in self._nodes and self._is_candidate(event)
        if not is_candidate or self._draws.unit() >= self._probability:
            return event
        first = self._insert(INTERRUPT, {TURNS: self._draw_count(event)}, event)
        self._aimed_at = None if first == event else event
        return first

    def _is_candidate(self, event: Event) -> bool:
        """Return whether the step of an event may be preempted."""
        return event[0] in RUNS_CODE

    def _draw_count(self, event: Event) -> int:
        """Draw the number of preemption points after which the step is preempted."""
        draws = self._draws
        return 1 + draws.below(cast(CountsStatements, self._world).turns(event, draws.below))


class SystemCallPreempter(CountingPreempter):
    """A strategy that preempts a thread of a process before a random one of the step's first 64
    noticeable system calls, favouring early ones.
    """

    def _is_candidate(self, event: Event) -> bool:
        """Return whether an event is a timer, or a request that another one could overtake."""
        return event[0] == Kind.TIMER or cast(_HasRequests, self._world).overlaps(event)

    def _draw_count(self, event: Event) -> int:
        """Draw the system call before which the thread is preempted, favouring early ones."""
        return 1 + self._draws.below(2 << self._draws.below(6))
