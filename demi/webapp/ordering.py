"""Decide which scenario each run of an in-process search tests, and describe what the runs covered."""

from __future__ import annotations

from demi.history.serial import (
    Scenario,
)
from demi.webapp.scenarios import Planner

SCHEDULES_PER_SCENARIO = 4
"""Consecutive runs that test the same scenario."""
SEED_PERIOD = 1 << 16
"""Seeds from one start of the list of pairs to the next, which draws other values."""


def scenario_for_seed(planner: Planner, seed: int) -> tuple[Scenario, int]:
    """Return the scenario that a seed tests, and how many earlier seeds tested the same pair."""
    draws, number = divmod(seed, SEED_PERIOD)
    scenario = planner.plan(number // SCHEDULES_PER_SCENARIO, draws)
    turn = number // (SCHEDULES_PER_SCENARIO * 2 * planner.pairs)
    return scenario, turn * SCHEDULES_PER_SCENARIO + number % SCHEDULES_PER_SCENARIO


def describe_coverage(planner: Planner, runs: int, each: int) -> str:
    """What so many runs cover.  each: of these, how many of a pair serial runs judge before the next turn."""
    whole = 2 * planner.pairs * SCHEDULES_PER_SCENARIO
    if runs < whole:
        many = runs // (2 * SCHEDULES_PER_SCENARIO)
        return f"{many} of {planner.pairs} pairs of requests at once; -n {whole} tries each"
    many = len(planner.changes) + len(planner.reads)
    said = (
        f"each two of {many} requests of which one changes something"
        if many > 1
        else "its one request twice"
    )
    return f"{said}, at once, in {runs // whole * each} runs each"
