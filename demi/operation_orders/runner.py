"""Run one order of a group on the real servers.

An operation begins as late and ends as early as its messages allow, which gives the strictest history. The
base order takes the newest event first, and a delayed event waits for all others. So a run without delays
performs the operations sequentially, and one delay holds a message back for as long as possible.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from hashlib import blake2b
from itertools import permutations
from typing import NamedTuple

import msgspec

from demi.core.branching import SupportsBranching
from demi.core.clusters.client_lines import BEGINS, FIRST_VALUE, OK, PROBES, server_of
from demi.core.clusters.operations import Call
from demi.core.events import Event, External, Kind
from demi.core.exercise import Exercise
from demi.core.target import Profile, Scenario
from demi.core.world import Step, batched_steps, supports
from demi.faults import kinds
from demi.faults.clusters.load import ListedOperation, switch_load
from demi.faults.recognize import is_fault, is_repair
from demi.fuzzer.clusters.conclusion import MAX_STEPS, conclude_run, take_over
from demi.fuzzer.clusters.run_verdict import judge_run
from demi.operation_orders.group import Faults, FinalStep, Group, find_group
from demi.operation_orders.steps import WITHOUT_DATA, ClusterSteps, GroupStart, lane_of
from demi.operation_orders.tree import (
    EVERYTHING,
    Chooser,
    Ending,
    Guide,
    OrderRun,
    Request,
    Result,
    State,
    make_divergence_error,
)
from demi.scheduler.clusters.instructions import Inject
from demi.scheduler.execute import Choices, Subject, execute
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.record import Taken

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
INJECT = int(Kind.INJECT)
MAX_EVENTS = 400
"""A longer run ends in the default schedule, and leaves its exploration incomplete."""
NOT_BEGUN = "not begun"


class StepText(msgspec.Struct, frozen=True):
    """A step of a group, for people. Only an operation has a `name` and a `server`."""

    text: str
    is_final: bool
    name: str = ""
    server: str = ""


class GroupSummary(msgspec.Struct, frozen=True):
    """What all runs of a group have in common. `start` identifies the state before the group."""

    start: str
    steps: tuple[StepText, ...]
    has_faults: bool

    @property
    def operations(self) -> list[StepText]:
        return [step for step in self.steps if step.name]


class MadeRun(NamedTuple):
    run: OrderRun
    schedule: Sequence[Taken]
    """The steps of the real cluster, up to a violation or else the end of the run."""
    record: Exercise
    checks: Mapping[str, str]
    """What the run has tested. It is empty if an earlier run has had the same final state."""


class GroupRunner:
    """Makes the runs of one scenario. Raises TargetError or UsageError if it has no usable group."""

    def __init__(self, subject: Subject, scenario: Scenario, seed: int) -> None:
        if supports(world := subject.world, SupportsBranching):
            world.expect_repeats(seed)
        self._subject = subject
        self._group = find_group(subject, scenario, seed)
        with batched_steps(subject.world):
            self._start = GroupStart(subject, self._group, seed)
        self.summary = _summarize(self._group, self._start.digest)

    def run(self, guide: Guide, recovered: Collection[str] | None) -> MadeRun:
        """Make a run, and check its recovery unless its final state is among the `recovered` ones.

        With None, the run ends with the scenario.
        """
        with batched_steps(self._subject.world):
            real = self._start.begin_run()
            order = _Order(real, self._group)
            chooser = Chooser(guide)
            states = [order.describe_start()]
            while states[-1].enabled:
                if (event := chooser.choose(states[-1])) not in states[-1].enabled:
                    raise make_divergence_error(len(states))
                states.append(order.take(event))
            ending = order.finish()
            # Equal results may hide what one order has damaged, such as a cache.
            facts = real.world.digest(), ending.results, ending.precedence
        final_state = blake2b(repr(facts).encode(), digest_size=12).hexdigest()
        record, checks = self._conclude(
            real, recovered is not None and final_state not in recovered
        )
        reasons = [run.why for run in record.unjudged]
        reasons += (
            f"the check {name} gave up: {why}" for name, why in real.session.stopped_checks()
        )
        unjudged = "" if real.session.violation else min(reasons, default="")
        ending = msgspec.structs.replace(ending, final_state=final_state, unjudged=unjudged)
        if (found := real.session.violation) is not None:
            values = found.detail.evidence.values if found.detail.evidence else ()
            ending = msgspec.structs.replace(
                ending,
                fingerprint=found.fingerprint,
                severity=found.severity,
                cites_steady_clients=min(values, default=0) >= FIRST_VALUE,
            )
        return MadeRun(OrderRun(tuple(states), ending), real.taken, record, checks)

    def _conclude(
        self, real: ClusterSteps, needs_recovery: bool
    ) -> tuple[Exercise, Mapping[str, str]]:
        """Return the record of a run, and the settings with which a replay ends in its violation."""
        session = real.session
        profile = self._subject.target.profile(self._subject.config)
        outcome = Outcome(ExitReason.VIOLATION, session.steps, session.violation)
        if session.violation is None:
            if not needs_recovery:
                return Exercise(), {}
            outcome = self._recover(real, profile)
        return judge_run(session, profile, outcome), outcome.checks

    def _recover(self, real: ClusterSteps, profile: Profile) -> Outcome:
        """Repair all faults and let the clients read everything back."""
        subject = self._subject
        session = real.session
        later = Choices(real.world)
        used = [one.id for one in real.taken if isinstance(one, External)]
        strategy = take_over(session, profile, [Inject(switch_load(PROBES))], used)
        limit = session.steps + MAX_STEPS
        outcome = execute(
            subject, strategy, session.seed, steps=limit, observer=later, session=session
        )
        outcome = conclude_run(subject, strategy, outcome, later)
        real.taken += later.taken
        if outcome.checks:
            del real.taken[outcome.steps :]
        return outcome


def _summarize(group: Group, start: str) -> GroupSummary:
    steps = [_describe(one, is_final=False) for one in group.members]
    steps += (_describe(one, is_final=True) for one in group.finals)
    events = [one for one in group.start if isinstance(one, External)]
    events += (event for one in group.members if isinstance(one, Faults) for event in one.events)
    return GroupSummary(start, tuple(steps), any(map(is_fault, events)))


def _describe(step: FinalStep, *, is_final: bool) -> StepText:
    if isinstance(step, Faults):
        stems = (one.stem.removeprefix("ext:").removeprefix(kinds.PREFIX) for one in step.events)
        return StepText(", ".join(stems), is_final)
    if not isinstance(step, ListedOperation):
        return StepText(f"wait {step:.3g} s", is_final)
    server = server_of(step.client)
    text = Call(server, step.name, [*step.arguments], 0).text
    if step.name == "transact" and isinstance(parts := next(iter(step.arguments), None), list):
        text = "; ".join(map(_describe_part, parts))
    return StepText(text, is_final, step.name, server)


def _describe_part(part: object) -> str:
    """Write a step of the built-in transactions as a statement, such as `append k1 600001`."""
    if not isinstance(part, list):
        return json.dumps(part)
    return " ".join("read" if one == "r" else str(one) for one in part if one is not None)


class _Order:
    """The group in one run."""

    def __init__(self, real: ClusterSteps, group: Group) -> None:
        self._real = real
        self._group = group
        self._names = real.world.names
        self._unbegun = dict(enumerate(group.members)) if not real.session.violation else {}
        self._given: dict[int, ListedOperation] = {}
        self._calls: dict[int, Call] = {}
        self._senders: dict[tuple[int, int], int] = {}
        """For each server and connection, the member whose requests it carries."""
        self._beginning: int | None = None
        self._requests: list[Request] = []
        self._steps: list[Step] = []
        self._queue: list[Event] = []
        self._events = self._waits = self._ends = 0
        self._flaw = ""
        real.on_step = self._note_step
        real.on_call = self._note_call

    # ---- what can happen

    def describe_start(self) -> State:
        self._queue = [] if self._real.session.violation else self._list_enabled()
        return State((-1, -1, -1, -1), tuple(self._queue), self._list_overtaking())

    def _list_open(self) -> list[int]:
        """Return the operations that their clients have been given, and have not ended."""
        return [at for at in self._given if at not in self._calls or not self._calls[at].ended]

    def _list_enabled(self) -> list[Event]:
        real = self._real
        open_ones = self._list_open()
        events = [_swap_ends(message) for message in real.list_messages()]
        busy = {*real.busy, *(self._given[at].client for at in open_ones)}
        faults = [(at, one) for at, one in self._unbegun.items() if isinstance(one, Faults)]
        # Before a repair, an operation could only time out, after many rounds of heartbeats.
        awaits_repair = bool(faults) and is_repair(faults[0][1].events[0])
        beginnings = [(INJECT, real.client, real.client, at) for at, _ in faults[:1]]
        is_waiting = bool(open_ones)
        for index, member in self._unbegun.items():
            if isinstance(member, ListedOperation):
                if member.client not in busy:
                    beginnings.append(self._name_beginning(index, member))
                is_waiting |= member.client in real.busy
                busy.add(member.client)
        if is_waiting and not (events or awaits_repair):
            events.append((TIMER, real.client, real.client, self._waits))
        return [*events, *sorted(beginnings, key=lambda event: event[3])]

    def _name_beginning(self, index: int, operation: ListedOperation) -> Event:
        return INJECT, self._real.client, self._names.index(server_of(operation.client)), index

    def _list_overtaking(self) -> tuple[Event, ...]:
        real = self._real
        links = set[tuple[int, int]]()
        overtaking = []
        messages = (one for one in self._queue if one[0] == DELIVER and one[1] != real.client)
        for message in sorted(messages, key=lambda one: (real.sent_in[_swap_ends(one)], one)):
            if message[1:3] in links:
                overtaking.append(message)
            links.add(message[1:3])
        return tuple(overtaking)

    # ---- taking an event

    def take(self, event: Event) -> State:
        kind, _, node, number = event
        real = self._real
        before = self._queue
        ends = self._ends
        self._steps, self._events = [], self._events + 1
        writes = {self._names[node]}
        if kind == DELIVER:
            self._deliver(_swap_ends(event))
        elif kind == TIMER:
            self._pass_time()
            writes.add(EVERYTHING)
        elif isinstance(member := self._unbegun.pop(number), Faults):
            self._inject(member)
            writes.add(EVERYTHING)
        else:
            self._begin(number, member)
            writes.add(f"begin {number}")
        real.deliver_all(real.is_forced)
        writes.update(self._names[step.event[1]] for step in self._steps)
        # The clients share a node, but each has its own thread.
        writes.discard(self._names[real.client])
        # A history shows whether one operation has ended before another began, and no other order.
        reads = [f"begin {at}" for at in range(len(self._group.members)) if self._ends > ends]
        if self._events >= MAX_EVENTS:
            self._flaw = f"a run was cut off after {MAX_EVENTS} events"
        enabled = [] if self._flaw else self._list_enabled()
        position = before.index(event)
        older = [one for one in (*before[position + 1 :], *before[:position]) if one in enabled]
        newer = [one for one in enabled if one not in older]
        self._queue = [*newer, *older]
        created = [_swap_ends(message) for step in self._steps for message in step.sent]
        created += (one for one in newer if one[0] == INJECT)
        return State(
            event,
            tuple(self._queue),
            self._list_overtaking(),
            tuple(created),
            tuple(reads),
            tuple(sorted(writes)),
        )

    def _deliver(self, message: Event) -> None:
        """Deliver a message, and those that the same step has sent after it on its connection."""
        real = self._real
        step = self._real.sent_in.get(message)
        while True:
            self._note_request(message)
            real.take(message)
            message = (*message[:3], message[3] + 1)
            is_next = lane_of(message) and real.sent_in.get(message, -1) == step
            if not (is_next and real.world.allowed(message)):
                return

    def _pass_time(self) -> None:
        real = self._real
        ends = self._ends
        steps = self._real.count
        self._waits += 1
        real.run_until(lambda: real.list_messages() or self._ends > ends)
        if real.count == steps:
            self._flaw = "an operation waited, although nothing more could happen"

    def _inject(self, faults: Faults) -> None:
        for external in faults.events:
            if not self._real.inject(external):
                text = _describe(Faults((external,)), is_final=False).text
                self._flaw = f"{text} was impossible in a run"

    def _begin(self, index: int, operation: ListedOperation) -> None:
        """Begin an operation, and let its first request arrive."""
        real = self._real
        steps = self._real.count
        self._given[index] = operation
        self._beginning = index
        real.inject(operation.to_input())
        self._beginning = None
        real.deliver_all(real.is_forced)
        for message in real.list_messages():
            if message[2] == real.client and real.sent_in[message] > steps:
                self._deliver(message)
                return

    def _note_step(self, step: Step) -> None:
        self._steps.append(step)
        kind, node, sender, _ = step.event
        owner = self._beginning
        if kind == DELIVER and node == self._real.client:
            owner = self._senders.get((sender, lane_of(step.event) - 1))
        for message in step.sent if node == self._real.client else ():
            if owner is not None:
                self._senders[message[1], lane_of(message)] = owner

    def _note_call(self, call: Call) -> None:
        if call.ended:
            self._ends += 1
            return
        for index, operation in self._given.items():
            if index not in self._calls and operation.client == call.client:
                self._calls[index] = call
                return

    def _note_request(self, message: Event) -> None:
        world = self._real.world
        owner = self._senders.get((message[1], lane_of(message)))
        if owner is None or message[2] != self._real.client:
            return
        members = self._group.members[:owner]
        operation = sum(isinstance(one, ListedOperation) for one in members)
        payload = world.payload(message)
        label = world.label(message)
        if isinstance(payload, Mapping) and isinstance(sql := payload.get("sql"), str):
            self._requests.append(Request(operation, " ".join(sql.split()), is_statement=True))
        elif label not in WITHOUT_DATA:
            self._requests.append(Request(operation, label))

    # ---- the end

    def finish(self) -> Ending:
        """Take the final steps in the default schedule."""
        real = self._real
        steps = (*self._group.members, *self._group.finals)
        requests = tuple(self._requests)
        real.run_until(lambda: not self._list_open())
        has_group = bool(self._events) and not self._flaw
        for index in range(len(self._group.members), len(steps)) if has_group else ():
            real.deliver_all(lambda message: True)
            if isinstance(step := steps[index], ListedOperation):
                self._given[index] = step
                real.inject(step.to_input())
                real.run_until(lambda: not self._list_open())
            elif isinstance(step, Faults):
                self._inject(step)
            else:
                real.wait(step)
        indexes = [index for index, one in enumerate(steps) if isinstance(one, ListedOperation)]
        calls = [self._calls.get(index) for index in indexes]
        precedence = tuple(
            (first, second)
            for (first, one), (second, other) in permutations(enumerate(calls), 2)
            if one and other and 0 < one.ended < other.began
        )
        return Ending(tuple(map(_read_result, calls)), precedence, requests, flaw=self._flaw)


def _swap_ends(message: Event) -> Event:
    kind, first, second, number = message
    return kind, second, first, number


def _read_result(call: Call | None) -> Result:
    if call is None:
        return Result(NOT_BEGUN)
    if call.status == BEGINS or (call.status == OK and call.result is None):
        return Result(call.status)
    return Result(call.status, call.response)
