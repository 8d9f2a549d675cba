"""Split the nodes into two sides, let each side work on its own, and keep moving the split.

A replicated protocol breaks when some nodes get ahead while others hear nothing and time out. A random
walk rarely does that, since it would have to pass over the same messages again and again. Here the
messages between the sides wait, and timers fire mostly when nothing else is left to do. No message is
lost and no fault is injected: every run is an order of events that the target allows anyway.

Random partitions are known to expose such bugs with high probability (Majumdar and Niksic, POPL 2018).
The strategy knows nothing about any protocol.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate

from demi.core.events import FIRST_EXTERNAL, Event, Kind
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.interpose.network.model import is_continuation
from demi.scheduler.strategies.base import TIMER, Draws, event_class, weight_of
from demi.scheduler.strategies.novelty import Behaviours
from demi.scheduler.strategies.shape import kind_of

# Weights are relative to a message that has just been sent within one side.
HASTY_TIMER_WEIGHT = 100.0
TIMER_WEIGHT = 1e-7
RESTING_TIMER_WEIGHT = 1e-14
CROSSING_WEIGHT = 2e-9
"""A message to the other side waits even for the timers, unless those are resting."""
EXTERNAL_WEIGHTS = (30.0, 3.0, 0.5)
"""The weight of inputs and faults; each run draws one."""


@dataclass(frozen=True, slots=True)
class Style:
    """The parameters of one kind of run. Of each tuple, a run draws one value.

    Attributes:
        steps_per_split: The mean number of steps after which the split moves.
        isolation_chance: The probability that, throughout a run, one side is the node that ran last.
        age_exponent: A message's weight is its age in steps to this power.
        frequency_exponents: An event's weight is multiplied by the count of its type to this power.
        first_timer_weight: The weight of a timer of a type that has not fired yet.
        haste_chances: The probability, at each step, that timers come before messages.
        refiring_chance: The probability that a timer which has set itself again fires again at once.
        timers_in_a_row: After so many timers, they rest until something else has happened.
    """

    steps_per_split: tuple[int, ...] = (3, 5, 10, 20, 40)
    isolation_chance: float = 0.5
    age_exponent: int = -1
    frequency_exponents: tuple[float, ...] = (0.5, -1.5)
    first_timer_weight: float = TIMER_WEIGHT
    haste_chances: tuple[float, ...] = (0.0,)
    refiring_chance: float = 0.0
    timers_in_a_row: tuple[float, ...] = (float("inf"),)


BRISK = Style(
    isolation_chance=0.25,
    frequency_exponents=(0.5, -1.5, -1.5, -1.5),
    first_timer_weight=3.0,
    timers_in_a_row=(2, 4),
)
"""New and rare messages go first, so that one exchange completes while older ones stay behind."""
INSISTENT = Style(refiring_chance=0.3)
"""A node that hears nothing times out again and again, which duplicates its requests."""
BACKLOGGED = Style(
    steps_per_split=(3, 5, 10),
    age_exponent=1,
    frequency_exponents=(0.5,),
    first_timer_weight=0.3,
    haste_chances=(0.02, 0.06),
    timers_in_a_row=(2,),
)
"""Old messages go first and timers do not wait for them, so answers arrive one round too late."""
STYLES = (*[BRISK] * 5, *[INSISTENT] * 3, *[BACKLOGGED] * 2)

_FIRST_EXTERNAL: Event = (FIRST_EXTERNAL, -1, -1, -1)
_DELIVER = int(Kind.DELIVER)
_Type = tuple[int, str]
"""The kind of an event, and its label without numbers."""


class _Types(dict[Event, tuple[_Type, float]]):
    """The type of each pending event and the target's own weight for it, computed on first use."""

    def __init__(self, world: World, by_name: Mapping[str, float]) -> None:
        self._world = world
        self._by_name = by_name

    def __missing__(self, event: Event) -> tuple[_Type, float]:
        """Compute and cache the type and the weight of an event."""
        weight = weight_of(self._by_name, event_class(self._world, event)) if self._by_name else 1.0
        found = self[event] = (event[0], kind_of(self._world, event)[3]), weight
        return found


