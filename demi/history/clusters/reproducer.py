"""Read a cluster's run as a reproducer: its operations, faults and waits in one list of steps.

The minimizer edits that list, and the story and the exports are made from it. A run that has followed such a
list has a start with steady clients, then only the listed operations, and for a verdict that takes time a
confirmation, in which the clients probe the servers.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise
from typing import Any

from demi.core.clusters.client_lines import (
    FIRST_GIVEN_VALUE,
    GENERATED,
    LISTED,
    PAUSES,
    PROBES,
    READS,
    REREADS,
    count_filled,
    is_for_fills,
    is_read_only,
    list_compactors,
)
from demi.core.clusters.cues import AtEvent, AtStep, Cue
from demi.core.clusters.effects import ACQUIRES
from demi.core.clusters.operations import Call, list_scalars
from demi.core.events import FILL, LOAD_INPUTS, REST, External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import kind_of_line
from demi.faults import kinds
from demi.faults.clusters.load import (
    BURST_ROUNDS,
    ListedOperation,
    follows_list,
    make_burst,
    read_backlog_order,
    read_delayed,
    read_listed,
    read_overtaking,
    read_redrawing,
    switch_load,
)
from demi.faults.clusters.plan import Injection
from demi.faults.clusters.plan_recorder import find_leaders, read_plan
from demi.faults.clusters.point_remarks import REACHED, has_remark
from demi.faults.clusters.roles import Message
from demi.faults.recognize import RELEASING_KINDS, is_fault, kind_of
from demi.trace.clusters.calls import read_history
from demi.trace.model import CUE, Trace, stored_in_footer

INSTANT_SECONDS = 0.02
"""Events that are so close belong to one exchange of messages."""
LONG_WAIT_SECONDS = 2.5
"""A longer gap between two steps is a wait, which the minimizer tests and the story tells. It is a guess."""
CLIENTS_RETURN = "clients return"
"""The steady clients rest while a list is followed. The step of this group lets them work again before the
last repairs; see `Reproducer.with_repairs`."""
OPERATIONS = "operations"
"""The footer key of an `OperationsResult`."""


@dataclass(frozen=True, slots=True)
class Step:
    """What all steps have.

    Attributes:
        position: The step of the trace at which it has happened, from 1.
        group: Steps of one group are removed together.
        leader: The server that led then, if that was known.
    """

    seconds: float
    position: int
    group: str
    leader: str


@dataclass(frozen=True, slots=True)
class OperationStep(Step):
    """An operation, with the `call` that it has been in the trace. `round` numbers the client's round."""

    operation: ListedOperation
    call: Call = field(repr=False)
    round: int = 0


@dataclass(frozen=True, slots=True)
class InjectionStep(Step):
    """A fault, a repair, an action or an input.

    Attributes:
        follows: It has come right after the `count`-th such message.
        backlog: If it has released messages, their links in the order of delivery, unless that was by age.
        lasted: The virtual seconds that a fill has taken.
        writes: How many it has made.
        is_stopped: Whether a compaction or a fault point has ended it.
    """

    external: External
    follows: Message | None = None
    count: int = 0
    backlog: tuple[tuple[str, str], ...] | None = None
    lasted: float = 0.0
    writes: int = 0
    is_stopped: bool = False


@dataclass(frozen=True, slots=True)
class WaitStep(Step):
    """The wait for a `cue`, a guessed `event`, or else the election of `leader`.

    It may be `patience` seconds late.
    """

    event: AtEvent | None
    patience: float
    cue: Cue | None = None

    @classmethod
    def for_cue(cls, cue: Cue, injected_at: float, position: int) -> WaitStep:
        """Return the wait that has preceded an injection. It is a group of its own."""
        event = cue.after if isinstance(cue.after, AtEvent) else None
        seconds = injected_at - cue.after.delay.seconds
        return cls(seconds, position, f"cue {position}", cue.actor, event, cue.patience, cue)


