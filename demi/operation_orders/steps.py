"""Take single steps of a real cluster, and bring it to the start of a group again and again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from copy import copy
from dataclasses import replace

from demi.core.branching import leave_shared_path, mark_branch_point
from demi.core.clusters.client_lines import LISTED
from demi.core.clusters.operations import Call, History, parse_events
from demi.core.errors import DivergenceError, TargetError
from demi.core.events import Event, External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.world import Step, now_of
from demi.faults.clusters.load import (
    ListedOperation,
    connect_client,
    read_listed,
    set_alarm,
    switch_load,
)
from demi.machine.lanes import LANE_BITS
from demi.machine.tcp import ACCEPTED, CONNECT, FIN, REFUSED, RESET, ROOM
from demi.operation_orders.group import Group
from demi.scheduler.execute import Subject, usual_causes
from demi.scheduler.record import Taken
from demi.scheduler.shutdown import awaits_shutdown
from demi.scheduler.strategies.deviate import OrdinaryOrder

WITHOUT_DATA = CONNECT, ACCEPTED, REFUSED, FIN, RESET, ROOM
MAX_WAITING_STEPS = 20_000


def lane_of(message: Event) -> int:
    """Return the number of a message's connection, or 0 for a datagram."""
    return message[3] >> LANE_BITS


class ClusterSteps:
    """One run. After a violation it goes on without checks, so that its operations still end.

    Attributes:
        taken: Its schedule, which ends with the violation.
        sent_in: For each message, the number of the step that has sent it.
        busy: The clients that have a call in progress.
        on_step, on_call: Get each step before its calls, and each call that begins or ends.
    """

    def __init__(self, subject: Subject, seed: int) -> None:
        self.session = subject.session(seed)
        self.world = subject.world
        self.client = self.world.names.index(WORKLOAD_CLIENT)
        self.order = OrdinaryOrder(self.world, self.session.start())
        self.history = History()
        self.busy = set[str]()
        self.taken: list[Taken] = []
        self.sent_in: dict[Event, int] = {}
        self.count = 0
        self.inputs = Counter[str]()
        self.on_step: Callable[[Step], None] = lambda step: None
        self.on_call: Callable[[Call], None] = lambda call: None

    def take(self, choice: Taken) -> bool:
        """Take a step, or return False if it is impossible."""
        if (event := self.session.offered(choice)) is None:
            return False
        if isinstance(choice, External):
            self.inputs[choice.stem] = max(self.inputs[choice.stem], choice.nth)
        if self.session.violation is None:
            self.taken.append(choice)
            step = self.session.take(event)
        else:
            step = self.world.take(event)
        self.count += 1
        self.order.note(step)
        self.sent_in.update(dict.fromkeys(step.sent, self.count))
        self.on_step(step)
        for line in parse_events(step.log if event[1] == self.client else ()):
            if line.is_of_workload:
                call = self.history.add_event(line)
                (self.busy.discard if call.ended else self.busy.add)(call.client)
                self.on_call(call)
        return True

    def inject(self, external: External) -> bool:
        self.run_until(lambda: not awaits_shutdown(self.session, external))
        return self.take(replace(external, nth=self.inputs[external.stem] + 1))

    def list_messages(self) -> list[Event]:
        """Return those that can arrive now, in the order of the default schedule."""
        messages = (one for one in self.world.enabled() if one[0] == Kind.DELIVER)
        return sorted(messages, key=self.order.age)

    def deliver_all(self, is_wanted: Callable[[Event], bool]) -> None:
        for _ in range(MAX_WAITING_STEPS):
            if (message := next(filter(is_wanted, self.list_messages()), None)) is None:
                return
            self.take(message)
        raise _make_restless_error()

    def run_until(self, is_over: Callable[[], object]) -> None:
        """Follow the default schedule until a condition holds, or nothing can happen."""
        for _ in range(MAX_WAITING_STEPS):
            if is_over():
                return
            timers = [one for one in self.world.enabled() if one[0] == Kind.TIMER]
            if (event := self.order.first(self.list_messages(), timers)) is None:
                return
            self.take(event)
        raise _make_restless_error()

    def wait(self, seconds: float) -> None:
        end = now_of(self.world) + seconds
        self.inject(set_alarm(seconds))
        self.run_until(lambda: now_of(self.world) >= end - 1e-5)

    def is_forced(self, message: Event) -> bool:
        """Return whether a message arrives as soon as it can: a response, or one without data."""
        return message[1] == self.client or self.world.label(message) in WITHOUT_DATA


def _make_restless_error() -> TargetError:
    return TargetError(
        f"the servers did not come to rest within {MAX_WAITING_STEPS:,} events",
        remedy="use demi fuzz --scenario, which does not wait for that",
    )


class GroupStart:
    """The cluster just before a group: the steady clients rest, and those of the group have connected."""

    def __init__(self, subject: Subject, group: Group, seed: int) -> None:
        self._subject = subject
        self._seed = seed
        self._first = run = ClusterSteps(subject, seed)
        for choice in group.start:
            if not run.take(choice):
                raise self._make_divergence_error()
        if run.session.violation is None:
            self._settle(group)
        self._mark = run.session.mark()
        self._pending = run.order.pending()
        self.digest = f"{len(run.taken)} {run.world.digest().hex()}"
        mark_branch_point(run.world)

    def _settle(self, group: Group) -> None:
        run = self._first
        subject = self._subject
        given = [read_listed(one) for one in group.start if isinstance(one, External)]

        def has_steady_call() -> bool:
            return any(ListedOperation.of(one) not in given for one in run.history.pending.values())

        run.inject(switch_load(LISTED))
        if has_steady_call() or not group.follows_event:
            run.run_until(lambda: not (has_steady_call() or run.list_messages()))
        clients = subject.target.profile(subject.config).steady_clients
        steps = (*group.members, *group.finals) if clients and clients.can_renew else ()
        for name in dict.fromkeys(one.client for one in steps if isinstance(one, ListedOperation)):
            run.inject(connect_client(name))
        run.deliver_all(lambda message: run.client in message[1:3] or run.is_forced(message))

    def begin_run(self) -> ClusterSteps:
        """Return a run that is at the start. Its steps so far come from a checkpoint, and are not checked."""
        first = self._first
        run = ClusterSteps(self._subject, self._seed)
        for choice in first.taken:
            if (event := run.session.offered(choice)) is None:
                raise self._make_divergence_error()
            run.world.take(event)
        mark_branch_point(run.world)
        leave_shared_path(run.world)
        run.session.back(self._mark, lambda: None)
        run.order = OrdinaryOrder(run.world, Step((int(Kind.START), -1, -1, 0), sent=self._pending))
        run.taken, run.busy, run.inputs = copy(first.taken), copy(first.busy), copy(first.inputs)
        run.sent_in = {one: first.sent_in.get(one, 0) for one in self._pending}
        run.count = first.count
        return run

    def _make_divergence_error(self) -> DivergenceError:
        return DivergenceError(
            "the start of the scenario does not repeat", remedy=usual_causes(self._subject.world)
        )
