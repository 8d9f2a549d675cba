"""Reduce what a search has seen in a long-running system, and repeat it from a fresh start.

A system that has served many runs may differ from a new one: its memory stays, and a restore may be
incomplete. So a failure counts only if it recurs with both its concurrent and its sequential runs made
after a start of their own. The concurrent one is then recorded as an ordinary trace.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from demi.core.branching import starting_cold
from demi.core.errors import TargetError
from demi.core.invariant import Detail, Severity
from demi.core.target import Config, Target
from demi.fuzzer.driver import is_same_violation
from demi.history.serial import PLAIN, Order, Scenario, SerialRun, ServiceRun
from demi.scheduler.execute import Recording, Subject
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.replay import follow, replay_cold
from demi.scheduler.strategies.switch import Switch
from demi.trace.model import CHOSEN, Trace
from demi.webapp.config import RULES
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.recorded import ORDERS
from demi.webapp.verdict import WebChecker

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


@dataclass(frozen=True, slots=True)
class Suspect:
    """A run of the long-running system that no sequential order explains."""

    scenario: Scenario
    detail: Detail
    switch: Switch
    events_left: int
    """How many events the first request had after the switch."""
    hangs: bool
    """Whether a request got no response."""


@dataclass(frozen=True, slots=True)
class Confirmer:
    """Minimizes the anomalies seen in a long-running deployment, and checks that they recur after a fresh
    start.
    """

    target: Target
    config: Config
    system: ProcessBackend
    run_concurrently: Callable[[Scenario, Switch], ServiceRun]
    make_checker: Callable[[SerialRun], WebChecker]

    def confirm(self, suspect: Suspect) -> Trace | None:
        """Return the trace of a minimized scenario that reproduces the suspected anomaly after a fresh
        start, or None if it does not recur.
        """
        scenario, stores = self._minimize(suspect)
        checker = self.make_checker(self._with_fresh_starts())
        if self._check(checker, scenario, stores, suspect.switch) is None:
            return None
        recorded = {
            "program": scenario.as_data(),
            "gave": checker.evidence(scenario),
            "clients": len(scenario.at_once),
            "databases": [*stores],
        }
        config = {**self.config, ORDERS: json.dumps(recorded, separators=(",", ":"))}
        with Subject(self.target, config) as subject:
            return find_switch(
                suspect, lambda switch: self._record(subject, scenario, stores, switch)
            )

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

    def _check(
        self, checker: WebChecker, scenario: Scenario, stores: Sequence[str], switch: Switch
    ) -> Detail | None:
        """Run a scenario concurrently with one switch, reading only `stores`; return its violation,
        if any.
        """
        with self.system.reading_only(stores):
            return checker.verdict(scenario, self.run_concurrently(scenario, switch))

    def _minimize(self, suspect: Suspect) -> tuple[Scenario, Sequence[str]]:
        """Return the scenario without the reads and setup that it does not need, and the stores to read."""
        scenario, stores = suspect.scenario, [*self.system.rows]
        if suspect.hangs:  # the request may hold a lock, so nothing can be read
            scenario, stores = replace(scenario, then=()), []

        def reproduces(smaller: Scenario) -> bool:
            """Return whether a smaller scenario still shows the same anomaly."""
            found = self._check(
                self.make_checker(self.system.serial), smaller, stores, suspect.switch
            )
            return found is not None and found.key == suspect.detail.key

        shown = {left for _, left, _ in suspect.detail.rows}
        needed = tuple(read for read in scenario.then if f"final {read['operation']}" in shown)
        if needed != scenario.then and reproduces(replace(scenario, then=needed)):
            scenario = replace(scenario, then=needed)
        setup = [{"at": position, **request} for position, request in enumerate(scenario.first)]
        for request in reversed(setup):
            rest = [other for other in setup if other is not request]
            if reproduces(replace(scenario, first=tuple(rest))):
                scenario, setup = replace(scenario, first=tuple(rest)), rest
        return scenario, stores

    def _record(
        self, subject: Subject, scenario: Scenario, stores: Sequence[str], switch: Switch
    ) -> Trace | None:
        """Return the trace of a run from a fresh start, if it shows a violation and replays."""
        recording = Recording(subject)
        fresh = ProcessBackend(self.system.deployment, subject, self.config[RULES], recording)
        fresh.rows = {name: self.system.rows[name] for name in stores}
        fresh.start()
        try:
            fresh.at_once(scenario, switch)
        except TargetError:
            return None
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


def find_switch(suspect: Suspect, record: Callable[[Switch], Trace | None]) -> Trace | None:
    """Call `record` with context-switch points near that of a suspected anomaly, and return the first
    trace that it produces, or None.

    After a fresh start a request has more events, because it opens connections and loads types. The
    point is therefore recognized by the event before it, and by its distance from the request's end.
    """
    depth, first = suspect.switch.given
    if suspect.scenario.first and (trace := record(Switch(depth, first))):
        return trace
    whole = Switch(MAX_SWITCH_DEPTH, first)
    if trace := record(whole):
        return trace
    estimate = len(whole.way) - suspect.events_left
    similar = [
        point for point, event in enumerate(whole.way, 1) if [event] == suspect.switch.way[-1:]
    ]
    similar.sort(key=lambda point: abs(point - estimate))
    nearby = (max(1, estimate + offset) for offset in (0, -1, 1))
    points = dict.fromkeys([*similar[:SIMILAR_POINTS], *nearby])
    return next(filter(None, (record(Switch(point, first)) for point in points)), None)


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