def measure_gap(earlier: Step, later: Step) -> float:
    """Return the seconds from the end of one step to the beginning of the next."""
    lasted = earlier.lasted if isinstance(earlier, InjectionStep) else 0.0
    return later.seconds - earlier.seconds - lasted


def _is_cue(step: Step) -> bool:
    return isinstance(step, WaitStep) and step.cue is not None


@dataclass(frozen=True, slots=True)
class Reproducer:
    """The steps of a run.

    Attributes:
        start: Where the steady clients stop.
        end: Where the failure first shows.
        has_confirmation: Whether the clients then probe the servers until the verdict.
        overtaking: The number that decides how messages overtake each other, if they do.
        keeps_reading: Whether the clients read all along, since the failure must not be due to their idling.
        rereads: Whether the confirmation begins with reads alone, which have to show the loss.
        late: The kinds of messages that arrive only after all others.
        draws: The number that selects the programs' random numbers from the start on, or 0 for the seed's.
        hits_leader_first: Whether its first fault goes to the leader, whichever server it has hit originally.
        has_only_faults: Whether it has only inputs, faults and waits. Any steady clients then go on working.
    """

    start: Step
    steps: tuple[Step, ...]
    end: Step
    has_confirmation: bool
    overtaking: int | None = None
    keeps_reading: bool = False
    rereads: bool = False
    late: tuple[Message, ...] = ()
    draws: int = 0
    hits_leader_first: bool = False
    has_only_faults: bool = False

    @property
    def operations(self) -> list[OperationStep]:
        return [step for step in self.steps if isinstance(step, OperationStep)]

    @property
    def injections(self) -> list[InjectionStep]:
        return [step for step in self.steps if isinstance(step, InjectionStep)]

    @property
    def follows_steps(self) -> bool:
        """Whether it waits for kinds of steps, as a chain does."""
        cues = (step.cue for step in self.steps if isinstance(step, WaitStep))
        return any(cue and isinstance(cue.after, AtStep) for cue in cues)

    @property
    def longest_cue_seconds(self) -> float:
        """In a chain, the longest wait for a cue has had room for an election."""
        waits = (step for step in self.steps if isinstance(step, WaitStep))
        return max((step.cue.waited for step in waits if step.cue), default=0.0)

    @property
    def has_long_wait(self) -> bool:
        steps = pairwise([self.start, *self.steps, self.end])
        return any(measure_gap(one, later) > LONG_WAIT_SECONDS for one, later in steps)

    def find_victim(self, group: str) -> str:
        """Return the one server that all faults of a group hit, such as an isolated one, or else ""."""
        own = (step.external for step in self.injections if step.group == group)
        hit = [{*external.nodes} for external in own if is_fault(external)]
        victims = set.intersection(*hit) if hit else set()
        return victims.pop() if len(victims) == 1 else ""

    def without(self, groups: Sequence[str]) -> Reproducer:
        """Leave out some groups. The other steps keep their times, so no fault is needed as a wait.

        A cue goes with the last step that waits for it, and the later cues close up.
        """
        kept = [one for one in self.steps if one.group not in groups]
        steps = (
            step
            for step, later in pairwise([*kept, None])
            if step is not None and not (_is_cue(step) and (later is None or _is_cue(later)))
        )
        return replace(self, steps=tuple(steps))

    def changing[Sort: Step](self, sort: type[Sort], change: Callable[[Sort], Step]) -> Reproducer:
        """Apply a change to each step of one sort."""
        steps = (change(step) if isinstance(step, sort) else step for step in self.steps)
        return replace(self, steps=tuple(steps))

    def with_repairs(self, repairs: Sequence[Injection]) -> Reproducer:
        """Append the repairs of the faults that were still in force when the run failed.

        If the list has a confirmation, the clients have probed the servers during those faults. The steady
        clients therefore resume their work before the repairs. Otherwise nobody would call the servers
        during a standstill that ends with its fault, and the steps would pass although the bug is there.
        """
        end = self.end
        added = [
            InjectionStep(one.seconds, end.position, one.external.group, "", one.external)
            for one in repairs
        ]
        if added and self.has_confirmation:
            load = switch_load(GENERATED)
            added.insert(0, InjectionStep(end.seconds, end.position, CLIENTS_RETURN, "", load))
        return replace(self, steps=(*self.steps, *added))

    def with_backlog_by_age(self, positions: Sequence[int]) -> Reproducer:
        """Let the messages that the repairs at some positions release arrive oldest first."""
        return self.changing(
            InjectionStep,
            lambda step: replace(step, backlog=()) if step.position in positions else step,
        )

    def shifted(self, position: int, seconds: float) -> Reproducer:
        """Move all steps from a position of the trace on."""
        *steps, end = (
            replace(one, seconds=one.seconds + seconds) if one.position >= position else one
            for one in (*self.steps, self.end)
        )
        return replace(self, steps=tuple(steps), end=end)


