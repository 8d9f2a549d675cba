"""Run the schedules of one scenario on any backend, and collect what no sequential order explains."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Protocol

from demi.databases.statements import Statement
from demi.history.serial import Scenario, ServiceRun
from demi.racing.checker import Finding, RaceChecker
from demi.racing.schedules import Schedule, Step, rank_stops
from demi.trace.model import Trace


@dataclass(frozen=True, slots=True, eq=False)
class Suspect:
    """A finding that has not been confirmed, and the schedule that showed it."""

    finding: Finding
    schedule: Schedule

    def shows_all_of(self, other: Suspect) -> bool:
        """Return whether another suspect has this one's cause, and nothing else is wrong in it.

        One line may lose a counter under one schedule, and a balance under another.
        """
        mine = self.finding
        theirs = other.finding
        if (mine.headline, mine.detail.severity) != (theirs.headline, theirs.detail.severity):
            return False
        return mine.wrong_tables >= theirs.wrong_tables and mine.columns >= theirs.columns


class RaceBackend(Protocol):
    """A way of running an application in which demi decides where a request is stopped."""

    @property
    def checker(self) -> RaceChecker:
        """The checker that has this backend's sequential runs."""

    @property
    def is_fresh(self) -> bool:
        """Whether every run gets new processes, so that what it shows needs no confirmation."""

    @property
    def switches_when_idle(self) -> bool:
        """Whether the other request runs while one sleeps. A schedule without stops is then worth a run."""

    def steps(self, scenario: Scenario, first: int) -> tuple[Sequence[Step], Collection[Statement]]:
        """Return the steps of the request that starts, and the statements of the others.

        If `switches_when_idle`, the schedule without stops has been run before.
        """

    def run_concurrently(self, scenario: Scenario, schedule: Schedule) -> ServiceRun:
        """Run a scenario from its initial state."""

    def check(self, scenario: Scenario, run: ServiceRun) -> list[Finding]:
        """Return the findings of `checker` for a concurrent run."""

    def record(self, suspect: Suspect) -> Trace | None:
        """Repeat a suspect and its sequential orders in new processes. Return None if it does not recur."""


class RaceSearch:
    """Runs schedules of one scenario."""

    def __init__(self, backend: RaceBackend, scenario: Scenario) -> None:
        self._backend = backend
        self._scenario = scenario
        self._suspects: list[Suspect] = []

    def schedules(self) -> Iterator[Schedule]:
        """Yield the schedules with one stop, the most promising first. There is always at least one."""
        requests = self._scenario.at_once
        backend = self._backend
        are_equal = all(request == requests[0] for request in requests)
        starters = range(1 if are_equal else len(requests))
        if backend.switches_when_idle:
            yield from map(Schedule, starters)
        by_request = [
            [
                Schedule(first, ((first, ordinal),))
                for ordinal in rank_stops(*backend.steps(self._scenario, first))
            ]
            for first in starters
        ]
        ranked = [schedule for group in zip_longest(*by_request) for schedule in group if schedule]
        # Without a conflict to stop at, one run still shows that the requests can be raced.
        yield from ranked if ranked or backend.switches_when_idle else [Schedule(0)]

    def run(self, schedule: Schedule) -> tuple[ServiceRun, list[Suspect]]:
        """Run and check one schedule."""
        run = self._backend.run_concurrently(self._scenario, schedule)
        found = [Suspect(finding, schedule) for finding in self._backend.check(self._scenario, run)]
        for suspect in found:
            if not any(known.shows_all_of(suspect) for known in self._suspects):
                lesser = [known for known in self._suspects if suspect.shows_all_of(known)]
                position = self._suspects.index(lesser[0]) if lesser else len(self._suspects)
                self._suspects = [known for known in self._suspects if known not in lesser]
                self._suspects.insert(position, suspect)
        return run, found

    @property
    def suspects(self) -> list[Suspect]:
        """One suspect for each headline and set of wrong columns, the worst grade first."""
        return sorted(self._suspects, key=lambda suspect: -suspect.finding.detail.rank)
