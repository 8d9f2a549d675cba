"""Search an application that runs as processes for violations of the user's own invariants."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from demi.core.target import Config, Target
from demi.history.serial import Scenario, ServiceRun
from demi.racing.schedules import Schedule
from demi.scheduler.execute import Recording, Subject
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.strategies.switch import Switch
from demi.trace.model import Trace
from demi.webapp.multiprocess.backend import NoAnswerError, ProcessBackend
from demi.webapp.multiprocess.builder import StoredDataInvariant
from demi.webapp.multiprocess.crash_story import tell_crash
from demi.webapp.multiprocess.racer import ProcessRacer, recurs
from demi.webapp.multiprocess.recorded import ORDERS


@dataclass(slots=True)
class InvariantSearch:
    """Checks the user's invariants on stored data, in a search's runs and in extra runs with a crash.
    Each violation is confirmed from a fresh start.
    """

    target: Target
    config: Config
    system: ProcessBackend
    racer: ProcessRacer
    invariants: Sequence[StoredDataInvariant]
    unconfirmed: list[str] = field(default_factory=list)
    """The invariants that were violated, but never after a fresh start."""
    _reported: set[str] = field(default_factory=set)

    def check(self, scenario: Scenario, run: ServiceRun, schedule: Schedule) -> Trace | None:
        """Return the trace of the first invariant that a concurrent run violates, unless it is known."""
        for invariant in self.invariants if run.then else ():
            detail = None if invariant.name in self._reported else invariant.evaluate(run.then)
            if detail is not None:
                trace = self.racer.find_switch(
                    scenario,
                    schedule,
                    lambda again: self._record(
                        scenario, lambda fresh: fresh.at_once(scenario, again)
                    ),
                )
                if trace is not None:
                    self._reported.add(invariant.name)
                    return trace
                if invariant.name not in self.unconfirmed:
                    self.unconfirmed.append(invariant.name)
        return None

    def try_crashes(self, scenario: Scenario) -> Iterator[Trace]:
        """Send one request alone, and crash each chosen node after each write that it causes."""
        single = Scenario(scenario.first, scenario.at_once[:1])
        has_crashed: list[bool] = []
        for node in self.system.deployment.crashes:
            writes = 0
            has_crashed[:] = [True]
            while has_crashed[-1]:  # until the request has no further write
                writes += 1

                def run(fresh: ProcessBackend, node: str = node, writes: int = writes) -> None:
                    """Run the request with a crash on a freshly started system, and note whether it
                    crashed.
                    """
                    has_crashed.append(False)
                    has_crashed[-1] = fresh.run_with_crash(single, node, writes)

                trace = self._record(single, run)
                if trace and trace.violation and trace.violation.invariant not in self._reported:
                    self._reported.add(trace.violation.invariant)
                    later, _ = self._run(single, partial(run, writes=writes + 1))
                    yield tell_crash(trace, node, later)
                    return

    def _record(self, scenario: Scenario, run: Callable[[ProcessBackend], object]) -> Trace | None:
        """Make a run from a fresh start; return its trace if it violates an invariant and replays exactly."""
        trace, is_confirmed = self._run(scenario, run, confirms=True)
        return trace if is_confirmed else None

    def _run(
        self, scenario: Scenario, run: Callable[[ProcessBackend], object], confirms: bool = False
    ) -> tuple[Trace, bool]:
        """Make a run from a fresh start. Return its trace and, if asked, whether a violation recurs."""
        stores = self.system.rows
        recorded = {
            "program": scenario.as_data(),
            "clients": len(scenario.at_once),
            "databases": [*stores],
        }
        with Subject(self.target, {**self.config, ORDERS: json.dumps(recorded)}) as subject:
            recording = Recording(subject)
            fresh = ProcessBackend(self.system.deployment, subject, recording)
            fresh.rows = dict(stores)
            fresh.start()
            with suppress(NoAnswerError):
                run(fresh)
            violation = fresh.session.violation
            reason = ExitReason.VIOLATION if violation else ExitReason.STOPPED
            trace = recording.trace(Outcome(reason, fresh.session.steps, violation), 0, Switch.name)
            return trace, confirms and violation is not None and recurs(subject, trace)