@dataclass(frozen=True, slots=True)
class OperationsResult:
    """What the minimizer has found out about the operations of a run.

    Attributes:
        before: How many there were between the start and the failure, once the faults were reduced.
        is_minimal: Whether the run was seen to pass without each one that is left.
        obstacle: Why the run still has its steady clients, if so.
        keeps_rounds: Whether an operation may depend on the results of earlier ones.
        is_from_burst: Whether the steady clients have needed a burst.
        is_independent: With `keeps_rounds`, whether those that are left make sense whatever the results.
    """

    before: int
    is_minimal: bool = False
    obstacle: str = ""
    keeps_rounds: bool = False
    is_from_burst: bool = False
    is_independent: bool = False


def operations_result_of(trace: Trace) -> OperationsResult | None:
    return stored_in_footer(trace.footer, OPERATIONS, OperationsResult)


def restore_burst(trace: Trace) -> dict[str, External]:
    """Return the burst that steady clients need in the place of the first listed operation, by its id."""
    result = operations_result_of(trace)
    if result is None or not result.is_from_burst:
        return {}
    listed = [entry.id for entry in trace if entry.is_external and read_listed(entry.external())]
    return dict.fromkeys(listed[:1], make_burst(BURST_ROUNDS))


def _list_orders(trace: Trace) -> dict[int, External]:
    return {
        position: entry.external()
        for position, entry in enumerate(trace.entries, 1)
        if entry.is_external and entry.name.label == REST
    }


def reproducer_of(trace: Trace) -> Reproducer | None:
    """Return the steps of a run that has followed a list of them, or None for any other."""
    orders = _list_orders(trace)

    def find_switch(load: str) -> int:
        return next((at for at, one in orders.items() if one.args == switch_load(load).args), 0)

    if not follows_list(orders.values()):
        return None
    reader = _Reader(trace)
    start = find_switch(LISTED)
    rereads = find_switch(REREADS)
    confirmation = rereads or find_switch(PROBES)
    calls: list[Call] = []
    for position, order in orders.items():
        if operation := read_listed(order):
            later = (one for one in reader.calls if one.first_step >= position and one not in calls)
            calls += [one for one in later if ListedOperation.of(one) == operation][:1]
    numbers = (one for one in map(read_overtaking, orders.values()) if one is not None)
    # The rounds are no longer known, so all operations of a client count as one.
    clients = [call.client for call in calls]
    rounds = {call: clients.index(call.client) for call in calls}
    found = reader.read(start, confirmation or len(trace), rounds, bool(confirmation))
    return replace(
        found,
        overtaking=next(numbers, None),
        keeps_reading=bool(find_switch(READS)),
        rereads=bool(rereads),
        draws=next(filter(None, map(read_redrawing, orders.values())), 0),
    )


def read_steady_run(trace: Trace, ready: int, confirmation_seconds: float | None) -> Reproducer:
    """Return the steps of a run with steady clients, which was ready after so many steps."""
    reader = _Reader(trace)
    start = reader.find_start(ready)
    end = reader.find_end(start, confirmation_seconds)
    rounds = {
        call: first.began
        for call, first in reader.find_rounds().items()
        if start < first.first_step <= end
    }
    end = max([end, *(call.first_step for call in rounds)])
    return reader.read(start, end, rounds, confirmation_seconds is not None)


