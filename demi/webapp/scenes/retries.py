"""Crash a request between two effects or lose the response of one of its calls, and let its client retry."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from demi.core.invariant import Detail
from demi.databases.model import SceneError
from demi.racing.faults import EffectKind, Fault, FaultKind, Sweep, plan_faults
from demi.webapp.scenes.capture.tasks import is_named_like_sweeper
from demi.webapp.scenes.execution import Breakpoint, Execution, Mark
from demi.webapp.scenes.fault_runs import FaultRuns, FaultyRun, effects_in
from demi.webapp.scenes.messages import FIRST_REFUSAL_STATUS, TASK, Request
from demi.webapp.scenes.racing_request import Access

POLLS_MAX = 30
_NO_ARGUMENTS = b"[[], {}]"
_LIST_SWEEPERS = Request(TASK, TASK)


def _has_reached(pending: Access, place: Access) -> bool:
    """Return whether a request has reached or passed the statement at which its crash is planned.

    A statement that is not counted, such as a read that fills a cache, has the ordinal of the next one,
    although a mail or a call may lie between them.
    """
    is_same = pending.ordinal == place.ordinal and pending.statement.verb == place.statement.verb
    return is_same or pending.ordinal > place.ordinal


class RetryTrial:
    """The crashes and lost responses of one request. `is_complete` is False if a limit drops some."""

    def __init__(self, runs: FaultRuns) -> None:
        self._runs = runs
        self._effects = runs.own_effects()
        # Nobody repeats a function, a command, or a task that is acknowledged before it runs.
        self._is_retried = runs.request.is_http or runs.scene.observed.is_redelivered
        self._faults, self.is_complete = plan_faults(
            [e for e, _ in self._effects], self._is_retried
        )

    def plan(self) -> Sequence[Fault]:
        return self._faults

    def run(self, fault: Fault, breakpoint: Breakpoint | None = None) -> FaultyRun:
        requests = [self._runs.request] * 2
        with self._runs.execution(requests, breakpoint) as execution:
            self._inject(execution, fault)
            return FaultyRun(execution.record(), requests)

    def check(self, fault: Fault, run: FaultyRun) -> Detail | None:
        seen = self._runs.attempts(run.record)
        return self._runs.checker.check(fault, seen, lambda: self._sweep(fault))

    def _inject(self, execution: Execution, fault: Fault) -> None:
        """Run the first attempt with a fault and, if it fails, the second without."""
        index = int(fault.place)
        place = self._effects[index][1] if index < len(self._effects) else None
        if isinstance(place, Mark):
            earlier = sum(isinstance(entry, Mark) for _, entry in self._effects[:index])
            execution.fault = fault.kind, earlier
        execution.start(0)
        worker = execution.workers[0]
        while worker.pending is not None:
            if isinstance(place, Access) and _has_reached(worker.pending, place):
                execution.crash(0)
            else:
                execution.proceed(0)
        assert worker.response is not None
        has_failed = worker.response.status >= FIRST_REFUSAL_STATUS and self._runs.request.is_http
        if has_failed or not worker.response.status:
            execution.start(1)
            polls = 0
            while (access := execution.workers[1].pending) is not None:
                polls += access.call.has_slept
                if polls > POLLS_MAX:
                    raise SceneError("its retry waits for a lock that the first attempt has left")
                execution.proceed(1)

    def _sweep(self, fault: Fault) -> Sweep:
        """Repeat a faulty run, and then run the tasks that a schedule may start."""
        requests = [*[self._runs.request] * 2, _LIST_SWEEPERS]
        # The next run of a job without arguments does the work of one that was lost.
        made_up = [
            effect
            for effect, entry in self._effects
            if isinstance(entry, Mark) and entry.effect and entry.effect.arguments == _NO_ARGUMENTS
            if fault.kind is FaultKind.CRASH and effect.kind is EffectKind.JOB
        ]
        with self._runs.execution(requests) as execution:
            names = execution.run_alone(2).body or ()
            if names:
                self._inject(execution, fault)
            with suppress(SceneError):  # A task may need more than this scene has.
                for name in names:
                    requests.append(
                        Request(name, name.partition(" ")[0].upper(), body=_NO_ARGUMENTS)
                    )
                    execution.run_alone(len(requests) - 1)
            record = execution.record()
        swept = [effect for effect, _ in effects_in(record) if effect.request > 2]
        active = {effect.request for effect in swept if effect.kind is not EffectKind.COMMIT}
        tables = {
            table
            for access in record.accesses
            if access.request in active
            or (access.request > 2 and is_named_like_sweeper(requests[access.request].operation))
            for table in access.statement.reads
        }
        return Sweep([*made_up, *swept], tables)
