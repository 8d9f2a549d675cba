"""Run one input for some events, then the others to completion, then the rest of the first.

Most races need no more than this single context switch (Musuvathi and Qadeer, PLDI 2007). There are
only as many such runs as the first input has events, so all of them can be tried.

Everything else follows the default schedule: the oldest message, or else the earliest timer. The
messages of the first input wait until no other is left, so the others may in turn wait for it, as
they do for a lock.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from demi.core.events import FIRST_EXTERNAL, Event, Kind
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import OrdinaryOrder

FARTHEST = 7  # a place behind up to 2, 4, 8 ... 128 events, which is drawn for each run


class Switch:
    """Makes one context switch wherever several inputs are offered together.

    `after` is the number of events between the first input and the switch; with 0 it is drawn.
    `first` is the index of the input that begins, among those offered. `way` lists the node and label
    of each event before the switch.
    """

    name = "switch"
    offers = False

    def __init__(self, after: int = 0, first: int | None = None) -> None:
        """Switch `after` events behind the input with the index `first`; 0 and None mean at random."""
        self.given = after, first

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run in which no group of concurrent inputs has begun yet."""
        self._draws = Draws(seed)
        self._order = OrdinaryOrder(world, boot)
        self._left = -1  # events until the switch; below 0 while nothing has begun
        self._held: Collection[Event] | None = None  # what waits behind the switch
        self._world = world
        self.way: list[tuple[int, str]] = []
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Run the first input's messages until the switch, then the other inputs', and then the rest."""
        if last is not None:
            self._order.note(last)
        inputs = [candidate for candidate in enabled if candidate[0] >= FIRST_EXTERNAL]
        messages = [candidate for candidate in enabled if candidate[0] == Kind.DELIVER]
        timers = [candidate for candidate in enabled if candidate[0] == Kind.TIMER]
        if self._left < 0:
            if len(inputs) > 1:
                return self._begin_group(inputs)
            return inputs[0] if inputs else self._order.first(messages, timers)
        if self._left:
            self._left -= 1
            if messages:
                event = min(messages, key=self._order.age)
                self.way.append((event[1], self._world.label(event)))
                return event
            self._left = 0  # it has ended, or waits for time
        if self._held is None:
            self._held = frozenset(messages)
        if inputs:
            return inputs[0]
        others = [message for message in messages if message not in self._held]
        if others:
            return min(others, key=self._order.age)
        self._left = -1
        self._held = None
        return self._order.first(messages, timers)

    def _begin_group(self, inputs: Sequence[Event]) -> Event:
        """Choose the first of several inputs, and the number of events until the switch."""
        after, first = self.given
        chosen = inputs[self._draws.below(len(inputs)) if first is None else first]
        self._left = after or 1 + self._draws.below(2 << self._draws.below(FARTHEST))
        return chosen

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_switch(profile: Profile, depth: int) -> Switch:
    """Return the strategy with a randomly placed switch."""
    return Switch()
