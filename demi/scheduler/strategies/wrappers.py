"""Strategies that wrap another one, to restrict its choices or to insert inputs of their own."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.world import Step, World
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.shape import StepKind, kind_of

RUNS_CODE = (Kind.DELIVER, Kind.TIMER, Kind.INJECT)
"""The kinds of events that run code of the program."""


class Wrapper:
    """Passes every decision on to an inner strategy. Subclasses change some of them."""

    def __init__(self, inner: Strategy) -> None:
        self.name = inner.name
        self.offers = inner.offers
        self._inner = inner

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Remember the world, and start a run of the inner strategy."""
        self._world = world
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the event that the inner strategy chooses."""
        return self._inner.choose(enabled, last)

    def draw(self, kind: str, bound: int) -> int:
        """Return the number below `bound` that the inner strategy draws."""
        return self._inner.draw(kind, bound)


class PrefixFirst(Wrapper):
    """Hides all later external events until the first `count` of them have happened.

    One that cannot happen yet, such as the restart of a node that is up, holds nothing back.
    """

    def __init__(self, inner: Strategy, count: int) -> None:
        """Wrap a strategy so that the first `count` inputs and faults happen before all later ones."""
        super().__init__(inner)
        self._count = count

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run in which none of the prefix's external events has happened yet."""
        self._left = self._count
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Let the inner strategy choose, hiding later inputs while one of the prefix is enabled."""
        if not self._left:
            return self._inner.choose(enabled, last)
        if any(map(self._is_in_prefix, enabled)):
            enabled = [
                event for event in enabled if event[0] < FIRST_EXTERNAL or self._is_in_prefix(event)
            ]
        event = self._inner.choose(enabled, last)
        if event is not None and self._is_in_prefix(event):
            self._left -= 1
        return event

    def _is_in_prefix(self, event: Event) -> bool:
        """Return whether an event is one of the first `count` external events."""
        return event[0] >= FIRST_EXTERNAL and event[2] < self._count


class InputNumbers:
    """Numbers the inputs that wrappers insert into one run, so that all event ids differ."""

    def __init__(self, planned: Iterable[External]) -> None:
        self._used = Counter(external.stem for external in planned)

    def make_input(self, node: str, label: str, args: Mapping[str, object]) -> External:
        """Return an event of demi's own with the next free number."""
        stem = External(Kind.INJECT, (node,), label).stem
        self._used[stem] += 1
        return External(Kind.INJECT, (node,), label, dict(args), self._used[stem], is_input=False)


class Inserter(Wrapper):
    """Inserts up to `budget` inputs before events that the inner strategy has chosen."""

    def __init__(self, inner: Strategy, budget: int, draws: Draws, numbers: InputNumbers) -> None:
        """Wrap a strategy, and allow up to `budget` inserted inputs in a run."""
        super().__init__(inner)
        self._budget = budget
        self._draws = draws
        self._numbers = numbers
        self._planned: list[Event] = []  # The next one is last.

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return a planned event if there is one, or else the inner strategy's choice or its replacement."""
        while self._planned:
            event = self._planned.pop()
            if self._world.allowed(event):
                return event
        chosen = self._inner.choose(self._restrict(enabled), last)
        return chosen if not self._budget or chosen is None else self._intercept(chosen, enabled)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Return the events from which the inner strategy may choose."""
        return enabled

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """Return the event to execute after the inner strategy has chosen `event`: either that event or
        an input inserted before it. Subclasses implement this.
        """
        raise NotImplementedError

    def _insert(self, label: str, args: Mapping[str, object], *following: Event) -> Event:
        """Offer a new input at the node of `following[0]` and return its event, queueing the events in
        `following` to be executed right after it.

        Where the node is down or paused, the first of those is returned instead.
        """
        inserted = self._offer(following[0][1], label, args)
        if inserted is None:
            return following[0]
        self._planned = [*reversed(following)]
        return inserted

    def _offer(self, node: int, label: str, args: Mapping[str, object]) -> Event | None:
        """Offer an input and return its event, or return None if it cannot happen now."""
        world = self._world
        event = world.offer((self._numbers.make_input(world.names[node], label, args),))[0]
        if not world.allowed(event):
            world.withdraw(event)
            return None
        self._budget -= 1
        return event


class Anchor:
    """A moment of a run: just before the step of one kind that follows `skip` others of that kind."""

    def __init__(self, kind: StepKind, skip: int = 0) -> None:
        """Select the step of this kind that comes after `skip` others of the same kind."""
        self.kind = kind
        self._skip = skip
        self._seen: set[Event] = set()

    def is_reached(self, world: World, event: Event) -> bool:
        """Count an event that is about to happen, and return whether the moment has come."""
        if event[:2] != self.kind[:2] or kind_of(world, event) != self.kind:
            return False
        self._seen.add(event)  # An event that is held back may be chosen twice.
        return len(self._seen) > self._skip
