"""Define the `Strategy` protocol, the helpers that strategies share, and their registry."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Protocol

from demi.core.events import Event, Kind
from demi.core.target import EPISODES, Profile, find
from demi.core.world import Step, World

GROUP = "demi.strategies"  # of the entry points by which other packages add strategies

STRATEGIES = {
    EPISODES: "demi.scheduler.strategies.deviate:make_deviate",  # for inputs that are given
    "deviate": "demi.scheduler.strategies.deviate:make_deviate",
    "fifo": "demi.scheduler.strategies.published:make_fifo",
    "random": "demi.scheduler.strategies.published:make_random",
    "srcdstfifo": "demi.scheduler.strategies.published:make_srcdstfifo",
    "pct": "demi.scheduler.strategies.published:make_pct",
    "pos": "demi.scheduler.strategies.published:make_pos",
    "switch": "demi.scheduler.strategies.switch:make_switch",
    "swarm": "demi.scheduler.strategies.swarm:make_swarm",
    "phases": "demi.scheduler.strategies.phases:make_phases",
    "splits": "demi.scheduler.strategies.splits:make_splits",
    "mixed": "demi.scheduler.strategies.mixed:Mixed",
    "alternating": "demi.scheduler.strategies.mixed:Alternating",
}

"""Maps each strategy's name to its factory, which takes the profile and the bug depth for PCT and deviate."""

TIMER = int(Kind.TIMER)

PURPOSES_MAX = 8  # streams per seed: schedule 0, programs 1, the rest spare


class Strategy(Protocol):
    """Chooses the events of a run. An instance may be reused, since `begin` starts over.

    A strategy with `offers` supplies external events itself, as a replay does, so it is asked even
    when nothing is enabled.
    """

    name: str
    offers: bool

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, given the effects of start-up. Return False if nothing is left to explore."""

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next event, given the last step, or None to end the run."""

    def draw(self, kind: str, bound: int) -> int:
        """Make a choice other than an event, and return it as a number below `bound`."""


class Draws:
    """A stream of random choices. A seed has a separate stream for each purpose.

    It uses only `Random.random`, which is one call into C and gives the same sequence for an integer
    seed in every supported Python.
    """

    __slots__ = ("unit",)

    def __init__(self, seed: int, purpose: int = 0) -> None:
        """Create the random stream for a seed and the number of one purpose."""
        self.unit: Callable[[], float] = Random(seed * PURPOSES_MAX + purpose).random

    def below(self, bound: int) -> int:
        """Return a number from 0 to `bound - 1`."""
        return int(self.unit() * bound)

    def choice[Item](self, items: Sequence[Item]) -> Item:
        """Return one of the items, each with the same probability."""
        return items[int(self.unit() * len(items))]

    def shuffled[Item](self, items: Iterable[Item]) -> list[Item]:
        return sorted(items, key=lambda _: self.unit())

    def weighted_choice[Item](self, weighted: Collection[tuple[Item, float]]) -> Item:
        """Return the item of one of some pairs, with a probability in proportion to its weight."""
        left = self.unit() * sum(weight for _, weight in weighted)
        for item, weight in weighted:
            left -= weight
            if left < 0:
                return item
        return [*weighted][-1][0]  # Rounding has left a rest, or all weights are 0.


RETRIES_MAX = 32  # a weight of 0.05 is refused 32 times in a row once in 5 runs; then it is taken


def weight_of(by_class: Mapping[str, float], name: str) -> float:
    """Return the weight of a class of events. `!overtaken` also covers `!sell.overtaken`."""
    found = by_class.get(name)
    if found is None and name[:1] == "!" and "." in name:
        found = by_class.get("!" + name.rpartition(".")[2])
    return 1.0 if found is None else found


class Weights:
    """The relative probabilities of classes of events; see `event_class`.

    `top` is the highest weight. `only_timers` is true if only timers have weights, and none exceeds
    1.
    """

    __slots__ = ("_by_class", "_only_timers", "_timers", "_world", "only_timers", "top")

    def __init__(self, by_class: Mapping[str, float], world: World) -> None:
        self._by_class = dict(by_class)
        self._world = world
        self.top = max([1.0, *by_class.values()])
        self._timers: dict[int, float] = {}  # slot -> weight: a timer's name never changes
        self._only_timers = all(name.startswith("!") for name in by_class)
        self.only_timers = self._only_timers and self.top == 1.0

    def weight(self, event: Event) -> float:
        """Return the weight of an event's class."""
        if event[0] == TIMER:
            found = self._timers.get(event[2])
            if found is None:
                name = event_class(self._world, event)
                found = self._timers[event[2]] = weight_of(self._by_class, name)
            return found
        if self._only_timers:
            return 1.0
        return weight_of(self._by_class, event_class(self._world, event))

    def accepts(self, event: Event, draws: Draws) -> bool:
        """Decide whether to keep a uniformly drawn event. This costs the same for any number of
        events.
        """
        weight = self.weight(event)
        return weight >= self.top or draws.unit() * self.top < weight

    def priority(self, event: Event, draws: Draws) -> float:
        """Return a random priority in [0, 1) that tends to be higher for a class with a higher weight.

        With u^(1/w), the probability of being the highest is proportional to w (Efraimidis and
        Spirakis, 2006).
        """
        if not self._by_class:
            return draws.unit()
        weight = self.weight(event)
        return draws.unit() ** (1.0 / weight) if weight > 0 else 0.0


def event_class(world: World, event: Event) -> str:
    """Return the name under which weights refer to an event: `AppendEntries`, `!election`, `crash`."""
    kind = event[0]
    if kind == Kind.TIMER:
        return "!" + world.label(event)
    if kind in (Kind.DELIVER, Kind.INJECT):
        return world.label(event)
    return Kind(kind).name.lower()


def make_strategy(name: str, profile: Profile, depth: int = 3) -> Strategy:
    """Return the strategy with a name. Raise UsageError, with the nearest match, if there is none.

    `depth` is the number of ordering constraints that `pct` and `deviate` aim for.
    """
    made: Strategy = find(STRATEGIES, GROUP, name, "strategy")(profile, depth)
    return made
