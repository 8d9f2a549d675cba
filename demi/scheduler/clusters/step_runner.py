"""Run a list of steps, in a run that may go differently than the recorded one. This is its only runner.

A step comes at its time, but after the operations that had succeeded before it. A wait moves all later steps
to its event, and an election gives the recorded winner's steps to the actual one. `export/scenario.py` prints
the same rules.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from demi.core import world
from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.client_lines import LISTED, OK, PROBES, READS, REREADS
from demi.core.clusters.operations import Call, list_scalars
from demi.core.clusters.triggers import AtEvent, AtStep, Trigger
from demi.core.events import FILL, REST, External
from demi.core.log_lines import classify_line, has_line
from demi.faults.clusters.load import (
    delay_messages,
    describe_delayed,
    let_overtake,
    order_backlog,
    redraw,
    set_alarm,
    switch_load,
)
from demi.faults.clusters.roles import Message
from demi.faults.clusters.run_recorder import RunRecorder
from demi.faults.clusters.upgrades import UpgradeOrder, changes_command
from demi.faults.recognize import is_fault, is_repair, needs_message
from demi.history.clusters.steps import (
    INSTANT_SECONDS,
    InjectionStep,
    OperationStep,
    RoleStep,
    Step,
    StepList,
    WaitStep,
    classify_event,
)
from demi.scheduler.clusters.given_calls import RESPONSE_SECONDS, GivenCall, GivenCalls
from demi.scheduler.clusters.instructions import (
    MESSAGE_PATIENCE_SECONDS,
    Branch,
    EndSharedStart,
    FollowSteps,
    Inject,
    Instructions,
    Proceed,
    Recover,
    Renew,
    TakeSteps,
)
from demi.scheduler.clusters.roles import Cluster, RoleMap, find_renamings, rename_nodes
from demi.scheduler.clusters.triggers import TriggerWatch
from demi.scheduler.session import Session

LEAST_ALARM_SECONDS = 1e-4
LEADER_SECONDS = 10.0
"""If a server led in the recorded run, the roles are assigned once one leads, or after so long."""
CHECKPOINT_WRITES = 40
"""A fill of so many writes gets a checkpoint, from which lists go on that differ only in their later steps.
In the tutorial's store, repeating a smaller one costs less than the checkpoints that no list uses."""
LASTING_SECONDS = 2.0
INTACT_SECONDS = 3.0
MAX_REREADING_SECONDS = 60.0
"""Reads alone go on until they have shown a loss, or all data, for so long. The numbers are guesses."""


class RunInProgress(Protocol):
    """What the runner reads of the `ClusterExecutor` that carries out its instructions."""

    session: Session
    recorder: RunRecorder
    triggers: TriggerWatch
    upgrades: UpgradeOrder
    last_step: world.Step
    last_message: Message | None

    @property
    def seconds(self) -> float: ...

    @property
    def patience(self) -> float: ...

    def has_delayed(self, kind: Message) -> bool: ...

    def is_delayed_message_next(self) -> bool: ...


@dataclass(slots=True)
class StepsTaken:
    """How a run has followed a list.

    Attributes:
        positions: For the index of each step that has happened, the number of the run's steps before it.
        missed: The triggers that have not come.
        vain_waits: The groups of the steps that have waited for those.
        missed_leader: The faults that were meant for the leader, while none was recognized.
        unacknowledged: The arguments of the operations that had not succeeded when the list ended.
        has_other_course: The generator might never have chosen these operations, so a failure means nothing.
        has_read_no_loss: Reads alone have shown no loss, so any later one is due to the confirmation.
    """

    positions: dict[int, int] = field(default_factory=dict)
    missed: list[str] = field(default_factory=list)
    vain_waits: list[str] = field(default_factory=list)
    missed_leader: list[External] = field(default_factory=list)
    unacknowledged: list[object] = field(default_factory=list)
    has_other_course: bool = False
    has_read_no_loss: bool = False


