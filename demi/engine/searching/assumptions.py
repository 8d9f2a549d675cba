"""Let a search go on without the faults that make its failures only possible."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.exercise import ANY_PASS
from demi.core.target import Choice, Profile
from demi.engine.events import Listener, Notice
from demi.engine.prepare import HuntJob
from demi.faults import kinds
from demi.faults.arguments import is_assumed
from demi.faults.declared import list_events
from demi.faults.recognize import kind_of
from demi.fuzzer.results import HuntResult

RUNS_WITH_ASSUMPTIONS = 8
"""If none of so many runs of a workload passes, its search goes on without them. It is a guess."""
_MAY_NEED_ASSUMPTION = kinds.SEND_SIGNAL, kinds.MOVE, kinds.DAMAGE_FILE
"""A target may declare these faults without promising that its servers survive them."""


def _without_assumptions(profile: Profile, names: Sequence[str]) -> Profile | None:
    """Return a profile whose faults need no assumption, or None if it would have no fault at all."""

    def needs_assumption(choice: Choice) -> bool:
        events = list_events([choice], names)
        return any(is_assumed(one) or kind_of(one) in _MAY_NEED_ASSUMPTION for one in events)

    kept = tuple(one for one in profile.choices if not needs_assumption(one))
    if profile.only_scenario or not any(one.weight and not one.is_input for one in kept):
        return None
    return replace(profile, choices=kept, avoids_assumptions=True)


def _find_other_profile(job: HuntJob, result: HuntResult) -> Profile | None:
    """Return the profile to go on with, if possible violations have ended all runs so far."""
    lacks_pass = ANY_PASS in result.activity.open_goals and result.advisories and not result.found
    if not lacks_pass or job.plan.profile.avoids_assumptions:
        return None
    return _without_assumptions(job.plan.profile, job.subject.world.names)


class AssumptionWatch:
    """Pauses a search after its first runs, if none has passed by the first possible violation.

    Attributes:
        has_paused: Whether the latest runs have ended only for this watch.
    """

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self.has_paused = False

    def choose_first_pause(self, job: HuntJob, earlier_runs: int) -> int:
        """Return after how many runs a search must pause that no violation does, or else all its runs."""
        profile = job.plan.profile
        is_watched = job.plan.each and profile.steady_clients and not profile.avoids_assumptions
        if is_watched and earlier_runs < RUNS_WITH_ASSUMPTIONS < job.runs:
            self.has_paused = _without_assumptions(profile, job.subject.world.names) is not None
        return RUNS_WITH_ASSUMPTIONS if self.has_paused else job.runs

    def limit(self, job: HuntJob, result: HuntResult) -> HuntJob:
        """Return the search up to its next pause."""
        self.has_paused = _find_other_profile(job, result) is not None
        return replace(job, runs=min(job.runs, RUNS_WITH_ASSUMPTIONS)) if self.has_paused else job

    def revise(self, job: HuntJob, result: HuntResult) -> HuntJob:
        """Return the search that goes on after a pause, with further runs if it has used up its own."""
        first_runs = min(job.runs, RUNS_WITH_ASSUMPTIONS)
        if result.runs < first_runs or (profile := _find_other_profile(job, result)) is None:
            return job
        text = "every run ended in a possible violation, so the search goes on without their faults"
        self._listener(Notice(text))
        self.has_paused = True
        runs = max(job.runs, result.runs + first_runs)
        return replace(job, plan=replace(job.plan, profile=profile), runs=runs)
