"""Race the requests of an application that runs as processes, as a `RaceBackend`.

A stop is a context switch after so many messages of the first request. The system is started once for many
runs, so a finding is recorded from a fresh start, against sequential runs that also had one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from demi.core.branching import starting_cold
from demi.core.errors import TargetError
from demi.core.invariant import Severity
from demi.core.same_failure import is_same_violation
from demi.core.target import Config, Target
from demi.databases.statements import Statement
from demi.history.serial import PLAIN, Order, Scenario, SerialRun, ServiceRun
from demi.racing.accepted import AcceptedList
from demi.racing.anomaly import Grade
from demi.racing.checker import Finding, RaceChecker
from demi.racing.schedules import Schedule, Step
from demi.racing.search import Suspect
from demi.scheduler.execute import Recording, Subject
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.replay import follow, replay_cold
from demi.scheduler.strategies.switch import Switch
from demi.trace.model import CHOSEN, Trace
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.recorded import ORDERS, clues_as_data

RUNS_BEFORE_RESTART = 2000
"""After about so many runs the system is restarted, because its databases are full of dead rows."""
MAX_SWITCH_DEPTH = 60
"""The most events of a request before a switch. A longer request is waiting for something."""
FRESH_ORDERS = 2
"""How many sequential orders get a start of their own. Two requests have no more."""
SIMILAR_POINTS = 3
"""How many switch points are tried after a fresh start because the same event precedes them."""
_ROUTINE_MESSAGE = re.compile(
    r"connect|accepted|fin|tls\?|no tls|startup|authentication|terminate|BEGIN|ROLLBACK|SET|ok (?!SELECT)"
)
"""Messages that say nothing about a race: those that open a connection or acknowledge a statement."""


class ProcessRacer:
    """Runs schedules in a started deployment, and records findings from fresh starts of `target`."""

    is_fresh = False
    switches_when_idle = True

    def __init__(
        self, target: Target, config: Config, system: ProcessBackend, accepted: AcceptedList
    ) -> None:
        self.target = target
        self.config = config
        self.system = system
        self._accepted = accepted
        self.checker = self._make_checker(system.serial)
        self.finds_sources = True
        """False if no run is compared with sequential ones."""
        self._ways: dict[int, Sequence[tuple[int, str]]] = {}
        """For each request, the node and label of its messages when it was last run without a stop."""

    def _make_checker(self, run: SerialRun) -> RaceChecker:
        """Create a checker that compares runs with those of `run` and reports its notices to the world."""
        checker = RaceChecker(run, self._accepted)
        checker.notify = self.system.world.notices.add
        return checker

    def steps(self, scenario: Scenario, first: int) -> tuple[Sequence[Step], Collection[Statement]]:
        """Return the points at which the first request has just reached a server, since the reply is then
        stale when it resumes.
        """
        name = scenario.at_once[first].get("service") or self.system.deployment.service
        service = self.system.world.index[name]
        way = self._ways[first]
        return [Step(depth) for depth, (node, _) in enumerate(way[:-1], 1) if node != service], ()

    def run_concurrently(self, scenario: Scenario, schedule: Schedule) -> ServiceRun:
        """Run a scenario with one switch. A run that fails is made again, to find its source lines."""
        run = self._run(scenario, schedule)
        if self.finds_sources and not hangs(run) and self._fails(scenario, run):
            again = self._run(scenario, schedule, finds_sources=True)
            if not hangs(again) and self._fails(scenario, again):
                return again
        return run

    def _fails(self, scenario: Scenario, run: ServiceRun) -> bool:
        """Return whether a run shows more than a note."""
        return any(found.detail.rank > Grade.NOTE for found in self.check(scenario, run))

    def _run(
        self, scenario: Scenario, schedule: Schedule, finds_sources: bool = False
    ) -> ServiceRun:
        """Run a schedule, restarting the system after a hang or after many runs."""
        system = self.system
        switch = _as_switch(schedule)
        if system.steps - system.steps_at_start > RUNS_BEFORE_RESTART * MAX_SWITCH_DEPTH:
            system.restart()
        run = system.at_once(scenario, switch, finds_sources)
        if not schedule.stops:
            self._ways[schedule.first] = switch.way
        if hangs(run):
            system.restart()
        return run

    def check(self, scenario: Scenario, run: ServiceRun) -> list[Finding]:
        """Return the findings of a run. After a hang no state was read, so none is compared."""
        if not hangs(run):
            return self.checker.findings(scenario, run)
        with self.system.reading_only(()):
            return self._make_checker(self.system.serial).findings(replace(scenario, then=()), run)

    def record(self, suspect: Suspect) -> Trace | None:
        """Return the trace of a suspect from a fresh start, or None if it does not recur."""
        scenario = suspect.finding.scenario
        run = self.run_concurrently(scenario, suspect.schedule)
        stores = [] if hangs(run) else [*self.system.rows]  # A request that hangs may hold a lock.
        checker = self._make_checker(self._with_fresh_starts())
        with self.system.reading_only(stores):
            if not checker.findings(scenario, run):
                return None
        recorded = {
            "program": scenario.as_data(),
            "gave": checker.evidence(scenario),
            "clients": len(scenario.at_once),
            "databases": stores,
            **(
                {"clues": clues_as_data(run), "finding": suspect.finding.headline}
                if run.is_inferred
                else {}
            ),
        }
        config = {**self.config, ORDERS: json.dumps(recorded, separators=(",", ":"))}
        with Subject(self.target, config) as subject:
            return self.find_switch(
                scenario,
                suspect.schedule,
                lambda switch: self._record(subject, scenario, stores, switch),
            )

    def find_switch(
        self, scenario: Scenario, schedule: Schedule, record: Callable[[Switch], Trace | None]
    ) -> Trace | None:
        """Call `record` with switches near that of a schedule, and return the first trace that it gives.

        After a fresh start a request has more events, because it opens connections and loads types. The
        point is therefore recognized by the event before it, and by its distance from the request's end.
        """
        first = schedule.first
        way = self._ways[schedule.first]
        if scenario.first and (trace := record(_as_switch(schedule))):
            return trace
        whole = Switch(MAX_SWITCH_DEPTH, first)
        if trace := record(whole):
            return trace
        before = way[: schedule.stops[0][1]] if schedule.stops else way
        estimate = len(whole.way) - (len(way) - len(before))
        similar = [point for point, event in enumerate(whole.way, 1) if event in before[-1:]]
        similar.sort(key=lambda point: abs(point - estimate))
        nearby = (max(1, estimate + offset) for offset in (0, -1, 1))
        points = dict.fromkeys([*similar[:SIMILAR_POINTS], *nearby])
        return next(filter(None, (record(Switch(point, first)) for point in points)), None)

    def _with_fresh_starts(self) -> SerialRun:
        """Return a backend that restarts the system before the orders that decide a verdict."""
        starts_left = FRESH_ORDERS

        def run(scenario: Scenario, order: Order, variant: int) -> ServiceRun:
            """Make a sequential run, restarting the system first for the first few complete orders."""
            nonlocal starts_left
            if starts_left and variant == PLAIN and len(order) == len(scenario.at_once):
                starts_left -= 1
                self.system.restart()
            return self.system.serial(scenario, order, variant)

        return run

    def _record(
        self, subject: Subject, scenario: Scenario, stores: Sequence[str], switch: Switch
    ) -> Trace | None:
        """Return the trace of a run from a fresh start, if it shows a violation and replays."""
        recording = Recording(subject)
        fresh = ProcessBackend(self.system.deployment, subject, recording)
        fresh.rows = {name: self.system.rows[name] for name in stores}
        fresh.start()
        try:
            fresh.at_once(scenario, switch)
        except TargetError:
            return None  # The caller reports the suspect as unconfirmed.
        violation = fresh.session.violation
        if violation is None or violation.severity is Severity.ACCEPTED:
            return None
        outcome = Outcome(ExitReason.VIOLATION, fresh.session.steps, violation)
        trace = recording.trace(outcome, 0, switch.name)
        if not recurs(subject, trace) or trace.footer is None:
            return None
        extra = {**trace.footer.extra, CHOSEN: _relevant_event_ids(trace, len(scenario.first))}
        return replace(trace, footer=replace(trace.footer, extra=extra))


def recurs(subject: Subject, trace: Trace) -> bool:
    """Return whether a run that has just been recorded shows its violation again from a fresh start.

    Where programs get random addresses, as in Docker, the bytes of their messages differ between runs.
    The order of the events must then suffice, as it does for the user's `demi replay --lenient`.
    """
    if subject.world.capabilities.exact:
        return replay_cold(subject, trace) is None
    with starting_cold(subject.world):
        return is_same_violation(trace.violation, follow(subject, trace)[0].violation)


def hangs(run: ServiceRun) -> bool:
    """Return whether any concurrent request of a run got no response."""
    return any(result is not None and not result.status for result in run.at_once)


def _as_switch(schedule: Schedule) -> Switch:
    """Return the strategy that runs a schedule of at most one stop."""
    return Switch(schedule.stops[0][1] if schedule.stops else MAX_SWITCH_DEPTH, schedule.first)


def _relevant_event_ids(trace: Trace, setup_count: int) -> list[str]:
    """Return the events that pictures show: the concurrent requests, their statements and results."""
    requests = [
        index for index, entry in enumerate(trace.entries) if entry.id.startswith("ext:ask(")
    ]
    entries = trace.entries[requests[setup_count] :] if len(requests) > setup_count else ()
    return [
        entry.id
        for entry in entries
        if not entry.is_timer and not _ROUTINE_MESSAGE.match(entry.name.label or "")
    ]
