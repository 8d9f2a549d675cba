"""Try one fault point: repeat the survey up to its call, apply its effect, and wait for the checks."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from enum import Enum
from math import inf
from typing import Any, NamedTuple

from demi.core.branching import (
    SupportsBranching,
    count_system_calls,
    mark_branch_point,
    starting_cold,
)
from demi.core.error_lines import find_first_error
from demi.core.errors import DemiError, TargetError
from demi.core.events import Event, External, Kind, number
from demi.core.exercise import Exercise, UnjudgedRun
from demi.core.invariant import AVAILABLE, CRASH, Violation
from demi.core.phase import set_phase
from demi.core.target import EPISODES
from demi.core.world import Step, supports
from demi.faults import kinds
from demi.faults.arguments import action_of
from demi.faults.clusters.point_remarks import DAMAGED_VALUE, REACHED, has_remark
from demi.faults.clusters.points import FIRST_START, IO_ERROR, AtDiskCall, AtRequest
from demi.faults.kinds import FaultKind
from demi.faults.recognize import is_repair, needs_syncs
from demi.fuzzer.clusters.conclusion import MAX_STEPS, conclude_run
from demi.fuzzer.clusters.points.point_trial import PointTrial
from demi.fuzzer.clusters.points.survey import BOOT, Injections, Survey, make_survey
from demi.fuzzer.clusters.run_verdict import judge_run, judge_violation
from demi.scheduler.clusters.executor import InstructedStrategy
from demi.scheduler.clusters.instructions import Branch, FollowItems, Inject, Instructions, Proceed
from demi.scheduler.clusters.leases import await_recovery, rest_clients
from demi.scheduler.clusters.observed_run import RunObserver, can_observe, list_followed_values
from demi.scheduler.clusters.roles import Cluster, list_fixed
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.outcome import Observer, Observers, Outcome
from demi.trace.model import Trace

MISSED = "its call never came"
CALL_SECONDS = 2.0
"""For so long a trial waits for a call that has not come in its own step."""
NEW_START_SECONDS = 30.0
"""A server that starts anew finds its peers listening, and may wait for them before it gets to the call."""
WORK_SECONDS = 1.0
LEASE_FACTOR = 1.5
"""Another job may return so much later than one that was measured, since sweeps are periodic. A guess."""


class Control(Enum):
    """A run with a plain crash in the place of the point."""

    AFTER_STEP = "after"
    BEFORE_STEP = "before"


class SurveyTask(NamedTuple):
    seed: int
    max_calls: int = 0


class TrialTask(NamedTuple):
    """All that a worker needs for a run. Without a `trial`, that is the survey's run up to its violation.

    Attributes:
        seconds: The real time after which a run is given up.
        examines: A failure also gets a second start, and the controls.
        lease_seconds: For how long to pause and to await a redelivery, if longer than the target says.
    """

    seed: int
    injections: Injections
    trial: PointTrial | None
    seconds: float = inf
    examines: bool = False
    control: Control | None = None
    lease_seconds: float = 0.0

    @property
    def needs_syncs(self) -> bool:
        """Whether the run has a power loss or a failed sync, whose effect depends on what was synced."""
        trial = self.trial
        if trial is not None and (trial.loses_power or trial.point.effect == IO_ERROR):
            return True
        return any(needs_syncs(external) for _, external in self.injections)


@dataclass(frozen=True, slots=True)
class PointResult:
    """How a trial has ended.

    Attributes:
        flaw: Why it was not judged.
        record: What it has tested, as `Exercise.to_saved` returns it, since results are saved as JSON.
        error: What a server has logged when it ended.
        failing_control: The control that fails too. The violation is then that run's.
        control_flaw: Why a control was not judged.
        second_start_helps: For a server that is down or does not serve, and otherwise None.
        calls_before: The system calls of the survey's run before the point.
        calls: Those that the trial and its controls have added, in so many `steps`.
        lease_seconds: The lease that it has measured, with a margin.
    """

    violation: Violation | None = None
    flaw: str = ""
    error: str = ""
    is_examined: bool = False
    failing_control: Control | None = None
    control_flaw: str = ""
    second_start_helps: bool | None = None
    calls_before: int = 0
    calls: int = 0
    steps: int = 0
    record: dict[str, Any] | None = None
    lease_seconds: float = 0.0


def record_of(result: PointResult, task: TrialTask) -> Exercise:
    """Return what a trial has tested. One that has hit its call and then got no verdict is unjudged."""
    record = Exercise.from_saved({key: one for key, one in (result.record or {}).items() if one})
    unjudged = [*record.unjudged]
    if result.violation is not None:
        unjudged = judge_violation(result.violation, task.seed)
    elif result.record is None and result.flaw not in ("", MISSED):
        remedy = "remove that cause; DEMI_SLOWDOWN=4 allows a slow machine four times as long"
        unjudged = [UnjudgedRun(task.seed, result.flaw, remedy)]
    return replace(record, unjudged={run._replace(point=str(task.trial)) for run in unjudged})


def perform(
    subject: Subject, task: SurveyTask | TrialTask
) -> Survey | PointResult | DemiError | None:
    """Do a task in a worker. A survey's error is returned, since the worker may have other work."""
    if supports(subject.world, SupportsBranching):
        subject.world.expect_power_loss(isinstance(task, TrialTask) and task.needs_syncs)
    if isinstance(task, SurveyTask):
        try:
            return make_survey(subject, task.seed, task.max_calls)
        except DemiError as error:
            return copy(error)  # Its traceback would keep the whole run.
    if task.trial is not None and task.trial.is_request:
        # A crash beside its step would be the same fault, so the survey is its only control.
        return replace(_run_trial(subject, task._replace(examines=True)), is_examined=True)
    result = first = _run_trial(subject, task)
    if task.examines and result.violation is not None:
        result = _with_controls(subject, task, result)
    runs = 2 + len(Control) if task.examines else 1  # An examination repeats the trial.
    return replace(
        result,
        is_examined=task.examines,
        calls_before=first.calls_before,
        calls=runs * first.calls,
        steps=runs * first.steps,
    )


