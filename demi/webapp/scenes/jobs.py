"""Start a job before its request has committed, and deliver a task a second time."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from demi.core.invariant import Detail, Severity
from demi.history.serial import OUTGOING, PLAIN, Order
from demi.racing.anomaly import Difference, Grade
from demi.racing.faults import (
    Effect,
    EffectKind,
    Fault,
    FaultChecker,
    FaultFinding,
    FaultKind,
    at,
    count_sent,
    lines_of,
    within,
)
from demi.webapp.scenes.execution import Breakpoint, Mark, RunRecord
from demi.webapp.scenes.fault_runs import FaultRuns, FaultyRun
from demi.webapp.scenes.messages import TASK, Request
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.world import REQUEST_NODES


class EarlyJobTrial:
    """Lets a worker take each job as soon as it is enqueued, if its request commits something later."""

    def __init__(self, runs: FaultRuns) -> None:
        self._runs = runs
        self._effects = runs.own_effects()

    def plan(self) -> Sequence[Fault]:
        first: dict[str, int] = {}
        for index, (effect, entry) in enumerate(self._effects):
            if (
                effect.kind is EffectKind.JOB
                and isinstance(entry, Mark)
                and self._commits_after(index)
            ):
                first.setdefault(effect.name, index)
        return [Fault(FaultKind.EARLY_JOB, str(index)) for index in first.values()]

    def _commits_after(self, index: int) -> list[tuple[Effect, Access]]:
        """Return the commits that follow an effect."""
        later = self._effects[index + 1 :]
        return [(effect, entry) for effect, entry in later if isinstance(entry, Access)]

    def run(self, fault: Fault, breakpoint: Breakpoint | None = None) -> FaultyRun:
        return self._run(int(fault.place), True, PLAIN, breakpoint)

    def _run(
        self, index: int, is_early: bool, variant: int, breakpoint: Breakpoint | None = None
    ) -> FaultyRun:
        """Run the request and one of its jobs, either at once or after the request."""
        number = sum(isinstance(entry, Mark) for _, entry in self._effects[:index])
        requests = [self._runs.request]
        with self._runs.execution(requests, breakpoint, variant) as execution:
            execution.start(0)
            while execution.can_proceed(0) and not (is_early and len(execution.marks) > number):
                execution.proceed(0)
            job = execution.marks[number].effect if len(execution.marks) > number else None
            if job is not None and job.task:
                requests.append(Request(job.task, TASK, body=job.arguments))
                execution.start(1)
            while ready := [other for other in execution.workers if execution.can_proceed(other)]:
                execution.proceed(ready[-1])
            tables = frozenset().union(*(effect.tables for effect, _ in self._commits_after(index)))
            return FaultyRun(execution.record(), requests, tables)

    def check(self, fault: Fault, run: FaultyRun) -> Detail | None:
        index = int(fault.place)
        runs = self._runs
        if fault not in self.plan():
            return None
        job, mark = self._effects[index]
        commits = self._commits_after(index)
        assert isinstance(mark, Mark) and mark.effect is not None
        has_run = len(run.requests) > 1

        @cache
        def late(order: Order, variant: int) -> RunRecord:
            """Return the run in which the job follows its request."""
            return (
                self._run(index, False, variant).record
                if order and has_run
                else runs.sequential(order)
            )

        checker = FaultChecker(
            runs.request.operation,
            lambda order, variant: runs.attempts(late(order, variant)),
            runs.pair.accepted,
            REQUEST_NODES,
        )
        normal = late((0,), PLAIN)
        seen = runs.attempts(run.record)
        expected = runs.attempts(normal)
        has_worked = has_run and expected.statuses[1:] == [200]
        used = {table for access in normal.accesses_of(1) for table in access.statement.tables}
        commit, last = next((entry for entry in commits if entry[0].tables & used), commits[0])
        needed = sorted(commit.tables & used)
        differences = checker.differences(seen.state, (0,)) if has_worked and needed else []
        problem = ""
        if has_worked and seen.statuses[1:] != expected.statuses[1:]:
            problem = f"fails with {run.record.responses[1].error.partition(':')[0]}"
        elif differences:
            problem = f"leaves {differences[0].place} in another state"
        elif has_worked and count_sent(seen.effects) != count_sent(expected.effects):
            problem = "sends something else"
        # The commit ends a transaction that was open at the enqueue if the next statement is inside one.
        following = runs.sequential((0,)).accesses[mark.position :]
        is_open = bool(following and following[0].held_locks) or (
            bool(needed)
            and last.statement.ends_transaction
            and self._is_only_flushed(following, last)
        )
        if not problem and not is_open:
            return None
        enqueued, committed = lines_of(job.frames, commit.frames)
        text = f"{runs.request.operation} enqueues {job.name}{at(enqueued)},"
        text += f" before {commit.name}{at(committed)}."
        severity = Severity.POSSIBLE
        condition = mark.effect.condition
        if problem:
            text += f" If a worker starts it at once, it misses that write and {problem}."
            severity = Severity.POSSIBLE if condition else Severity.FAILURE
        elif has_worked and not needed:
            text += " This is only a note, because the job used none of those tables."
            severity = Severity.NOTE
        else:
            text += f" The job reads {needed[0]}." if needed else " demi could not run the job."
            condition = condition or "the job depends on what that transaction writes"
        finding = FaultFinding(
            f"early job: {job.name.removeprefix('job ')}{within(enqueued)}",
            text,
            severity,
            [Difference(Grade.STATE, job.name, ""), *differences],
            "Enqueue it after the commit, for example with transaction.on_commit or delay_on_commit.",
            condition,
            [job, *_first_read(run.record, needed), commit],
        )
        return checker.describe(finding, seen, expected)

    @staticmethod
    def _is_only_flushed(following: Sequence[Access], commit: Access) -> bool:
        """Return whether all statements from the enqueue to a commit come from the line that commits.

        An ORM that collects its changes sends them only then.
        """
        before = following[: following.index(commit)] if commit in following else ()
        return bool(before) and all(entry.call.frames == commit.call.frames for entry in before)


def _first_read(record: RunRecord, tables: Sequence[str]) -> list[Effect]:
    """Return the job's first statement on some tables, as a site of a report."""
    used = (access for access in record.accesses_of(1) if access.statement.tables & {*tables})
    return [
        Effect(EffectKind.COMMIT, entry.statement.text, record.frames_of(entry), 1)
        for entry in used
    ][:1]


