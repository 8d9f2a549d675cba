"""The default strategy, which gives the runs of a search to several strategies in turn.

Each of `splits`, `phases`, `pct` and `swarm` is far ahead of the others on some bugs, and nothing tells
beforehand which one a target needs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from demi.core.events import Event
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.scheduler.strategies.base import Strategy, make_strategy, weight_of
from demi.scheduler.strategies.published import FifoOrder
from demi.scheduler.strategies.swarm import Swarm, drawn_weight

OWN = "own"
"""Stands for the strategy that the target's profile names, or for `random` if that is this one."""
ROTATION = ("phases", "pct", "swarm", "phases", "pct", "phases", OWN)
"""The strategy of each seed. The length is odd, because some worlds treat even seeds differently."""
ATOMIC_ROTATION = (
    *("splits", "splits", "pct", "splits", "phases", "splits", "swarm"),
    *("splits", "splits", "pct", "splits", "splits", OWN),
)
"""Takes the place of `ROTATION` where a bug can only lie in the order of messages, timers and faults."""
ROTATIONS = {"mixed": ROTATION, "alternating": ("swarm", OWN)}


class Mixed:
    """The default strategy, which delegates each run to one of several strategies depending on the seed."""

    name = "mixed"
    offers = False

    def __init__(self, profile: Profile, depth: int) -> None:
        self._profile = profile
        self._depth = depth

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Select the strategy for this seed, and start a run with it."""
        name = strategy_of_seed(self._profile, world, self.name, seed)
        self._current: Strategy = make_strategy(name, self._profile, self._depth)
        return self._current.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the event that this run's strategy chooses."""
        return self._current.choose(enabled, last)

    def draw(self, kind: str, bound: int) -> int:
        """Return the number below `bound` that this run's strategy draws."""
        return self._current.draw(kind, bound)


class Alternating(Mixed):
    """Uses `swarm` for even seeds and the target's own strategy for odd ones.

    `demi run` uses it in place of `mixed`, so that a script's seed keeps its run when the rotation is tuned.
    """

    name = "alternating"


def has_atomic_steps(world: World) -> bool:
    """Return whether a world runs in this process and has no steps that can be preempted."""
    return not world.capabilities.turns and world.capabilities.how == "in process"


def strategy_of_seed(profile: Profile, world: World, strategy: str, seed: int) -> str:
    """Return the name of the strategy that chooses the events of a seed's run."""
    rotation = ROTATIONS.get(strategy, (strategy,))
    if rotation is ROTATION and has_atomic_steps(world):
        rotation = ATOMIC_ROTATION
    name = rotation[seed % len(rotation)]
    if name != OWN:
        return name
    return "random" if profile.strategy in ROTATIONS else profile.strategy


def weights_in(
    profile: Profile, world: World, strategy: str, seed: int, classes: Iterable[str]
) -> dict[str, float]:
    """Return the weights that classes of events have throughout one run, except those that are 1."""
    strategy = strategy_of_seed(profile, world, strategy, seed)
    if strategy == FifoOrder.name:
        return {}
    is_swarm = strategy == Swarm.name
    weights = {
        name: weight_of(profile.weights, name) * (drawn_weight(seed, name) if is_swarm else 1.0)
        for name in sorted(classes)
    }
    return {name: weight for name, weight in weights.items() if weight != 1.0}
