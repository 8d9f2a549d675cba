"""Prepare the steps of a cluster's finding for runs with another start, or with another program."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from demi.core.branching import SharedStart
from demi.core.clusters.checks import count_confirmation_seconds
from demi.core.clusters.client_lines import OK
from demi.core.clusters.operations import parse_events
from demi.core.events import BACKGROUND, FILL, REQUEST, External, number
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.target import Config
from demi.core.world import now_of
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, is_assumed
from demi.faults.clusters.load import describe_delayed, make_burst
from demi.faults.clusters.points import find_disk_error
from demi.faults.clusters.recorded_injections import read_roles
from demi.faults.clusters.roles import Roles
from demi.faults.declared import list_events
from demi.faults.recognize import is_fault, is_request, kind_of
from demi.history.clusters.calibration import Calibration, read_calibration
from demi.history.clusters.forms import list_forms
from demi.history.clusters.reader import read_steps, with_times
from demi.history.clusters.steps import StepList, WaitStep
from demi.scheduler.clusters.executor import FixedInstructions
from demi.scheduler.clusters.instructions import FollowItems, Instruction, Proceed
from demi.scheduler.clusters.roles import Cluster, list_fixed
from demi.scheduler.execute import Subject, execute
from demi.scheduler.session import Session
from demi.trace.model import Trace

LEAST_WATCH_SECONDS = 5.0
"""A run goes on for at least so long after its last injection, since damage may show late."""
WATCH_FACTOR = 1.5
"""It also goes on for this multiple of the time that the recorded damage took to show."""


@dataclass(frozen=True, slots=True)
class FailingRun:
    """What is needed of a trace to run its steps again, in one of their forms.

    Attributes:
        steps: Its list, with the repairs that the run did not live to see.
        first_roles: Those of the servers at the start of the list.
        watch_seconds: For how long a variation goes on after the list.
        successes: The operations and actions that have succeeded in it, and that this form also makes.
    """

    steps: StepList
    first_roles: Roles
    watch_seconds: float
    successes: frozenset[str]
    seed: int
    start: SharedStart | None
    config: Config


@dataclass(frozen=True, slots=True)
class StepForms:
    """The forms of a finding's list, the one that the minimizer has tested first."""

    runs: tuple[FailingRun, ...]
    calibration: Calibration

    @property
    def counting(self) -> list[FailingRun]:
        """Those that were seen to fail or, if none was, all."""
        return [run for run in self.runs if self.calibration.has_failed(run.steps)] or [*self.runs]

    def find(self, *, has_steady_clients: bool) -> FailingRun:
        """Return a form, or the other one if the list has only that."""
        alike = (run for run in self.runs if run.steps.has_steady_clients == has_steady_clients)
        return next(alike, self.runs[0])


def read_forms(
    subject: Subject, trace: Trace, config: Config, repair_delay: float = LEAST_WATCH_SECONDS
) -> StepForms:
    """Raises TraceError if a trace yields no list. If it has no times, a run has to estimate them.

    The faults that were in force at the end of the trace are repaired `repair_delay` seconds after that.
    """
    if not any(entry.time is not None for entry in trace):
        trace = with_times(trace, _estimate_times(subject, trace))
    header = trace.header
    profile = subject.target.profile(config)
    violation = trace.violation
    waited = count_confirmation_seconds(subject.invariants, violation) if violation else None
    steps = read_steps(trace, list_fixed(profile), waited)
    clients = profile.steady_clients
    forms = list_forms(trace, steps, bool(clients and clients.has_dependent_operations))
    roles = read_roles(trace.entries[: steps.start.position], header.nodes, header.effects)
    lines = (line for entry in trace if entry.name.node == WORKLOAD_CLIENT for line in entry.log)
    successes = list_successes(lines)
    ended = max((entry.time or 0.0 for entry in trace), default=0.0)

    def prepare(form: StepList) -> FailingRun:
        repaired = form.with_repairs(ended + repair_delay)
        made = {*list_actions(form), *(step.operation.name for step in form.operations)}
        owed = successes if form.has_steady_clients else successes & made
        watch = _choose_watch_seconds(repaired)
        return FailingRun(repaired, roles, watch, owed, header.seed, header.shared_start, config)

    listed = next((form for form in forms if not form.has_steady_clients), None)
    return StepForms(tuple(map(prepare, forms)), read_calibration(trace, listed))


