"""Carry out the instructions for one run of a cluster."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import chain

from demi.core.branching import end_shared_start, leave_shared_path, mark_branch_point
from demi.core.clusters.checks import limit_of
from demi.core.clusters.client_lines import RENEW, RENEWAL_END
from demi.core.clusters.triggers import After
from demi.core.events import FILL, FIRST_EXTERNAL, Event, External, Kind, Program
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.target import DEFAULT_HANG_SECONDS
from demi.core.world import Step, World, due_of, now_of
from demi.faults.clusters.actions import ActionTracker
from demi.faults.clusters.load import make_client_order
from demi.faults.clusters.points import is_under_way
from demi.faults.clusters.roles import Message
from demi.faults.clusters.run_recorder import RunRecorder, awaits_repair
from demi.faults.clusters.upgrades import UpgradeOrder
from demi.scheduler.clusters import wait_cost
from demi.scheduler.clusters.instructions import (
    Branch,
    EndSharedStart,
    FollowItems,
    FollowSteps,
    Inject,
    Instruction,
    Instructions,
    Proceed,
    Recover,
    Renew,
    TakeSteps,
    Until,
)
from demi.scheduler.clusters.overdue import OverdueWatch
from demi.scheduler.clusters.roles import Cluster
from demi.scheduler.clusters.step_runner import StepRunner, StepsTaken
from demi.scheduler.clusters.triggers import TriggerWatch
from demi.scheduler.outcome import Outcome
from demi.scheduler.script import NEVER, Script
from demi.scheduler.session import Session
from demi.scheduler.shutdown import awaits_shutdown
from demi.scheduler.strategies.deviate import OrdinaryOrder

BRANCH_POINT_STEPS = 200
"""Fewer steps are repeated faster than a checkpoint is taken."""

_Events = Generator[Event, None, bool]


def recovery_patience(session: Session) -> float:
    """Return the seconds after which a cluster that has neither recovered nor hung is given up."""
    stated = (getattr(check, "patience_seconds", 0.0) for check in session.invariants)
    return max(2 * max(DEFAULT_HANG_SECONDS, limit_of(session.invariants)), *stated, 0.0)


class ClusterExecutor:
    """Turns instructions into the events of one run. `choose` is that of a strategy.

    Attributes:
        recorder: Has the present moment, the leader and the injections so far.
        triggers: Recognizes and records the events that injections wait for.
        last_step: The step that has just been executed.
        injected_steps: Those of the inputs and faults, since somebody has last emptied this list.
        last_message: What that step has delivered, if anything.
        last_payload: The content of that message, while `reads_payloads` is set.
        last_healthy: The last time at which no obligation was open.
        last_disturbed: When a fault has last begun or ended, or else when this executor began.
        renewed_step: The step in which the clients have last been renewed, or -1.
        is_finished: Whether all instructions have been carried out.
        steps_taken: What has become of the instruction `FollowSteps`.
        overdue: Knows what a run that does not recover has shown so far.
    """

    def __init__(self, session: Session, boot: Step, cluster: Cluster) -> None:
        """`boot` lists the pending messages and timers, of a run that may already be under way."""
        world = session.world
        self.session = session
        self._world = world
        self._cluster = cluster
        self.clients = cluster.clients
        self.recorder = RunRecorder(
            {*world.names} - {WORKLOAD_CLIENT}, cluster.fixed, now_of(world), cluster.effects
        )
        _, _, output = session.log.read_since(None)
        for node, lines, _ in output:
            self.recorder.tracker.note_output(world.names[node], lines, self.seconds)
        self.last_step, self.last_healthy, self.is_finished = boot, self.seconds, False
        self.last_disturbed = self.seconds
        self._fault_step = session.log.entry.last_fault_step
        self.renewed_step = -1
        self.actions = ActionTracker()
        self.upgrades = UpgradeOrder(cluster.upgradable, self.recorder.tracker)
        self.injected_steps: list[Step] = []
        for node in range(len(world.names)):
            self._note_role(node)
        self.last_message: Message | None = None
        self.steps_taken = StepsTaken()
        self.reads_payloads = False
        self.last_payload: object = None
        self.obligations = [
            position
            for position, check in enumerate(session.invariants)
            if hasattr(check, "deferred_verdict")
        ]
        self._order = OrdinaryOrder(world, boot)
        self._counts = Counter(name.rpartition("#")[0] for name in cluster.fixed)
        self.triggers = TriggerWatch(session, self.recorder)
        self._branched_at = -BRANCH_POINT_STEPS
        self._events: Iterator[Event] = iter(())
        self.overdue = OverdueWatch(session)
        self._is_stopped = False
        self._cost_of_series: wait_cost.WaitCost | None = None
        self._costly_wait = ""
        self._verdict: Outcome | None = None

    @property
    def seconds(self) -> float:
        """The virtual time."""
        return self.recorder.moment.seconds

    @property
    def patience(self) -> float:
        """The seconds after which a cluster that has neither recovered nor hung is given up."""
        return recovery_patience(self.session)

    def is_healthy(self) -> bool:
        """Return whether the target's obligations are met, and no fault point still awaits its restart."""
        memory = self.session.memory
        faults = self.session.log.entry.faults
        if faults and is_under_way(faults):
            return False
        return all(memory[position] is None for position in self.obligations)

    def awaits_repair(self) -> bool:
        return awaits_repair(self.session.log.entry.faults)

    def has_recovered(self) -> bool:
        """Return whether all faults are repaired and all obligations met. This alone defines a recovery."""
        return self.is_healthy() and not self.awaits_repair()

    def has_delayed(self, kind: Message) -> bool:
        return kind in self._order.met_delays

    def is_delayed_message_next(self) -> bool:
        event = self._next_in_order()
        return event is not None and self._order.is_delayed(event)

    def may_await_lease(self) -> bool:
        has_workers = self.clients is not None and bool(self.clients.possible_workers)
        return has_workers and self.overdue.misses_unread_value

    def follow(self, instructions: Instructions[object]) -> None:
        """Make these the instructions of the run."""
        self._is_stopped = False
        self._costly_wait = ""
        self._events = self._execute_all(instructions)

    def interrupt(self, instructions: Instructions[None]) -> None:
        """Carry out these instructions next, and then go on with the present ones."""
        self._events = chain(self._execute_each(instructions), self._events)

    def cancel(self) -> None:
        """Drop the remaining instructions."""
        self._events = iter(())
        self.is_finished = True

    def give_up(self, verdict: Outcome) -> None:
        """Carry out no further instruction, since the servers have had all the time that they get."""
        self._is_stopped = True
        self._verdict = verdict

    def can_end(self) -> bool:
        """Return whether an ending could still show something, after the instructions have ended."""
        if self._verdict is not None:
            return False
        if not self._costly_wait:
            return True
        # A repair may end what was costly, but nothing may delay a violation that the run already has.
        is_stuck = not (self.awaits_repair() or self.is_healthy())
        return not (is_stuck or self.session.has_gone_past_violation)

    def judge(self, outcome: Outcome) -> Outcome:
        """Return the verdict on a run that has ended so."""
        if outcome.violation is not None:
            return self.overdue.shorten(outcome)
        if self._verdict is not None:
            return self._verdict
        if self._costly_wait:
            return replace(self.overdue.certain or outcome, costly_wait=self._costly_wait)
        return self.overdue.missed or outcome

    def choose(self, last: Step | None) -> Event | None:
        """Note the last step, and return the next event, or None when the instructions have ended."""
        world = self._world
        recorder = self.recorder
        if last is not None:
            self.last_step, is_healthy = last, self.is_healthy()
            self._order.note(last)
            if last.event[0] >= FIRST_EXTERNAL:
                self.injected_steps.append(last)
            if last.log and world.names[last.event[1]] == WORKLOAD_CLIENT:
                self.actions.note_lines(last.log)
            elif last.log:
                self._note_role(last.event[1])
            recorder.end_step(world.names[last.event[1]], last.log, now_of(world), is_healthy)
            self.triggers.note_step(last, self.last_message)
            if is_healthy:
                self.last_healthy = self.seconds
            self.overdue.note_step()
            if (fault_step := self.session.log.entry.last_fault_step) != self._fault_step:
                self.last_disturbed = self.seconds
                self._fault_step = fault_step
        if (event := next(self._events, None)) is None:
            return None
        kind, node, sender, _ = event
        self.last_message = None
        if kind == Kind.DELIVER:
            self.last_message = Message(world.names[sender], world.names[node], world.label(event))
            self.last_payload = world.payload(event) if self.reads_payloads else None
            recorder.begin_message(self.last_message)
        elif kind != Kind.TIMER:
            recorder.begin_injection(external := world.external(event))
            self.actions.note_external(external)
            self.upgrades.note_external(external)
        return event

    def _note_role(self, node: int) -> None:
        if isinstance(state := self.session.view.state(node), Mapping):
            self.recorder.tracker.shown.note_fields(self._world.names[node], state)

    def _must_wait(self, external: External) -> bool:
        """Return whether an event has to wait for a shutdown or an action."""
        return self.actions.holds_up(external) or awaits_shutdown(self.session, external)

    # ---- the instructions

    def _execute_all(self, instructions: Instructions[object]) -> Iterator[Event]:
        yield from self._execute_each(instructions)
        self.is_finished = True

    def _execute_each(self, instructions: Instructions[object]) -> Iterator[Event]:
        with suppress(StopIteration):
            instruction = next(instructions)
            while not self._is_stopped:
                has_succeeded = yield from self._execute(instruction)
                if not self._is_stopped:
                    instruction = instructions.send(has_succeeded)

    def _execute(self, instruction: Instruction) -> _Events:
        match instruction:
            case Proceed(seconds, until, is_limit):
                return (yield from self._wait(seconds, until, is_limit))
            case Inject():
                return (yield from self._inject(instruction))
            case Until(moment, is_limit):
                yield from self._advance(moment, is_limit=is_limit)
            case TakeSteps(count):
                end = After(self.seconds, self.recorder.moment.events + count)
                yield from self._advance(end, is_limit=True)
            case Recover(seconds, patience):
                self.triggers.forget()
                yield from self._wait(seconds)
                if not (self._ends_recovery() or self.awaits_repair()):
                    yield from self._wait(patience, self._ends_recovery)
                return self.has_recovered()
            case Renew():
                return (yield from self._renew_clients())
            case FollowItems():
                yield from self._follow_items(instruction)
            case FollowSteps():
                yield from self._follow_steps(instruction)
            case Branch(is_last):
                self._branch(is_last)
            case EndSharedStart():
                end_shared_start(self._world, self.session.steps)
                leave_shared_path(self._world)
        return True

    def _next_in_order(self) -> Event | None:
        enabled = self._world.enabled()
        if len(enabled) == 1 and enabled[0][0] < FIRST_EXTERNAL:  # So it is in most steps.
            return enabled[0]
        return self._order.first(
            [event for event in enabled if event[0] == Kind.DELIVER],
            [event for event in enabled if event[0] == Kind.TIMER],
        )

    def _advance(
        self, end: After, until: Callable[[], bool] = bool, is_limit: bool = False
    ) -> _Events:
        """Follow the default schedule up to a moment. Return True if `until` became true before that."""
        while self.recorder.moment < end and (event := self._next_in_order()) is not None:
            if is_limit and event[0] == Kind.TIMER and due_of(self._world, event) > end.seconds:
                break
            yield event
            if until():
                return True
        return False

    def _wait(
        self, seconds: float, until: Callable[[], bool] = bool, is_limit: bool = False
    ) -> _Events:
        """Do what `_advance` does for some seconds, and stop all instructions if that becomes too costly."""
        cost = self._cost_of_series or wait_cost.WaitCost(self.session)

        def is_over() -> bool:
            if until():
                return True
            if cost.count_step(self.seconds):
                self._costly_wait = cost.describe_excess(self.seconds, self._choose_allowance())
                self._is_stopped = bool(self._costly_wait)
            return self._is_stopped

        if self._is_stopped:
            return False
        was_met = yield from self._advance(After(self.seconds + seconds), is_over, is_limit)
        return was_met and not self._is_stopped

    @contextmanager
    def counting_as_one_wait(self) -> Iterator[None]:
        """Add up the cost of some short waits for one thing. Each alone might never be too costly."""
        self._cost_of_series = wait_cost.WaitCost(self.session)
        try:
            yield
        finally:
            self._cost_of_series = None

    def _choose_allowance(self) -> wait_cost.Cost:
        if self.session.has_gone_past_violation:
            return wait_cost.WHILE_CERTAIN
        is_assumed = self.clients is not None and self.clients.is_recovery_assumed
        return wait_cost.WHILE_OPEN if is_assumed else wait_cost.UNDER_STATED_LIMIT

    def _ends_recovery(self) -> bool:
        return self.is_healthy() or self.may_await_lease()

    def _renew_clients(self) -> _Events:
        def is_renewed() -> bool:
            return RENEWAL_END in self.last_step.log

        if self.clients is None or not self.clients.can_renew:
            return False
        if (yield from self._inject(Inject(make_client_order(RENEW)))) and not is_renewed():
            yield from self._wait(self.patience, is_renewed)
        if is_renewed():
            self.renewed_step = self.session.steps
        return is_renewed()

    def _inject(self, instruction: Inject) -> _Events:
        external = instruction.external
        is_fixed = instruction.is_recorded and external.id in self._cluster.fixed
        if not is_fixed:
            external = replace(external, nth=self._counts[external.stem] + 1)
        while self._must_wait(external) and (event := self._next_in_order()):
            yield event
        if not (is_fixed or self.upgrades.allows(external)):
            return False
        end = After(self.seconds + instruction.patience)
        sender = external.nodes[:1]

        def has_sent() -> bool:
            step = self.last_step
            return bool(step.sent) and self._world.names[step.event[1]] in sender

        while (event := self.session.offered(self.triggers.with_trigger(external))) is None:
            if not (instruction.patience and (yield from self._advance(end, has_sent))):
                return False
        if not is_fixed:
            self._counts[external.stem] += 1
        if external.label == FILL:  # That one step is as much work as many.
            self._branched_at = -BRANCH_POINT_STEPS
        yield event
        return True

    def _follow_items(self, instruction: FollowItems) -> Iterator[Event]:
        session = self.session
        script = Script(Program(tuple(instruction.items)), self._world, instruction.target)
        while True:
            if session.steps >= script.due or (script.condition and script.condition(session.view)):
                event = script.advance(session.steps)
            elif offered := [one for one in self._world.enabled() if one[0] >= FIRST_EXTERNAL]:
                event = min(offered, key=lambda one: one[2])
            elif script.due == NEVER:
                return
            elif (event := self._next_in_order()) is None:
                script.due = session.steps  # Quiescence ends every wait.
            if event is not None:
                yield event

    def _follow_steps(self, instruction: FollowSteps) -> Iterator[Event]:
        runner = StepRunner(self, self._cluster, instruction.steps)
        self.steps_taken = runner.taken
        yield from self._execute_each(runner.follow(instruction))

    def _branch(self, is_last: bool) -> None:
        if is_last:
            leave_shared_path(self._world)
        elif self.session.steps - self._branched_at >= BRANCH_POINT_STEPS:
            self._branched_at = self.session.steps
            mark_branch_point(self._world)


class InstructedStrategy:
    """The base of the strategies that give instructions to an executor."""

    name = "plan"
    offers = True
    executor: ClusterExecutor

    def __init__(self, session: Session, cluster: Cluster) -> None:
        self._session = session
        self._cluster = cluster

    def instructions(self) -> Instructions[None]:
        """Yield the instructions of the run."""
        raise NotImplementedError

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self.executor = ClusterExecutor(self._session, boot, self._cluster)
        self.executor.follow(self.instructions())
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        return self.executor.choose(last)

    def draw(self, kind: str, bound: int) -> int:
        return 0


class FixedInstructions(InstructedStrategy):
    """Follows a list of instructions for one run, and keeps those that have `failed` or are `unfinished`."""

    def __init__(
        self, session: Session, cluster: Cluster, instructions: Sequence[Instruction]
    ) -> None:
        super().__init__(session, cluster)
        self.unfinished = deque(instructions)
        self.failed: list[Instruction] = []

    def instructions(self) -> Instructions[None]:
        while self.unfinished:
            if not (yield self.unfinished[0]):
                self.failed.append(self.unfinished[0])
            self.unfinished.popleft()
