"""Make a user's scenario the disturbance of one run, and record how far it has got."""

from __future__ import annotations

from demi.core.exercise import ONLY_SCENARIO, SCENARIO, Exercise
from demi.core.target import Profile
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.opening import start_background
from demi.fuzzer.clusters.scenario_faults import Mutation
from demi.fuzzer.clusters.scenario_follower import ScenarioFollower
from demi.fuzzer.clusters.scenario_turns import ScenarioTurn
from demi.scheduler.clusters.instructions import Instructions


class ScenarioAttempt:
    """One run of a scenario. Its turn says whether it departs from what is written."""

    def __init__(self, turn: ScenarioTurn, *, has_background: bool = True) -> None:
        assert turn.scenario is not None
        self._turn = turn
        self._scenario = turn.scenario
        self._has_background = has_background
        self._follower: ScenarioFollower | None = None

    @property
    def failure(self) -> str:
        """Why the scenario was not completed, or ""."""
        return self._follower.failure if self._follower else "the cluster did not start"

    def follow(self, run: ClusterRun) -> Instructions[None]:
        turn = self._turn
        mutation = run.draws.choice([*Mutation]) if turn.is_mutated else None
        self._follower = ScenarioFollower(self._scenario, run, mutation, reorders=turn.is_reordered)
        yield from run.overrun(self._prepare(run))
        yield from run.overrun(self._follower.follow())
        yield from run.recover()

    def _prepare(self, run: ClusterRun) -> Instructions[None]:
        yield from run.recover()
        if self._has_background:
            yield from start_background(run)

    def note(self, record: Exercise) -> None:
        if self._turn.is_mutated:
            return  # It says nothing about whether the scenario can be followed.
        failure = self.failure
        if self._follower and not (failure or self._follower.has_injected):
            failure = "it has injected nothing; a fault or an action happens only if it is yielded"
        record.note_scenario(self._scenario.name, failure)


def record_scenarios(profile: Profile, attempt: ScenarioAttempt | None) -> Exercise | None:
    """Return what a run without a violation has done for the target's scenarios, if it has any."""
    if not profile.scenarios:
        return None
    only = profile.only_scenario
    names = [only] if only else [scenario.name for scenario in profile.scenarios]
    record = Exercise(goals={(SCENARIO, name) for name in names})
    if only:
        record.reached.add(ONLY_SCENARIO)
    if attempt is not None:
        attempt.note(record)
    return record
