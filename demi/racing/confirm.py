"""Reduce what a search has seen, and have it repeated in new processes.

Processes that have served many runs may differ from new ones: their memory stays, and a restore may be
incomplete. So a failure counts only if it recurs with both its concurrent and its sequential runs made anew.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations, islice

from demi.history.serial import Scenario
from demi.racing.schedules import Schedule
from demi.racing.search import RaceBackend, Suspect
from demi.trace.model import Trace

MAX_SMALLER_SCHEDULES = 30


def confirm(backend: RaceBackend, suspect: Suspect) -> Trace | None:
    """Return the trace of the smallest run that shows a suspect anew, or None if it does not recur."""
    return backend.record(minimize(backend, suspect))


def minimize(backend: RaceBackend, suspect: Suspect) -> Suspect:
    """Remove the stops, the final reads and the setup requests that a suspect does not need."""
    original = suspect
    sought = suspect.finding

    def attempt(scenario: Scenario, schedule: Schedule) -> Suspect | None:
        """Return the suspect of a smaller run if that still shows the same finding."""
        for finding in backend.check(scenario, backend.run_concurrently(scenario, schedule)):
            smaller = Suspect(finding, schedule)
            if finding.detail.key == sought.detail.key and smaller.shows_all_of(original):
                return smaller
        return None

    fewer = islice(_with_fewer_stops(suspect.schedule), MAX_SMALLER_SCHEDULES)
    suspect = next(filter(None, (attempt(sought.scenario, other) for other in fewer)), suspect)
    scenario = sought.scenario
    shown = {left for _, left, _ in sought.detail.rows}
    needed = tuple(read for read in scenario.then if f"final {read['operation']}" in shown)
    if needed != scenario.then:
        suspect = attempt(replace(scenario, then=needed), suspect.schedule) or suspect
    # Later requests refer to a setup request by its position, so that stays with it.
    setup = [{"at": position, **request} for position, request in enumerate(scenario.first)]
    for request in reversed(setup):
        rest = [other for other in setup if other is not request]
        if smaller := attempt(
            replace(suspect.finding.scenario, first=tuple(rest)), suspect.schedule
        ):
            suspect = smaller
            setup = rest
    return suspect


def _with_fewer_stops(schedule: Schedule) -> Iterator[Schedule]:
    """Yield the schedules that keep only some of the stops, the smallest first."""
    for size in range(1, len(schedule.stops)):
        for kept in combinations(schedule.stops, size):
            yield Schedule(kept[0][0], kept)
