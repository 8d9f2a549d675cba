"""Swarm search: each run makes other classes of events rare (after Groce et al., ISSTA 2012).

Many bugs need one kind of event to be slow while another is fast, and nobody knows which. A class
keeps its weight with probability 1/2, and is otherwise up to 300 times rarer. That follows from the
seed and the name of the class. Events are sampled in one pass over all enabled ones, because
rejection sampling would rarely accept any where most weights are small.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from itertools import accumulate
from zlib import crc32

from demi.core.events import Event
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.scheduler.strategies.base import (
    TIMER,
    Draws,
    event_class,
    weight_of,
)
from demi.scheduler.strategies.published import SrcDstFifo

RAREST = 2.5  # decimal orders of magnitude
_FIRST_TIMER: Event = (TIMER, -1, -1, -1)


def drawn_weight(seed: int, name: str) -> float:
    """Return the factor by which the run of a seed multiplies the weight of a class of events."""
    draws = Draws(crc32(f"{seed}:{name}".encode()))
    return float(10 ** (-RAREST * draws.unit())) if draws.below(2) else 1.0


class _Drawn(dict[Event, float]):
    """The weight of each event in one run. `by_class` holds the weights drawn so far, by class name."""

    def __init__(self, base: Mapping[str, float], world: World, seed: int) -> None:
        super().__init__()
        self._base = base
        self._world = world
        self._seed = seed
        self.by_class: dict[str, float] = {}

    def __missing__(self, event: Event) -> float:
        """Return and cache an event's weight, which is sampled once for its class."""
        name = event_class(self._world, event)
        found = self.by_class.get(name)
        if found is None:
            base = weight_of(self._base, name)
            found = self.by_class[name] = base * drawn_weight(self._seed, name)
        self[event] = found
        return found


class Swarm(SrcDstFifo):
    """A strategy that gives each class of events a random weight per run, making some classes rare.

    With `channels`, messages are drawn by channel, as `SrcDstFifo` draws them.
    """

    name = "swarm"

    def __init__(self, by_class: Mapping[str, float], channels: bool) -> None:
        """Set the base weights of event classes; with `channels`, messages are drawn by channel."""
        super().__init__()
        self._base = by_class
        self._channels = channels

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, with new random weights for the classes of events."""
        self.drawn = _Drawn(self._base, world, seed)
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Draw an enabled event in proportion to this run's weights."""
        if last is not None:
            self._count(last)
        sums = list(accumulate(map(self.drawn.__getitem__, enabled)))
        heads = bisect_left(enabled, _FIRST_TIMER)
        messages = sums[heads - 1] if heads else 0.0
        share = self._flying / heads if self._channels and heads else 1.0
        threshold = self._draws.unit() * (share * messages + sums[-1] - messages)
        threshold = (
            threshold / share
            if threshold < share * messages
            else threshold - share * messages + messages
        )
        self._taken = enabled[min(bisect_right(sums, threshold), len(enabled) - 1)]
        return self._taken


def make_swarm(profile: Profile, depth: int) -> Swarm:
    """Return the `swarm` strategy with a profile's event weights."""
    return Swarm(profile.weights, profile.strategy == SrcDstFifo.name)
