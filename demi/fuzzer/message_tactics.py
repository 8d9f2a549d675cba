"""Choose what a run does beyond its strategy if every step is atomic, as those of actors are.

Such a run has nothing to preempt. What remains is where its faults fall, and when it should end.
"""

from __future__ import annotations

from demi.core.events import Kind, Program
from demi.core.world import World
from demi.fuzzer.aiming import PATIENCE_STREAM, is_drawn_fault, place_faults, places_faults
from demi.fuzzer.plan import FuzzPlan
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.mixed import Mixed, has_atomic_steps, strategy_of_seed
from demi.scheduler.strategies.shape import RunShape

MIN_PATIENCE_STEPS = 40
"""Every run may repeat itself for at least so many steps."""
PATIENCE_TAIL = 1.5
"""The shape of the Pareto distribution of the patience: one run in 8 has four times the minimum or more."""
_DRAW_OVER_LENGTH = ("pct", "deviate")
"""The strategies that draw step numbers, and so have to know how long a run is."""


def aims_by_shape(world: World, plan: FuzzPlan, seed: int, program: Program) -> bool:
    """Return whether the run with this seed draws its deviations or faults from an ordinary run."""
    if not has_atomic_steps(world):
        return False
    strategy = strategy_of_seed(plan.profile, world, plan.strategy, seed)
    return strategy in _DRAW_OVER_LENGTH or _aims_faults(plan, seed, program)


def _aims_faults(plan: FuzzPlan, seed: int, program: Program) -> bool:
    """Return whether a run has faults that it holds back for a chosen moment."""
    is_free = plan.strategy == Mixed.name and plan.profile.program is None
    return is_free and places_faults(seed) and any(map(is_drawn_fault, program.externals()))


def with_aimed_faults(
    strategy: Strategy, world: World, plan: FuzzPlan, seed: int, program: Program, shape: RunShape
) -> Strategy:
    """Wrap the strategy of some runs, so that their first fault comes before a chosen kind of step."""
    if not _aims_faults(plan, seed, program):
        return strategy
    kinds = [kind for kind in shape.kinds if kind[0] <= Kind.TIMER]
    return place_faults(strategy, world, shape, kinds, seed)


def ends_repetitive_runs(world: World, plan: FuzzPlan) -> bool:
    """Return whether a search ends runs before their step limit once they only repeat themselves."""
    wants_long_runs = plan.full_length or plan.events_min > 0
    return plan.strategy == Mixed.name and has_atomic_steps(world) and not wants_long_runs


def draw_patience(seed: int) -> int:
    """Return for how many steps the run with this seed may repeat itself.

    Most bugs show soon after something new has happened, but some need a long history, such as a full
    log. So the distribution has a long tail, and no upper limit.
    """
    return int(
        MIN_PATIENCE_STEPS / (1 - Draws(seed, PATIENCE_STREAM).unit()) ** (1 / PATIENCE_TAIL)
    )