def record_trial(
    subject: Subject, task: TrialTask, *, locate: bool = False, expected: Violation | None = None
) -> Trace:
    """Make a run from a cold start, and return its trace, with the copies of the values `expected` names."""
    recording = Recording(subject, locate)
    follows_copies = expected and list_followed_values(expected) and can_observe(subject)
    watchers = [RunObserver(subject.world, expected)] if expected and follows_copies else []
    if watchers and supports(subject.world, SupportsBranching):
        # A watched run must not begin again in its middle, as an unprepared one does at such a fault.
        subject.world.expect_power_loss(task.needs_syncs)
    with starting_cold(subject.world):
        run = _TrialRun(subject, task._replace(seconds=inf))
        outcome = run.make(Observers(*watchers, recording))
    trace = recording.trace(outcome, task.seed, EPISODES)
    return watchers[0].finish(trace) if watchers and trace.violation else trace


def read_error(violation: Violation, last_lines: Sequence[str]) -> str:
    """Return the error with which a server has ended, given the log of the last step, or ""."""
    if violation.invariant != CRASH:
        return ""
    return find_first_error(last_lines) or violation.detail.text.rpartition(" / ")[2]


def _run_trial(subject: Subject, task: TrialTask) -> PointResult:
    run = _TrialRun(subject, task)
    try:
        return run.with_cost(run.check())
    except DemiError as error:
        return PointResult(flaw=error.what)
    finally:
        set_phase("")


def _with_controls(subject: Subject, task: TrialTask, result: PointResult) -> PointResult:
    assert result.violation is not None
    for control in Control:
        found = _run_trial(subject, task._replace(control=control))
        if found.violation is not None and found.violation.invariant == result.violation.invariant:
            return replace(found, failing_control=control)
        flaw = f"it shows {found.violation.fingerprint}" if found.violation else found.flaw
        if flaw and result.violation.detail.key == DAMAGED_VALUE:
            return PointResult(flaw=flaw)  # The operation may return errors instead of raising.
        if flaw:
            return replace(result, control_flaw=flaw)
    return result


