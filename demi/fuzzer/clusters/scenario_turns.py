"""Say which runs of a search follow which scenario. That depends only on their seeds."""

from __future__ import annotations

from typing import NamedTuple

from demi.core.errors import UsageError, nearest
from demi.core.target import Profile, Scenario

RUNS_IN_A_ROW = 4
"""Each scenario gets so many runs, the last of them with a mutation, and then other faults get as many."""


class ScenarioTurn(NamedTuple):
    """What the run of a seed does.

    Attributes:
        scenario: The one that it follows, if any.
        number: How many lower seeds have done the same.
    """

    scenario: Scenario | None
    number: int

    @property
    def is_mutated(self) -> bool:
        return self.number % RUNS_IN_A_ROW == RUNS_IN_A_ROW - 1

    @property
    def is_reordered(self) -> bool:
        """Whether the run varies the order of concurrent operations and of backlogs."""
        return self.number % 2 == 1


def find_turn(profile: Profile, seed: int) -> ScenarioTurn:
    """Return the turn of a seed. Raise UsageError if the selected scenario does not exist."""
    scenarios = {scenario.name: scenario for scenario in profile.scenarios}
    if name := profile.only_scenario:
        if name not in scenarios:
            remedy = nearest(name, scenarios) if scenarios else "declare one with @target.scenario"
            raise UsageError(
                f"the target has no scenario {name!r}", where="--scenario", remedy=remedy
            )
        return ScenarioTurn(scenarios[name], seed)
    if not scenarios:
        return ScenarioTurn(None, seed)
    length = RUNS_IN_A_ROW * len(scenarios)
    row, place = divmod(seed, length)
    number = row // 2 * length + place if profile.choices else seed
    if profile.choices and row % 2:
        return ScenarioTurn(None, number)
    return ScenarioTurn(profile.scenarios[number % len(scenarios)], number // len(scenarios))


def first_scenario_seed(profile: Profile, seed: int) -> int:
    """Return the next seed with which the scenarios' runs begin."""
    period = 2 * RUNS_IN_A_ROW * len(profile.scenarios)
    return seed + -seed % period