def read_faults(
    trace: Trace, start: int, stop: int, confirmation_seconds: float | None
) -> Reproducer:
    """Return the inputs and faults between two steps of a run, as a list that leaves its clients alone."""
    reader = _Reader(replace(trace, entries=trace.entries[:stop]), has_only_faults=True)
    end = max(reader.find_end(start, confirmation_seconds), *reader.injections, 0)
    return reader.read(start, end, {}, confirmation_seconds is not None)


def portable_reproducer_of(trace: Trace) -> Reproducer | None:
    """Return the steps of a trace for a run with another start, or None if they would mean something else.

    The written values move to a range that no steady client uses.
    """
    found = reproducer_of(trace)
    result = operations_result_of(trace)
    if found is None or result is None or found.keeps_reading:
        return None
    if result.keeps_rounds and not result.is_independent:
        return None
    earlier = (call for call in read_history(trace) if call.first_step <= found.start.position)
    of_start = [value for call in earlier for value in list_scalars(call.arguments)]
    values: dict[int, int] = {}

    def renumber(argument: Any) -> Any:
        if isinstance(argument, list | tuple):
            return type(argument)(map(renumber, argument))
        if isinstance(argument, int) and argument >= FIRST_GIVEN_VALUE and argument not in of_start:
            return values.setdefault(argument, FIRST_GIVEN_VALUE + len(values))
        return argument

    def with_new_values(step: OperationStep) -> OperationStep:
        arguments = renumber(step.operation.arguments)
        return replace(step, operation=step.operation._replace(arguments=arguments))

    return found.changing(OperationStep, with_new_values)


def may_depend_on_results(operations: Sequence[OperationStep]) -> bool:
    """Return whether a generator might not have chosen some write, had an earlier result been another.

    A write that follows reads must carry nothing but new values and keys. A decision, such as that on a lock,
    may oblige its client to an operation that the run did not live to see.
    """
    rounds: dict[object, list[Call]] = {}
    for step in operations:
        call = step.call
        earlier = rounds.setdefault(step.round, [])
        if isinstance(call.result, bool) or call.effect == ACQUIRES:
            return True
        if earlier and not is_read_only(call.name):
            seen = " ".join(one.response for one in earlier)
            is_new = all(
                (isinstance(one, str) or (type(one) is int and one >= FIRST_GIVEN_VALUE))
                and str(one) not in seen
                for one in list_scalars(call.arguments)
            )
            if not (is_new and all(is_read_only(one.name) for one in earlier)):
                return True
        earlier.append(call)
    return False


