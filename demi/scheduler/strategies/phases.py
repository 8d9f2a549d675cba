"""Alternate short storms of timers, inputs and faults with calm phases in which messages flow.

Under constant weights, timers that are always armed disturb a protocol either all the time or never.
Most protocol bugs need both: a disturbance, and then enough calm for its consequences to play out.
As in swarm search, some classes of events are slow; which ones changes during the run.
The strategy knows nothing about any protocol.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import accumulate
from zlib import crc32

from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.interpose.network.model import is_continuation
from demi.scheduler.strategies.base import Draws, event_class, weight_of

MAX_STORM_EVENTS = 6
MIN_CALM_EVENTS = 3
MAX_CALM_EVENTS = 80
SLOW_SHARE = 0.3
"""The share of event classes that are slow."""
SLOWEST_EXPONENT = 2.5
"""A slow class is up to 10 ** 2.5 times less likely than another."""
MEAN_EVENTS_PER_SLOW_SET = 60

_MESSAGE, _TIMER, _EXTERNAL = range(3)
_FIRST_EXTERNAL: Event = (FIRST_EXTERNAL, -1, -1, -1)
_Class = tuple[str, int, int]
"""The name of a class of events, the node, and `_MESSAGE`, `_TIMER` or `_EXTERNAL`."""


class _Classes(dict[Event, _Class]):
    """The class of each pending event, computed on first use."""

    def __init__(self, world: World) -> None:
        self._world = world

    def __missing__(self, event: Event) -> _Class:
        """Compute and cache the (class, node, group) of an event."""
        group = _MESSAGE if is_continuation(event) else min(event[0], _EXTERNAL)
        found = self[event] = event_class(self._world, event), event[1], group
        return found


class _PhaseWeights(dict[_Class, float]):
    """The weight of each class during one phase. `slow_set` is the seed that selects slow classes."""

    def __init__(
        self, slow_set: int, by_group: tuple[float, float, float], by_name: Mapping[str, float]
    ) -> None:
        self._slow_set = slow_set
        self._by_group = by_group
        self._by_name = by_name

    def __missing__(self, key: _Class) -> float:
        """Compute and cache the weight of a (class, node, group) in this phase."""
        name, node, group = key
        # Half of the sets make a class slow at single nodes, the others at all nodes alike.
        salt = self._slow_set + (node * 7919 if self._slow_set % 2 else 0)
        bits = (crc32(name.encode(), salt) * 0x9E3779B1 >> 16) & 0xFFFF
        is_slow = (bits & 0xFF) / 256 < SLOW_SHARE
        slowdown = 10 ** (-SLOWEST_EXPONENT * (bits >> 8) / 256) if is_slow else 1.0
        weight = self[key] = slowdown * self._by_group[group] * weight_of(self._by_name, name)
        return weight


class Phases:
    """A strategy that alternates storms of timers, inputs and faults with calm phases of message delivery.

    `weights` are the target's own, and multiply those of each phase.
    """

    name = "phases"
    offers = False

    def __init__(self, weights: Mapping[str, float] | None = None) -> None:
        self._by_name = weights or {}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw its slow event classes and whether it begins with a storm."""
        self._draws = Draws(seed)
        self._classes = _Classes(world)
        self._slow_set = self._draws.below(1 << 30)
        self._in_storm = self._draws.unit() < 0.3
        self._events_left = 0
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Draw an enabled event by the weights of the current phase, beginning a new phase if it is over."""
        if not self._events_left:
            self._begin_phase()
        self._events_left -= 1
        classes = list(map(self._classes.__getitem__, enabled))
        weights = list(map(self._weights.__getitem__, classes))
        first = bisect_left(enabled, _FIRST_EXTERNAL)
        if len(enabled) - first > 1:
            # A hundred offered inputs of one class and node weigh as much as a single one.
            sizes = Counter(classes[first:])
            weights[first:] = [self._weights[key] / sizes[key] for key in classes[first:]]
        sums = list(accumulate(weights))
        index = bisect_right(sums, self._draws.unit() * sums[-1])
        return enabled[min(index, len(enabled) - 1)]

    def _begin_phase(self) -> None:
        """Switch between storm and calm, and draw the new phase's length and weights."""
        draws = self._draws
        unit = self._draws.unit
        self._in_storm = not self._in_storm
        if self._in_storm:
            slow_set = draws.below(1 << 30)
            by_group = 1.0, 10 ** (1.5 * unit()), 10 ** (2 * unit() - 1)
            self._events_left = 1 + draws.below(MAX_STORM_EVENTS)
        else:
            slow_set = self._slow_set
            by_group = 1.0, 10 ** (-1.5 - 1.5 * unit()), 10 ** (-2.5 * unit())
            self._events_left = int(MIN_CALM_EVENTS * (MAX_CALM_EVENTS / MIN_CALM_EVENTS) ** unit())
        self._weights = _PhaseWeights(slow_set, by_group, self._by_name)
        if unit() > (1 - 1 / MEAN_EVENTS_PER_SLOW_SET) ** self._events_left:
            self._slow_set = draws.below(1 << 30)

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_phases(profile: Profile, depth: int) -> Phases:
    """Return the strategy for a profile."""
    return Phases(profile.weights)
