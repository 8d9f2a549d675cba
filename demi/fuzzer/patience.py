"""Decide when a run of actors ends because it only repeats itself."""

from __future__ import annotations

from demi.core.world import World
from demi.fuzzer.plan import PATIENCE_STREAM, FuzzPlan
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.mixed import Mixed, has_atomic_steps

MIN_PATIENCE_STEPS = 40
"""Every run may repeat itself for at least so many steps."""
PATIENCE_TAIL = 1.5
"""The shape of the Pareto distribution of the patience: one run in 8 has four times the minimum or more."""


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