def read_failing_run(subject: Subject, trace: Trace, config: Config) -> FailingRun:
    """Return the form that is the likeliest to fail."""
    return read_forms(subject, trace, config).counting[0]


def _choose_watch_seconds(steps: StepList) -> float:
    last = steps.injections[-1] if steps.injections else steps.start
    waited = max(0.0, steps.end.seconds - last.seconds)  # The list itself waits for so long.
    return max(LEAST_WATCH_SECONDS, WATCH_FACTOR * waited) - waited


def _estimate_times(subject: Subject, trace: Trace) -> list[float]:
    """Return the times of a trace's steps at the pace of a healthy cluster."""
    session = Session(subject.world, (), trace.header.seed)
    profile = subject.target.profile(subject.config)
    instructions: list[Instruction] = [
        FollowItems(number(profile.prefix), subject.target),
        Proceed(),
    ]
    strategy = FixedInstructions(session, Cluster(), instructions)
    outcome = execute(subject, strategy, session.seed, steps=len(trace), session=session)
    pace = now_of(subject.world) / max(1, outcome.steps)
    now = 0.0
    times = []
    for position, entry in enumerate(trace, 1):
        now = position * pace if entry.is_timer else now
        times.append(now)
    return times


def list_successes(lines: Iterable[str]) -> frozenset[str]:
    return frozenset(event.name for event in parse_events(lines) if event.status == OK)


def list_actions(steps: StepList) -> dict[str, External]:
    """Return the administrative actions of a list by their names."""
    return name_actions(step.external for step in steps.injections)


def name_actions(events: Iterable[External]) -> dict[str, External]:
    return {name: replace(event, group="") for event in events if (name := action_of(event))}


def list_triggers(steps: StepList) -> list[str]:
    """Return the events for which the recorded run has waited, and the messages that were late."""
    triggers = (step.trigger for step in steps.steps if isinstance(step, WaitStep) and step.trigger)
    events = dict.fromkeys(
        str(one.after) for trigger in triggers for one in (*trigger.earlier, trigger)
    )
    return [*events, *map(describe_delayed, steps.late)]


def find_undeclared(subject: Subject, steps: StepList) -> str:
    """Return a fault, action or input of a list that the target no longer has, or ""."""
    profile = subject.target.profile(subject.config)
    choices = [*list_events(profile.choices, subject.world.names)]
    declared = {*map(name_event, choices)}
    if any(map(is_assumed, choices)):  # A search that assumes a power loss also tears writes.
        declared.add(f"the fault {kinds.TORN_WRITE.declared_name}")
    clients = profile.steady_clients
    declared.update(
        f"the background operation {name}" for name in (clients.background if clients else ())
    )
    if clients is not None and clients.has_bursts:
        declared.add(name_event(make_burst(0)))
    if clients is not None:
        declared.add(f"the input {REQUEST}")
    if clients is not None and clients.can_fill:
        declared.add(f"the input {FILL}")
    if profile.scenarios:  # They may inject any fault or input.
        events = (step.external for step in steps.injections)
        declared.update(
            name_event(one) for one in events if not action_of(one) and one.label != BACKGROUND
        )
    errors = {f"the fault {kind.declared_name}" for kind in (kinds.DISK_ERROR, kinds.DISK_FULL)}
    may_fail_writes = profile.scenarios or declared & errors or any(map(is_assumed, choices))
    points = filter(None, (find_disk_error(step.external) for step in steps.injections))
    if not may_fail_writes and any(point.is_relayed for point in points):
        return f"the fault {kinds.DISK_ERROR.declared_name}"
    # The search adds these by itself, to time a power loss or a crash, and to disturb a client.
    own = kinds.SLOW_DISK, kinds.CONNECTION_FAULT, kinds.DISK_POINT
    events = (step.external for step in steps.injections if kind_of(step.external) not in own)
    needed = (name_event(one) for one in events if is_fault(one) or is_request(one))
    return next((name for name in needed if name not in declared), "")


def name_event(event: External) -> str:
    if action := action_of(event):
        return f"the action {action}"
    if event.label == BACKGROUND:
        return f"the background operation {arguments_of(event).get('name')}"
    kind = kind_of(event)
    return f"the fault {kind.declared_name}" if kind else f"the input {event.label}"
