"""Present a run with a fault as a `World`, so that it can be recorded, viewed, replayed and debugged.

Such a run has no choices. It is made as a whole when the world is reset, and its steps are then taken one
by one: the writes, the calls, mails and jobs that go to the node `outside`, and the fault itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from hashlib import blake2b

import msgspec

from demi.core.errors import TargetError
from demi.core.events import Event, Kind
from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Config
from demi.core.world import Step
from demi.interpose.network.model import timer_slot
from demi.racing.checker import INVARIANT
from demi.racing.faults import Fault, FaultKind
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.base import make_strategy
from demi.trace.model import Trace
from demi.webapp.scenes.execution import Mark
from demi.webapp.scenes.fault_runs import FaultRuns, FaultTrial, FaultyRun
from demi.webapp.scenes.increments import IncrementTrial
from demi.webapp.scenes.jobs import EarlyJobTrial, SecondDeliveryTrial
from demi.webapp.scenes.pair import make_profile
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.retries import RetryTrial
from demi.webapp.scenes.world import REQUEST_NODES, SceneWorld

OUTSIDE = "outside"
INVARIANT_DOC = "a request has the same effects with a fault as without"
_STRATEGY = "fifo"


def read_fault(config: Config) -> Fault:
    """Return the fault that the settings of a trace name. Raises TargetError."""
    try:
        fault = Fault.parse(config["fault"])
        if (
            fault.kind not in (FaultKind.SECOND_DELIVERY, FaultKind.INCREMENT)
            and int(fault.place) < 0
        ):
            raise ValueError
    except ValueError:
        raise TargetError(f"the trace is invalid: it names the fault {config['fault']!r}") from None
    return fault


def make_trial(runs: FaultRuns, kind: FaultKind) -> FaultTrial:
    """Return the trial that injects a kind of fault."""
    if kind is FaultKind.EARLY_JOB:
        return EarlyJobTrial(runs)
    if kind is FaultKind.SECOND_DELIVERY:
        return SecondDeliveryTrial(runs)
    return IncrementTrial(runs) if kind is FaultKind.INCREMENT else RetryTrial(runs)


def fault_invariants(config: Config) -> list[Invariant]:
    """Return the invariant of a run with a fault."""

    def check(view: View) -> Detail | None:
        """Check the run after its last step."""
        assert isinstance(view, FaultWorld)
        return view.check() if view.quiescent() else None

    return [StateInvariant(INVARIANT, INVARIANT_DOC, check, local=True)]


def record_fault(runs: FaultRuns, fault: Fault) -> Trace:
    """Run and check a fault, and return its trace."""
    config = msgspec.structs.replace(runs.pair.config, fault=str(fault)).as_settings()
    target = replace(
        runs.pair.target, make=lambda config: FaultWorld(runs, fault), invariants=fault_invariants
    )
    with Subject(target, config) as subject:
        recording = Recording(subject)
        outcome = execute(
            subject, make_strategy(_STRATEGY, make_profile(config)), 0, observer=recording
        )
        return recording.trace(outcome, 0, _STRATEGY)


class FaultWorld(SceneWorld):
    """The request `A` with a fault. `B` is its retry, its job, or demi's own increment."""

    def __init__(self, runs: FaultRuns, fault: Fault) -> None:
        super().__init__(runs.scene, runs.pair.start, runs.pair.requests, None)
        self.names = (*self.names, OUTSIDE)
        self.touched = range(len(self.names))
        self._fault = fault
        self._trial = make_trial(runs, fault.kind)
        self._run: FaultyRun | None = None
        self._steps: dict[Event, Access | Mark] = {}
        self._taken = 0

    def reset(self, seed: int) -> Step:
        run = self._run = self._trial.run(self._fault, self.breakpoint)
        self._steps, self._taken, counts = {}, 0, Counter[tuple[int, int, int]]()
        for entry in run.record.timeline():
            if isinstance(entry, Mark) and entry.effect is None:
                channel = int(Kind.TIMER), entry.request, timer_slot(entry.label)
            elif isinstance(entry, Mark):
                channel = int(Kind.DELIVER), len(self.names) - 1, entry.request
            elif (
                entry.statement.writes
                or entry.statement.ends_transaction
                or entry.statement.tables & run.tables
            ):
                channel = int(Kind.DELIVER), self._node_of[entry.link.database], entry.request
            else:
                continue
            self._steps[(*channel, counts[channel])] = entry
            counts[channel] += 1
        return self._offer_next((int(Kind.START), -1, 0, 0))

    def _offer_next(self, event: Event, involved: Sequence[int] = ()) -> Step:
        """Return the step of an event, which enables the following one."""
        following = self.enabled()
        timers = [other for other in following if other[0] == Kind.TIMER]
        return Step(event, sent=[] if timers else following, armed=timers, involved=involved)

    def check(self) -> Detail | None:
        """Return what is wrong with the finished run."""
        assert self._run is not None
        return self._trial.check(self._fault, self._run)

    def call_of(self, event: Event) -> tuple[int, int]:
        entry = self._steps[event]
        return entry.request, entry.call if isinstance(entry, Mark) else entry.call.number

    def enabled(self) -> list[Event]:
        return [*self._steps][self._taken : self._taken + 1]

    def allowed(self, event: Event) -> bool:
        return event in self.enabled()

    def take(self, event: Event) -> Step:
        self._taken += 1
        return self._offer_next(event, (self._steps[event].request,))

    def state(self, node: int) -> dict[str, object]:
        """Return the status of a request, or what a database or the outside has received."""
        assert self._run is not None
        events = [*self._steps]
        if node >= len(REQUEST_NODES):
            received = (self.label(event) for event in events[: self._taken] if event[1] == node)
            return {"received": dict(Counter(received))}
        own = [n for n, event in enumerate(events) if self._steps[event].request == node]
        response = self._run.record.responses.get(node)
        if response is None:
            return {}
        status = f"answered {response.status}" if response.status else "crashed"
        if own and self._taken <= own[-1]:
            status = "runs" if self._taken > own[0] else "not sent"
        return {"request": self._run.requests[node].operation, "status": status}

    def quiescent(self) -> bool:
        return self._taken == len(self._steps)

    def digest(self) -> bytes:
        history = [self.fingerprint(event) for event in self._steps][: self._taken]
        return blake2b(repr((history, self.enabled())).encode(), digest_size=16).digest()

    def label(self, event: Event) -> str:
        entry = self._steps[event]
        return entry.label if isinstance(entry, Mark) else entry.statement.label

    def fingerprint(self, event: Event) -> object:
        entry = self._steps[event]
        return entry.label if isinstance(entry, Mark) else entry.statement.text

    def payload(self, event: Event) -> dict[str, str]:
        entry = self._steps[event]
        if isinstance(entry, Mark):
            return {"at": " < ".join(entry.frames[:2])}
        assert self._run is not None
        return {
            "at": " < ".join(self._run.record.frames_of(entry)[:2]),
            "sql": entry.statement.text,
        }
