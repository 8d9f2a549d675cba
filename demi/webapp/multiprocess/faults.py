"""Crash an application that runs as processes or lose one of its responses, and record what that shows."""

from __future__ import annotations

import json
from dataclasses import replace

from demi.core.errors import TargetError
from demi.core.invariant import Detail
from demi.fuzzer.driver import RecheckResult
from demi.history.serial import OTHERS, PLAIN, Scenario, ServiceRun
from demi.racing.accepted import AcceptedList
from demi.racing.checker import is_same_anomaly
from demi.racing.faults import Fault, FaultKind
from demi.scheduler.execute import Recording, Subject
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.strategies.switch import Switch
from demi.trace.model import Trace
from demi.webapp.faults import (
    NO_FAULT,
    asking_for,
    check_fault,
    fault_of,
    faults_for,
    split_effects,
    with_effects,
    with_fault,
    without_fault,
)
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.crash_story import begin_with_request
from demi.webapp.multiprocess.racer import ProcessRacer, recurs
from demi.webapp.multiprocess.recorded import ORDERS, outline_of


class FaultTrial:
    """One request with one fault, in the system of a search. `detail` is what it shows."""

    def __init__(self, racer: ProcessRacer, accepted: AcceptedList, scenario: Scenario) -> None:
        self._racer = racer
        self._scenario = scenario
        self._once = racer.checker.serial(without_fault(scenario), (0,), PLAIN)
        self.detail: Detail | None = None
        self._seen = self._run(racer.system)
        if self._seen is not None:
            self.detail = check_fault(
                racer.checker, accepted, self._happened, self._seen, OTHERS[0]
            )

    def _run(self, system: ProcessBackend) -> ServiceRun | None:
        """Make the faulty run, or return None if the request has no such effect or cannot be judged."""
        fault = fault_of(self._scenario.at_once[0])
        _, effects, ends = split_effects(self._once)
        if fault is None or (index := int(fault.place)) >= len(ends):
            return None
        self._happened = self._scenario
        if fault.kind is FaultKind.LOST_RESPONSE:
            return system.run_with_fault(self._scenario, lost_call=effects[index].name)[0]
        run, sent = system.run_with_fault(self._scenario, crash_after=ends[index - 1])
        if run is None:
            return None
        # What was already on its way when the process died has arrived.
        done = effects[: sum(end <= sent for end in ends)]
        self._happened = with_fault(self._scenario, Fault(fault.kind, str(len(done))))
        state, later, _ = split_effects(run)
        return with_effects(state, [*done, *later])

    def record(self) -> Trace | None:
        """Return the trace of the same run from a fresh start, if it shows a finding and replays."""
        racer = self._racer
        seen = self._seen
        assert seen is not None
        request = self._happened.at_once[0]
        attempts = (request, asking_for(request, NO_FAULT))[: len(seen.at_once)]
        recorded = {
            "program": replace(self._happened, at_once=attempts).as_data(),
            "gave": racer.checker.evidence(without_fault(self._scenario)),
            "clients": len(attempts),
            "databases": [*racer.system.rows],
            "faulty": [
                outline_of(split_effects(seen)[0]),
                replace(seen, then=seen.then[-1:]).as_data(),
            ],
        }
        config = {**racer.config, ORDERS: json.dumps(recorded, separators=(",", ":"))}
        with Subject(racer.target, config) as subject:
            recording = Recording(subject)
            fresh = ProcessBackend(racer.system.deployment, subject, recording)
            fresh.rows = dict(racer.system.rows)
            fresh.start()
            try:
                self._run(fresh)
            except TargetError:
                return None
            if (violation := fresh.session.violation) is None:
                return None
            outcome = Outcome(ExitReason.VIOLATION, fresh.session.steps, violation)
            trace = recording.trace(outcome, 0, Switch.name)
            return (
                begin_with_request(trace, len(self._scenario.first))
                if recurs(subject, trace)
                else None
            )


def recheck_fault(
    racer: ProcessRacer, accepted: AcceptedList, scenario: Scenario, recorded: Detail
) -> RecheckResult:
    """Try every fault that a request can suffer now, since an edit may have moved its effects."""
    once, effects, ends = split_effects(racer.checker.serial(without_fault(scenario), (0,), PLAIN))
    if not (once.at_once[0] and once.at_once[0].succeeded):
        return RecheckResult(
            None, 1, f"{scenario.at_once[0]['operation']} is refused even without the fault"
        )
    faults = faults_for(effects[: len(ends)])
    for count, fault in enumerate(faults, 1):
        trial = FaultTrial(racer, accepted, with_fault(scenario, fault))
        if trial.detail is not None and is_same_anomaly(recorded, trial.detail):
            trace = trial.record()
            if trace is None or trace.violation is None:
                return RecheckResult(None, count, "it appeared again, but not after a fresh start")
            detail = replace(trace.violation.detail, key=recorded.key)
            return RecheckResult(replace(trace.violation, detail=detail), count)
    return RecheckResult(None, max(len(faults), 1))