def _is_same_fault(earlier: Step, later: Step) -> bool:
    """The cuts of an isolation stay together, also if a message has set the first one off a little early."""
    if not isinstance(later, InjectionStep) or later.follows is not None:
        return False
    is_injection = isinstance(earlier, InjectionStep)
    return is_injection and (earlier.group, earlier.seconds) == (later.group, later.seconds)


class StepRunner:
    """Follows a list in a cluster that is ready."""

    def __init__(self, executor: RunInProgress, cluster: Cluster, steps: StepList) -> None:
        self._executor = executor
        self._cluster = cluster
        self._steps = steps
        self._tracker = executor.recorder.tracker
        self.taken = StepsTaken()
        self._roles = RoleMap(cluster, executor.session.world.names)
        self._has_clients = cluster.clients is not None and not steps.has_steady_clients
        self._has_roles_from_steps = False
        faults = (step for step in steps.injections if is_fault(step.external))
        first = next(faults, None) if steps.hits_leader_first else None
        self._fallback_victim = steps.find_victim(first.group) if first else ""
        """The recorded server whose part the leader gets at the next fault."""
        self._shift = executor.seconds - steps.start.seconds
        self._clients = GivenCalls(executor.session, cluster.effects)
        self._calls: dict[Call, GivenCall] = {}
        """What has become of each recorded call."""
        self._leader = self._tracker.elected
        self._hit = set[str]()
        self._repaired: set[str] = set()
        self._delayed: list[Message] = []
        self._elections: list[tuple[float, str]] = []
        self._lines: list[tuple[float, str]] = []
        self._events: list[tuple[float, Message | None]] = []

    def follow(self, instruction: FollowSteps) -> Instructions[None]:
        """Yield the instructions up to the confirmation."""
        steps = self._steps
        yield from self._begin()
        for index, step in enumerate(steps.steps):
            if isinstance(step, WaitStep):
                yield from self._wait(step)
                continue
            if isinstance(step, RoleStep):
                yield from self._assign_roles(step)
                continue
            if not (index and _is_same_fault(steps.steps[index - 1], step)):
                yield from self._reach(step)
            self.taken.has_other_course = instruction.keeps_rounds and self._has_other_course()
            self.taken.positions[index] = -1  # It stays so if the run fails in this very step.
            if (yield from self._perform(step)):
                self.taken.positions[index] = self._executor.session.steps - 1
            else:
                del self.taken.positions[index]
            self._events.clear()
            if index + 1 == steps.shared_steps:
                yield EndSharedStart()
        yield from self._reach(steps.end)
        yield from self._proceed(RESPONSE_SECONDS, lambda: all(map(self._has_ended, self._calls)))
        self._note_delays()
        calls = (given.call for given in self._calls.values())
        failed = [call.arguments for call in calls if call and call.status != OK]
        self.taken.unacknowledged = [*list_scalars(failed)]
        yield from self._delay(())
        self.taken.has_other_course = instruction.keeps_rounds and self._has_other_course()
        if steps.has_confirmation:
            yield from self._begin_confirmation(instruction)

    def _begin(self) -> Instructions[None]:
        steps = self._steps
        # The steady clients still work, and so show who leads.
        if isinstance(steps.start, RoleStep):
            yield from self._assign_roles(steps.start)
        # A repair whose fault has preceded the list belongs to that fault's servers, whoever leads later.
        firsts = {step.group: step.external for step in reversed(steps.injections)}
        for repair in filter(is_repair, firsts.values()):
            self._roles.rename(repair)
        self._swap(steps.start.leader, self._tracker.leader_name)
        yield from self._inject(switch_load(LISTED))
        if steps.draws:
            yield from self._inject(redraw(steps.draws))
        if steps.keeps_reading:
            yield from self._inject(switch_load(READS))
        if steps.overtaking is not None:
            yield from self._inject(let_overtake(steps.overtaking))
        yield from self._delay(steps.late)

    def _begin_confirmation(self, instruction: FollowSteps) -> Instructions[None]:
        if instruction.renews_clients:
            yield Renew()
        if self._steps.rereads:
            self.taken.has_read_no_loss = not (yield from self._reread())
        yield from self._inject(switch_load(PROBES))

    def _reread(self) -> Instructions[bool]:
        """Let the clients only read, and return whether that shows a lasting loss."""
        session = self._executor.session
        checks = list_workload_checks(session.invariants)

        def is_lost() -> bool:
            return any(check.sees_loss(session.view) for check in checks)

        def has_result() -> bool:
            return is_lost() or all(check.has_read_everything(session.view) for check in checks)

        yield from self._inject(switch_load(REREADS))
        if (yield from self._await_lasting(is_lost, has_result)):
            return True
        # What a client's library remembers can hide the loss, as in `end_run`.
        return (yield Renew()) and (yield from self._await_lasting(is_lost, has_result))

    def _await_lasting(
        self, is_lost: Callable[[], bool], has_result: Callable[[], bool]
    ) -> Instructions[bool]:
        end = self._executor.seconds + MAX_REREADING_SECONDS
        while (left := end - self._executor.seconds) > 0:
            if not (yield from self._proceed(left, has_result)):
                break
            if not (yield from self._proceed(INTACT_SECONDS, is_lost)):
                break
            if not (yield from self._proceed(LASTING_SECONDS, lambda: not is_lost())):
                return True
        return False

    def _has_other_course(self) -> bool:
        """Return whether a result differs after which the generator might have chosen other operations."""
        operations = self._steps.operations
        last_of_round = {step.round: step for step in operations}
        for step in operations:
            recorded = step.call
            given = self._calls.get(step.call)
            call = given and given.call
            # A refusal may be what has ended its round.
            matters = last_of_round[step.round] is not step or recorded.result is False
            if not (call and call.ended and recorded.ended):
                continue
            if call.status != recorded.status or (matters and call.result != recorded.result):
                return True
        return False

    # ---- performing

    def _assign_roles(self, step: RoleStep) -> Instructions[None]:
        executor = self._executor
        tracker = self._tracker
        if step.awaits_recovery:
            yield Recover(max(0.0, self._seconds_until(step)), executor.patience)
            self._read_output()
        else:
            yield from self._sleep(self._seconds_until(step))
        if step.roles.leader:
            yield from self._proceed(LEADER_SECONDS, lambda: tracker.leader is not None)
        self._catch_up_with(step)
        replicas = self._cluster.replicas
        fitting = find_renamings(replicas, step.roles, tracker.roles(), self._roles.names)
        self._roles.assign(fitting[step.choice % len(fitting)])
        self._has_roles_from_steps = False

    def _follow_leader(self, step: Step) -> None:
        """Give the part of the recorded leader to the server that leads now."""
        if self._has_roles_from_steps:  # The last known leader may be long deposed.
            return
        leader = self._tracker.leader
        # Without steady writes, only a log line can show that the leader has changed.
        is_current = self._steps.has_steady_clients or not self._has_had_fault()
        if leader and (leader.is_claimed or is_current):
            self._swap(step.leader, leader.node)
        elif is_current and isinstance(step, InjectionStep) and is_fault(step.external):
            is_first = not self._roles.knows_group(step.group) and not self._find_victims()
            if is_first and step.leader in step.external.nodes and not self._tracker.leader_name:
                self.taken.missed_leader.append(step.external)

    def _follow_upgrades(self, upgrade: External) -> None:
        """Give the part of a server whose turn it is not to a replica whose turn it is."""
        renamed = rename_nodes(upgrade, self._roles.names)
        node = renamed.nodes[0]
        names = self._executor.session.world.names
        replicas = [name for name in names if self._cluster.can_swap(name, node)]
        self._roles.swap(node, self._executor.upgrades.choose_server(renamed, replicas))

    def _perform(self, step: Step) -> Instructions[bool]:
        self._follow_leader(step)
        yield from self._delay(self._steps.late)
        if isinstance(step, OperationStep):
            operation = step.operation.renamed(self._roles.names)
            if (given := self._clients.give(operation)) is None:
                return False
            self._calls[step.call] = given
            return (yield from self._inject(operation.to_input()))
        assert isinstance(step, InjectionStep)
        self._lines.clear()
        if is_fault(step.external):
            self._elections.clear()
            self._aim_at_leader()
        if changes_command(step.external) and not self._roles.knows_group(step.group):
            self._follow_upgrades(step.external)
        if step.backlog is not None:
            links = ((self._roles[sender], self._roles[node]) for sender, node in step.backlog)
            yield from self._inject(order_backlog(links))
        if is_repair(step.external) and step.group not in self._repaired:
            self._repaired.add(step.group)
            self._hit |= self._find_victims()
        if step.external.label != FILL:
            return (yield from self._inject(self._roles.rename(step.external)))
        has_happened = yield from self._inject(rename_nodes(step.external, self._roles.names))
        self._shift = self._executor.seconds - step.seconds - step.lasted
        if step.writes >= CHECKPOINT_WRITES:
            yield Branch()
        return has_happened

    def _aim_at_leader(self) -> None:
        if self._fallback_victim and (leader := self._tracker.leader):
            self._has_roles_from_steps |= self._roles.give(self._fallback_victim, leader.node)
        self._fallback_victim = ""

    def _delay(self, kinds: Sequence[Message]) -> Instructions[None]:
        """Delay some kinds of messages between the servers that have their roles now."""
        roles = self._roles
        renamed = [Message(roles[one.sender], roles[one.receiver], one.label) for one in kinds]
        if renamed != self._delayed:
            self._delayed = renamed
            yield from self._inject(delay_messages(renamed))

    def _note_delays(self) -> None:
        """A message that is never sent counts like a trigger that never comes."""
        for kind in self._delayed:
            if self._executor.has_delayed(kind):
                self._executor.triggers.met_events[describe_delayed(kind)] = None
            else:
                self.taken.missed.append(describe_delayed(kind))

    def _has_had_fault(self) -> bool:
        return bool(self._hit or self._find_victims())

    def _find_victims(self) -> set[str]:
        """The victim of several cuts is the server at the end of each."""
        faults = [{*fault.nodes} for fault in self._executor.session.log.faults()]
        return (set.intersection(*faults) or set.union(*faults)) if faults else set()

    def _inject(self, external: External) -> Instructions[bool]:
        if external.label == REST and not self._has_clients:
            return False
        patience = MESSAGE_PATIENCE_SECONDS if needs_message(external) else 0.0
        has_happened = yield Inject(external, patience=patience)
        self._read_output()
        return has_happened

    def _swap(self, recorded: str, actual: str) -> None:
        self._roles.give(recorded, actual, keeping=self._find_victims())

    # ---- waiting

    def _has_ended(self, recorded: Call) -> bool:
        return self._calls[recorded].has_ended

    def _seconds_until(self, step: Step) -> float:
        return step.seconds + self._shift - self._executor.seconds

    def _reach(self, step: Step) -> Instructions[None]:
        """Go on until a step is due."""
        if isinstance(step, InjectionStep) and step.follows is not None:
            sender, node, label = step.follows
            wanted = Message(self._roles[sender], self._roles[node], label)
            since = step.seconds + self._shift - INSTANT_SECONDS
            count = step.count

            def has_come() -> bool:
                events = self._events
                is_near = bool(events) and events[-1][0] >= since
                return is_near and sum(at >= since and one == wanted for at, one in events) >= count

            yield from self._sleep(
                max(0.0, self._seconds_until(step)) + INSTANT_SECONDS / 2, has_come
            )
        elif self._delayed and self._seconds_until(step) < INSTANT_SECONDS:
            # No time can pass before a delayed message has arrived.
            yield from self._sleep(
                self._seconds_until(step), self._executor.is_delayed_message_next
            )
        else:
            yield from self._sleep(self._seconds_until(step))
        earlier = [one for one in self._calls if one.status == OK and one.step <= step.position]
        yield from self._proceed(RESPONSE_SECONDS, lambda: all(map(self._has_ended, earlier)))
        self._catch_up_with(step)

    def _catch_up_with(self, step: Step) -> None:
        """If a step comes late, let all later ones keep their distance from it."""
        if (late := -self._seconds_until(step)) > INSTANT_SECONDS:
            self._shift += late

    def _await_recorded(self, step: WaitStep, trigger: Trigger) -> Instructions[None]:
        if trigger.pause:
            yield from self._sleep(self._seconds_until(step) - trigger.waited)
        for earlier in trigger.earlier:
            yield from self._await_trigger(earlier, earlier.patience)
            yield from self._sleep(earlier.after.delay.seconds)
        was_met = yield from self._await_trigger(trigger, step.patience)
        self._fallback_victim = "" if was_met else self._steps.find_fallback_victim(step)
        if not was_met:
            self.taken.vain_waits.append(step.group)
        elif isinstance(trigger.after, AtEvent) and trigger.after.delay.events:
            yield TakeSteps(trigger.after.delay.events)
            self._read_output()
        self._shift = self._executor.seconds - step.seconds

    def _await_trigger(self, trigger: Trigger, seconds: float) -> Instructions[bool]:
        triggers = self._executor.triggers
        triggers.begin_wait()
        steps_before = self._executor.session.steps

        def has_come() -> bool:
            is_new = self._executor.session.steps > steps_before
            return is_new and triggers.has_come(trigger.after, self._roles)

        patience = triggers.extend_patience(trigger.after, seconds)
        was_met = yield from self._proceed(patience, has_come)
        if was_met:
            seen = triggers.mark(trigger.after)
            self._roles.follow_trigger(trigger, seen.actor, seen.source)
            self._has_roles_from_steps |= isinstance(trigger.after, AtStep)
        else:
            triggers.mark_absent()
            self.taken.missed.append(str(trigger.after))
        return was_met

    def _wait(self, step: WaitStep) -> Instructions[None]:
        if step.trigger is not None:
            yield from self._await_recorded(step, step.trigger)
            return
        patience = max(0.0, self._seconds_until(step)) + step.patience
        if (event := step.event) is None:
            if (yield from self._sleep(patience, lambda: bool(self._elections))):
                seconds, winner = self._elections.pop(0)
                self._shift = seconds - step.seconds
                self._swap(step.leader, winner)
            return

        def is_logged() -> bool:
            self._lines[:] = [
                one for one in self._lines if has_line([classify_line(one[1])], event.kind)
            ]
            return bool(self._lines)

        if (yield from self._sleep(patience, is_logged)):
            self._shift = self._lines[0][0] - step.seconds

    def _sleep(self, seconds: float, until: Callable[[], bool] = bool) -> Instructions[bool]:
        """Go on for exactly so long, even if no program has a timer then, or until a condition holds."""
        end = self._executor.seconds + seconds
        if seconds < LEAST_ALARM_SECONDS:
            return until()
        if (yield from self._proceed(seconds, until, is_limit=True)):
            return True
        if (rest := end - self._executor.seconds) < LEAST_ALARM_SECONDS:
            return False
        yield from self._inject(set_alarm(rest))
        return (yield from self._proceed(rest - LEAST_ALARM_SECONDS / 10, until))

    def _proceed(
        self, seconds: float, until: Callable[[], bool], *, is_limit: bool = False
    ) -> Instructions[bool]:
        def note_step() -> bool:
            self._note_step()
            return until()

        return until() or (yield Proceed(seconds, note_step, is_limit))

    # ---- observing

    def _note_step(self) -> None:
        executor = self._executor
        kind, node, _, _ = executor.last_step.event
        message = executor.last_message or Message("", executor.session.world.names[node], "")
        self._events.append((executor.seconds, classify_event(kind, *message)))
        if executor.last_step.log:
            self._read_output()

    def _read_output(self) -> None:
        now = self._executor.seconds
        self._lines += [(now, line) for line in self._clients.read_output()]
        if (leader := self._tracker.elected) != self._leader and leader and leader.is_claimed:
            self._elections.append((now, leader.node))
        self._leader = leader