class _TrialRun(InstructedStrategy):
    def __init__(self, subject: Subject, task: TrialTask) -> None:
        self._profile = profile = subject.target.profile(subject.config)
        super().__init__(
            subject.session(task.seed), Cluster(list_fixed(profile), clients=profile.steady_clients)
        )
        self._subject = subject
        self._task = task
        self._deadline = time.monotonic() + task.seconds
        self._pending = dict(task.injections)
        self._repeated: list[External] = []
        assert profile.steady_clients is not None
        self._clients = profile.steady_clients
        self._lease_seconds = max(task.lease_seconds, self._clients.recovery_seconds)
        self._is_reached = False
        self._recovered_after = 0.0
        self._calls_before = self._steps_before = 0
        self._has_missed = self._is_complete = False

    def make(self, observer: Observer | None = None) -> Outcome:
        world = self._subject.world
        if supports(world, SupportsBranching):
            world.shared_start = None
            world.expect_repeats(self._session.seed)
        outcome = self._execute(observer)
        if self._has_missed:
            return outcome
        return conclude_run(self._subject, self, outcome, observer, self._lease_seconds)

    def _execute(self, observer: Observer | None = None) -> Outcome:
        session = self._session
        return execute(
            self._subject, self, session.seed, steps=MAX_STEPS, observer=observer, session=session
        )

    def check(self) -> PointResult:
        session = self._session
        outcome = self.make()
        if (violation := outcome.violation) is None:
            return PointResult(flaw=MISSED) if self._has_missed else self._judge(outcome)
        error = read_error(violation, session.log.entry.lines)
        result = PointResult(violation, error=error)
        is_down = violation.invariant in (CRASH, AVAILABLE) and violation.detail.nodes
        if self._task.examines and is_down:
            with suppress(DemiError):
                return replace(result, second_start_helps=self._start_again(violation))
        return result

    def _find_flaw(self, outcome: Outcome) -> str:
        if outcome.costly_wait:
            return outcome.costly_wait
        if not (self._is_complete and self.executor.has_recovered()):
            return "the servers neither recovered nor failed a check"
        stopped = self._session.stopped_checks()
        return next((f"the check {name} gave up: {why}" for name, why in stopped), "")

    def _judge(self, outcome: Outcome) -> PointResult:
        record = judge_run(self._session, self._profile, outcome)
        if record.lease_seconds:
            record.lease_seconds = self._lease_seconds
        return PointResult(
            flaw=self._find_flaw(outcome),
            record=record.to_saved(),
            lease_seconds=self._estimate_lease(),
        )

    def _estimate_lease(self) -> float:
        """Return 0 unless this trial is at a request, and the target has left its limit to demi."""
        trial = self._task.trial
        is_open = trial is not None and trial.is_request and self._clients.is_recovery_assumed
        return round(LEASE_FACTOR * self._recovered_after) if is_open else 0.0

    def with_cost(self, result: PointResult) -> PointResult:
        return replace(
            result,
            calls_before=self._calls_before,
            calls=count_system_calls(self._subject.world) - self._calls_before,
            steps=self._session.steps - self._steps_before,
        )

    def _start_again(self, violation: Violation) -> bool:
        """Continue a failed run with one more start, and return whether it then recovers."""
        session = self._session
        world = self._subject.world
        assert self._task.trial is not None
        is_crash = violation.invariant == CRASH
        node = violation.detail.nodes[0] if is_crash else self._task.trial.node

        def instructions() -> Instructions[None]:
            yield Inject(kinds.CRASH.at(node, group="again"))
            yield Inject(kinds.RESTART.at(node, group="again"))
            yield from self._repair()
            yield from self._recover()

        pending = Step((int(Kind.START), -1, -1, 0))
        pending.sent = [event for event in world.enabled() if event[0] == Kind.DELIVER]
        session.violation = None
        session.invariants = self._subject.invariants
        self._deadline = time.monotonic() + self._task.seconds
        self.begin(world, session.seed, pending)
        self.executor.follow(instructions())
        return self._execute().violation is None and self.executor.has_recovered()

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if time.monotonic() > self._deadline:
            raise TargetError(f"it took more than {self._task.seconds:.0f} s")
        if last is not None and last.remarks and has_remark(last.remarks, REACHED):
            self._is_reached = True
        return super().choose(enabled, last)

    def instructions(self) -> Instructions[None]:
        if (trial := self._task.trial) is None:
            yield from self._repeat(0, MAX_STEPS)
            return
        if trial.checkpoint_step is not None:
            yield from self._repeat(0, trial.checkpoint_step)
            mark_branch_point(self._subject.world)
        yield from self._repeat(self._session.steps, trial.step)
        yield Branch(is_last=True)
        self._calls_before = count_system_calls(self._subject.world)
        self._steps_before = self._session.steps
        if not (yield from self._disturb(trial)):
            self._has_missed = True
            return
        yield from self._repair()
        if not (yield from self._await_recovery()):
            return
        self._recovered_after = self.executor.seconds - self.executor.last_disturbed
        self._is_complete = trial.is_request or (yield from self._use_again(trial))

    def _await_recovery(self) -> Instructions[bool]:
        assert self._task.trial is not None
        # A rest suspends the deadlines, so only a pause has one under a limit that the user has stated.
        if self._task.lease_seconds or self._task.trial.is_pause_for_lease:
            yield from rest_clients(self.executor, self._lease_seconds)
        return (yield from self._recover())

    def _repeat(self, first: int, end: int) -> Instructions[None]:
        """Repeat some steps of the survey."""
        session = self._session
        shift = session.steps - first

        def is_due() -> bool:
            return session.steps - shift >= end or session.steps - shift in self._pending

        while (step := session.steps - shift) < end:
            if event := self._pending.pop(step, None):
                self._repeated.append(event)
            if not (yield Inject(event, is_recorded=True) if event else Proceed(until=is_due)):
                raise TargetError("the run of the survey does not repeat; try demi check")

    def _disturb(self, trial: PointTrial) -> Instructions[bool]:
        """Apply the point or the control. Return False if the point's call never came."""
        control = self._task.control
        point = trial.point
        stop = kinds.POWER_LOSS if trial.loses_power else kinds.CRASH
        if isinstance(point, AtRequest) and trial.is_pause_for_lease:
            point = replace(point, seconds=self._lease_seconds)
        if control is None:
            yield Inject(point.at(trial.node))
        if control is not Control.BEFORE_STEP and trial.step != BOOT:
            yield from self._repeat(trial.step, trial.step + 1)
        if control is not None:
            yield from self._crash(trial.node, "control", stop)
            return True
        seconds = NEW_START_SECONDS if trial.point.starts_anew else CALL_SECONDS
        if not (self._is_reached or (yield Proceed(seconds, lambda: self._is_reached))):
            return False
        if trial.loses_power and isinstance(point, AtDiskCall):
            yield Proceed(
                point.seconds_after_error / 2, is_limit=True
            )  # before the point's own kill
            yield from self._crash(trial.node, "power", stop)
        return True

    def _crash(self, node: str, group: str, stop: FaultKind = kinds.CRASH) -> Instructions[None]:
        if (yield Inject(stop.at(node, group=group))):
            yield Inject(kinds.RESTART.at(node, group=group))

    def _repair(self) -> Instructions[None]:
        """End the survey's faults, and finish an interrupted start."""
        groups = {event.group for event in self._repeated}
        for event in self._pending.values():
            if is_repair(event) and event.group in groups:
                yield Inject(event)
        if self._task.trial is not None and self._task.trial.point.phase == FIRST_START:
            done = {event.id for event in self._repeated}
            items = number(self._profile.prefix)
            rest = [one for one in items if not (isinstance(one, External) and one.id in done)]
            yield FollowItems(rest, self._subject.target)

    def _recover(self) -> Instructions[bool]:
        return await_recovery(self.executor, WORK_SECONDS)

    def _use_again(self, trial: PointTrial) -> Instructions[bool]:
        """Repeat an interrupted action, and restart once more. Return True if the cluster recovers.

        Leftovers may harm only the next use.
        """
        for event in self._repeated[-1:]:
            if action_of(event):
                yield Inject(event)
                yield from self._recover()
        yield from self._crash(trial.node, "restart")
        if postfix := self._profile.postfix:
            yield from self._recover()
            items = number((*self._profile.prefix, *postfix))
            yield FollowItems(items[-len(postfix) :], self._subject.target)
        return (yield from self._recover())