class SecondDeliveryTrial:
    """Runs a task again after it has succeeded, as a broker does that has missed its acknowledgement."""

    def __init__(self, runs: FaultRuns) -> None:
        self._runs = runs

    def plan(self) -> Sequence[Fault]:
        twice = self._runs.pair.sequential((0, 1))
        does_more = twice.writes_of(1) or twice.responses[1].effect_count
        return [Fault(FaultKind.SECOND_DELIVERY)] * bool(
            self._runs.request.method == TASK and does_more
        )

    def run(self, fault: Fault, breakpoint: Breakpoint | None = None) -> FaultyRun:
        requests = [self._runs.request] * 2
        with self._runs.execution(requests, breakpoint) as execution:
            execution.run_alone(0)
            execution.run_alone(1)
            return FaultyRun(execution.record(), requests)

    def check(self, fault: Fault, run: FaultyRun) -> Detail | None:
        runs = self._runs
        operation = self._runs.request.operation
        seen = runs.attempts(run.record)
        once = runs.attempts(runs.sequential((0,)))
        # A job that is enqueued again is delivered twice itself, which its own task must bear.
        sent = [
            name
            for name in count_sent(seen.effects) - count_sent(once.effects)
            if name[:4] != "job "
        ]
        differences = runs.checker.differences(seen.state, (0,))
        if not sent and not differences:
            return None
        what = f"sends {sent[0]}" if sent else f"changes {differences[0].place}"
        is_late = runs.scene.observed.is_redelivered
        reason = (
            "The task asks for late acknowledgement, so its broker may deliver it twice."
            if is_late
            else "This is only a note, because the task does not ask for late acknowledgement."
        )
        finding = FaultFinding(
            f"second delivery: {operation}",
            f"A second delivery of {operation} {what} again. {reason}",
            Severity.FAILURE if is_late else Severity.NOTE,
            [*(Difference(Grade.STATE, OUTGOING + name, "") for name in sent), *differences],
            "Record in the same transaction that this job is done, and do nothing if it is.",
        )
        return runs.checker.describe(finding, seen, once)