class Splits:
    """A strategy that delays the messages between two changing groups of nodes.

    `weights` are the target's own, and multiply those of the strategy.
    """

    name = "splits"
    offers = False

    def __init__(self, weights: Mapping[str, float] | None = None) -> None:
        self._by_name = weights or {}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw its style, the parameters of that style and the first split."""
        draws = self._draws = Draws(seed)
        style = self._style = draws.choice(STYLES)
        self._isolates = draws.unit() < style.isolation_chance
        self._steps_per_split = draws.choice(style.steps_per_split)
        self._frequency_exponent = draws.choice(style.frequency_exponents)
        self._haste_chance = draws.choice(style.haste_chances)
        self._max_timers_in_a_row = draws.choice(style.timers_in_a_row)
        self._external_weight = draws.choice(EXTERNAL_WEIGHTS)
        self._nodes = range(len(world.names))
        self._steps = 0
        self._timers_in_a_row = 0
        self._types, self._behaviours = _Types(world, self._by_name), Behaviours(world)
        self._sent_at: dict[Event, int] = {}
        self._counts: dict[_Type, int] = {}
        self._move_split(draws.choice(self._nodes))
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Take note of the last step, and draw an enabled event by the weights of the current split."""
        unit = self._draws.unit
        event = None
        if last is not None:
            self._note(last)
            # What a node does for the first time is often a change of role or phase, and bugs need
            # the news of that to reach only some of the others.
            if self._behaviours.add(last) or unit() * self._steps_per_split < 1:
                self._move_split(last.event[1])
            if self._timers_in_a_row and unit() < self._style.refiring_chance:
                event = next((timer for timer in enabled if timer[:3] == last.event[:3]), None)
        if event is None:
            sums = list(accumulate(self._weigh(enabled)))
            event = enabled[min(bisect_right(sums, unit() * sums[-1]), len(enabled) - 1)]
        self._behaviours.expect(event)
        return event

    def _note(self, step: Step) -> None:
        """Count a step, and record when its messages were sent and its threads became ready."""
        event = step.event
        self._steps += 1
        is_timer = event[0] == TIMER and not is_continuation(event)
        self._timers_in_a_row = self._timers_in_a_row + 1 if is_timer else 0
        if known := self._types.pop(event, None):  # An inserted input was never weighed.
            self._counts[known[0]] = self._counts.get(known[0], 0) + 1
        self._sent_at.pop(event, None)
        for created in (*step.sent, *filter(is_continuation, step.armed)):
            self._sent_at[created] = self._steps

    def _move_split(self, last_node: int) -> None:
        """Draw the nodes of one side; all others form the second side."""
        unit = self._draws.unit
        self._side = (
            {last_node} if self._isolates else {node for node in self._nodes if unit() < 0.5}
        )

    def _weigh(self, enabled: Sequence[Event]) -> list[float]:
        """Return the weight of each enabled event."""
        types = list(map(self._types.__getitem__, enabled))
        # A hundred offered inputs of one type weigh as much as a single one.
        offered = Counter(kind for kind, _ in types[bisect_left(enabled, _FIRST_EXTERNAL) :])
        usual_timer, first_timer = self._weigh_timers()
        side = self._side
        sent_at = self._sent_at
        counts = self._counts
        weights = []
        now = self._steps + 1
        by_age = self._style.age_exponent
        by_count = self._frequency_exponent
        for event, (event_type, weight) in zip(enabled, types, strict=True):
            kind, node, peer, _ = event
            count = counts.get(event_type, 0)
            if kind >= FIRST_EXTERNAL:
                factor = self._external_weight / offered[event_type]
            elif kind == _DELIVER or is_continuation(event):
                factor = (now - sent_at.get(event, 0)) ** by_age
                if kind == _DELIVER and (node in side) != (peer in side):
                    factor *= CROSSING_WEIGHT
            else:
                factor = usual_timer if count else first_timer
            weights.append(weight * factor * (1 + count) ** by_count)
        return weights

    def _weigh_timers(self) -> tuple[float, float]:
        """Return this step's weight of a timer whose type has fired before, and of one whose type has not."""
        if self._timers_in_a_row >= self._max_timers_in_a_row:
            return RESTING_TIMER_WEIGHT, RESTING_TIMER_WEIGHT
        if self._draws.unit() < self._haste_chance:
            return HASTY_TIMER_WEIGHT, HASTY_TIMER_WEIGHT
        return TIMER_WEIGHT, self._style.first_timer_weight

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_splits(profile: Profile, depth: int) -> Splits:
    """Return the `splits` strategy with a profile's event weights."""
    return Splits(profile.weights)