class _Reader:
    def __init__(self, trace: Trace, *, has_only_faults: bool = False) -> None:
        self._entries = trace.entries
        self._has_only_faults = has_only_faults
        self._open_fill = ""
        nodes = trace.header.nodes
        self.times = [0.0, *accumulate((entry.time or 0.0 for entry in trace), max)]
        self.calls = [call for call in read_history(trace) if not is_for_fills(call.client)]
        delays = map(read_delayed, reversed(_list_orders(trace).values()))
        self._late = next(filter(None, delays), ())
        self._changes = find_leaders(trace.entries, nodes, trace.header.effects)
        positions = {entry.id: at for at, entry in enumerate(trace, 1) if entry.is_external}
        self.injections = {
            positions[one.name]: one
            for one in read_plan(trace.entries, nodes, effects=trace.header.effects).injections
        }

    def _find_leader(self, position: int) -> str:
        for change in reversed(self._changes):
            if change.position < position:
                return change.used or (change.leader.node if change.leader else "")
        return ""

    def find_start(self, ready: int) -> int:
        """Return the first step after which no call is pending, and the leader is as known as it gets."""
        inputs = (at for at, entry in enumerate(self._entries) if at >= ready and entry.is_external)
        latest = next(inputs, len(self._entries) - 1)
        for position in range(ready, latest):
            is_known = self._find_leader(position) or not self._find_leader(latest)
            if is_known and not any(one.first_step <= position < one.step for one in self.calls):
                return position
        return max(ready, latest)

    def find_end(self, start: int, confirmation_seconds: float | None) -> int:
        """Return the step at which the failure first shows, if its verdict has taken so long."""
        if confirmation_seconds is None:
            return len(self._entries)
        shown = bisect_left(self.times, self.times[-1] - confirmation_seconds)
        return max(start, shown, self._find_last_disturbance())

    def _find_last_disturbance(self) -> int:
        """Return the last injection, apart from requests that only go on asking long after all others."""
        own = (at for at, one in self.injections.items() if one.external.label not in LOAD_INPUTS)
        limit = self.times[max(own, default=-1)] + LONG_WAIT_SECONDS
        return max((at for at in self.injections if self.times[at] <= limit), default=0)

    def find_rounds(self) -> dict[Call, Call]:
        """Return for each call the first one of its round."""
        firsts: dict[Call, Call] = {}
        latest: dict[str, Call] = {}
        for call in self.calls:
            firsts[call], last = call, latest.get(call.client)
            if last is not None:
                has_paused = f"{call.client} {PAUSES}" in self._entries[last.step - 1].log
                if last.step == call.first_step or has_paused:
                    firsts[call] = firsts[last]
            latest[call.client] = call
        return firsts

    def read(
        self, start: int, end: int, rounds: dict[Call, int], has_confirmation: bool
    ) -> Reproducer:
        steps: list[Step] = [
            OperationStep(
                *self._place(call.first_step, f"operation {call.began}"),
                ListedOperation.of(call),
                call,
                number,
            )
            for call, number in rounds.items()
        ]
        for position, injection in self.injections.items():
            # Listed operations take the place of the inputs that have steered the steady clients.
            is_kept = self._has_only_faults or injection.external.label not in LOAD_INPUTS
            if position > start and is_kept:
                previous = max([start, *(one.position for one in steps if one.position < position)])
                kind = kind_of(injection.external)
                if kind is not None and kind is not kinds.DISK_POINT:
                    self._open_fill = ""
                steps.append(self._read_injection(position, injection, previous))
        waits = [*self._list_waits([one for one in steps if isinstance(one, InjectionStep)], end)]
        ordered = sorted(
            [*steps, *waits, *self._list_cues(start, end)], key=lambda step: step.position
        )
        last = Step(self.times[end], end + 1, "", "")
        first = Step(*self._place(start, ""))
        found = Reproducer(first, tuple(ordered), last, has_confirmation, late=self._late)
        return replace(found, has_only_faults=self._has_only_faults)

    def _list_cues(self, start: int, end: int) -> Iterator[WaitStep]:
        """Yield one wait for the faults and operations that have come together."""
        previous: Cue | None = None
        for position, entry in enumerate(self._entries[start:end], start + 1):
            cue = entry.external().cue if entry.is_external else None
            if cue is not None and (previous is None or cue.step != previous.step):
                yield WaitStep.for_cue(cue, self.times[position - 1], position - 1)
            previous = cue or previous

    def _place(self, position: int, group: str) -> tuple[float, int, str, str]:
        return self.times[position], position, group, self._find_leader(position)

    def _classify(self, position: int) -> Message | None:
        name = self._entries[position - 1].name
        return classify_event(name.kind, name.peer, name.node, name.label)

    def _read_injection(self, position: int, injection: Injection, previous: int) -> InjectionStep:
        external = injection.external
        before = position - 1
        if self._entries[before - 1].is_external and kind_of(external) in RELEASING_KINDS:
            before -= read_backlog_order(self._entries[before - 1].external()) is not None
        follows = self._classify(before)
        backlog = self._read_backlog(position) if kind_of(external) in RELEASING_KINDS else None
        first = max(previous + 1, bisect_left(self.times, self.times[position] - INSTANT_SECONDS))
        count = sum(self._classify(at) == follows for at in range(first, position))
        if external.cue is not None:  # That says for what it has waited.
            count = 0
        seconds, _, group, leader = self._place(position - 1, external.group or external.id)
        step = InjectionStep(
            seconds, position, group, leader, external, follows if count else None, count, backlog
        )
        return self._read_fill(step) if external.label == FILL else step

    def _read_fill(self, step: InjectionStep) -> InjectionStep:
        """Fills that follow each other up to a compaction are one group, with the name of the first."""
        lines = self._entries[step.position - 1].log
        group = self._open_fill or step.group
        is_stopped = bool(list_compactors(lines)) or has_remark(lines, REACHED)
        self._open_fill = "" if is_stopped else group
        lasted = self.times[step.position] - step.seconds
        writes = count_filled(lines)
        return replace(
            step, group=group, follows=None, lasted=lasted, writes=writes, is_stopped=is_stopped
        )

    def _read_backlog(self, position: int) -> tuple[tuple[str, str], ...]:
        sent = {entry.id: at for at, entry in enumerate(self._entries[: position - 1])}
        end = bisect_left(self.times, self.times[position] + INSTANT_SECONDS)
        waiting = [
            entry
            for entry in self._entries[position:end]
            if entry.name.kind == Kind.DELIVER and entry.cause in sent
        ]
        if waiting == sorted(waiting, key=lambda entry: sent[entry.cause]):
            return ()
        return tuple(dict.fromkeys((entry.name.peer, entry.name.node) for entry in waiting))

    def _list_waits(self, injections: Sequence[InjectionStep], end: int) -> Iterator[WaitStep]:
        """Yield the elections that faults have caused, and the rare events that later injections follow."""
        fault: InjectionStep | None = None
        for step, following in zip(injections, [*injections[1:], None], strict=False):
            fault = step if is_fault(step.external) else fault
            until = following.position if following else end
            if any(self._has_cue(at) for at in range(step.position + 1, until + 1)):
                continue
            elections = [
                WaitStep(
                    change.seconds,
                    change.position + 1,
                    fault.group,
                    change.leader.node,
                    None,
                    change.seconds - fault.seconds + LONG_WAIT_SECONDS,
                )
                for change in self._changes
                if fault and change.leader and change.leader.is_claimed
                if step.position <= change.position < until
                and change.leader.node != self._find_leader(change.position)
                and not change.used
            ]
            yield from elections
            if following is not None:
                yield from self._find_trigger(step, following, bool(elections))

    def _has_cue(self, position: int) -> bool:
        return CUE in self._entries[position - 1].extra

    def _find_trigger(
        self, previous: InjectionStep, step: InjectionStep, has_election: bool
    ) -> Iterator[WaitStep]:
        injection = self.injections[step.position]
        line = injection.last_line
        gap = step.seconds - previous.seconds
        # A restart waits by itself until its server has shut down.
        is_after_stop = step.external.kind == Kind.RESTART and step.group == previous.group
        if line is None or gap < INSTANT_SECONDS or is_after_stop:
            return
        delay = line.delay.seconds
        seconds = step.seconds - line.delay.seconds
        is_at_once = delay < INSTANT_SECONDS
        # A line that the injection before has caused at once marks no moment of its own.
        is_marker = is_fault(step.external) and not has_election and gap - delay > LONG_WAIT_SECONDS
        if is_at_once or is_marker:
            position = min(bisect_left(self.times, seconds - 1e-9), step.position - 1)
            yield WaitStep(seconds, position, step.group, "", line, gap if is_at_once else delay)


def classify_event(kind: int, sender: str, node: str, label: str) -> Message | None:
    """Return what a delivery or a server's timer has in common with its like in another run."""
    if kind == Kind.DELIVER:
        return Message(sender, node, kind_of_line(label))
    return Message("", node, "") if kind == Kind.TIMER and node != WORKLOAD_CLIENT else None
