"""Take the list of steps from a cluster's trace: the stored one, or else one that is derived from its events.

The minimizer stores its list. A run that it has not seen has none, and neither have the traces of releases up
to 0.11.0. Nothing behind `read_steps` can tell these apart.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate

import msgspec

from demi.core.clusters.client_lines import (
    LISTED,
    PAUSES,
    PROBES,
    READS,
    REREADS,
    count_filled,
    is_for_fills,
    list_compactors,
)
from demi.core.clusters.operations import Call
from demi.core.clusters.triggers import Trigger
from demi.core.errors import TraceError
from demi.core.events import FILL, LOAD_INPUTS, REST, External, Kind
from demi.faults import kinds
from demi.faults.clusters.leader_changes import find_leaders
from demi.faults.clusters.load import (
    ListedOperation,
    follows_list,
    read_backlog_order,
    read_delayed,
    read_listed,
    read_overtaking,
    read_redrawing,
    switch_load,
)
from demi.faults.clusters.point_remarks import REACHED, has_remark
from demi.faults.clusters.recorded_injections import read_injections
from demi.faults.clusters.roles import Message
from demi.faults.recognize import RELEASING_KINDS, is_fault, kind_of
from demi.history.clusters.steps import (
    INSTANT_SECONDS,
    LONG_WAIT_SECONDS,
    ROUNDING_SECONDS,
    InjectionStep,
    OperationStep,
    Step,
    StepList,
    WaitStep,
    classify_event,
)
from demi.history.clusters.stored_steps import STEP_LIST, read_stored_steps
from demi.trace.clusters.calls import read_history
from demi.trace.model import CUE, TIME, Trace


def read_steps(
    trace: Trace, fixed: Collection[str] = (), confirmation_seconds: float | None = None
) -> StepList:
    """Return the finding of a trace. Raises TraceError if its stored list cannot be used.

    Args:
        fixed: The ids of the events that the target prescribes, which are no steps.
        confirmation_seconds: For how long the run has only waited for its verdict, if at all.
    """
    if trace.footer is not None and STEP_LIST in trace.footer.extra:
        return read_stored_steps(trace.footer.extra[STEP_LIST], len(trace), _Reader(trace, fixed))
    return derive_steps(trace, fixed, confirmation_seconds)


def derive_steps(
    trace: Trace, fixed: Collection[str] = (), confirmation_seconds: float | None = None
) -> StepList:
    """Do the same, but only from the events."""
    reader = _Reader(trace, fixed)
    return reader.read_listed_run() or reader.read_all_faults(confirmation_seconds)


def listed_steps_of(trace: Trace) -> StepList | None:
    """Return the steps of a run whose clients have rested for a list, or None for any other."""
    if not follows_list(_list_orders(trace).values()):
        return None
    try:
        return read_steps(trace)
    except TraceError:  # The events still tell the story.
        return derive_steps(trace)


def list_injection_steps(trace: Trace) -> list[InjectionStep]:
    """Return all inputs and faults of a trace, also those that its target prescribes."""
    reader = _Reader(trace)
    return reader.read(0, len(trace), None, has_confirmation=False).injections


def with_times(trace: Trace, times: Sequence[float]) -> Trace:
    """Return a trace whose steps end at these times. Early releases stored none."""
    entries = (
        msgspec.structs.replace(entry, extra={**entry.extra, TIME: seconds})
        for entry, seconds in zip(trace.entries, times, strict=False)
    )
    return replace(trace, entries=tuple(entries))


def read_steady_run(trace: Trace, ready: int, confirmation_seconds: float | None) -> StepList:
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
) -> StepList:
    """Return the inputs and faults between two steps of a run, as a list that leaves its clients alone."""
    reader = _Reader(replace(trace, entries=trace.entries[:stop]))
    end = max(reader.find_end(start, confirmation_seconds), *reader.injections, 0)
    return reader.read(start, end, None, confirmation_seconds is not None)


def _list_orders(trace: Trace) -> dict[int, External]:
    return {
        position: entry.external()
        for position, entry in enumerate(trace.entries, 1)
        if entry.is_external and entry.name.label == REST
    }


class _Reader:
    def __init__(self, trace: Trace, fixed: Collection[str] = ()) -> None:
        header = trace.header
        self._entries = trace.entries
        self._fixed = fixed
        self._open_fill = ""
        self._orders = _list_orders(trace)
        self.times = [0.0, *accumulate((entry.time or 0.0 for entry in trace), max)]
        self.calls = [call for call in read_history(trace) if not is_for_fills(call.client)]
        delays = map(read_delayed, reversed(self._orders.values()))
        self._late = next(filter(None, delays), ())
        self._changes = find_leaders(trace.entries, header.nodes, header.effects)
        self.injections = read_injections(trace.entries, header.nodes, fixed, header.effects)

    def read_listed_run(self) -> StepList | None:
        orders = self._orders

        def find_switch(load: str) -> int:
            return next((at for at, one in orders.items() if one.args == switch_load(load).args), 0)

        if not follows_list(orders.values()):
            return None
        rereads = find_switch(REREADS)
        confirmation = rereads or find_switch(PROBES)
        calls: list[Call] = []
        for position, order in orders.items():
            if operation := read_listed(order):
                later = (
                    one for one in self.calls if one.first_step >= position and one not in calls
                )
                calls += [one for one in later if ListedOperation.of(one) == operation][:1]
        numbers = (one for one in map(read_overtaking, orders.values()) if one is not None)
        # The events do not show the rounds, so all operations of a client count as one.
        clients = [call.client for call in calls]
        rounds = {call: clients.index(call.client) for call in calls}
        end = confirmation or len(self._entries)
        return replace(
            self.read(find_switch(LISTED), end, rounds, bool(confirmation)),
            overtaking=next(numbers, None),
            keeps_reading=bool(find_switch(READS)),
            rereads=bool(rereads),
            draws=next(filter(None, map(read_redrawing, orders.values())), 0),
        )

    def read_all_faults(self, confirmation_seconds: float | None) -> StepList:
        """Return the steps between the events that the target prescribes before and after its faults."""
        first = min(self.injections, default=len(self._entries) + 1)
        fixed = [at for at, entry in enumerate(self._entries, 1) if entry.id in self._fixed]
        prefix_end = max((at for at in fixed if at < first), default=0)
        # The first fault may follow a certain message, so its whole exchange belongs to the list.
        exchange = bisect_left(self.times, self.times[first - 1] - INSTANT_SECONDS)
        start = max(prefix_end, exchange - 1) if self.injections else prefix_end
        postfix = [at for at in fixed if at > first]
        if postfix:
            end = max(postfix[0] - 1, *self.injections)
        else:
            end = max([self.find_end(start, confirmation_seconds), *self.injections])
        steps = self.read(start, end, None, confirmation_seconds is not None)
        waits = (step.began for step in steps.steps[:1] if isinstance(step, WaitStep))
        began = min([steps.start.seconds, *waits])
        return replace(steps, start=replace(steps.start, seconds=began))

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
        own = (at for at in self.injections if self._entries[at - 1].name.label not in LOAD_INPUTS)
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
        self, start: int, end: int, rounds: dict[Call, int] | None, has_confirmation: bool
    ) -> StepList:
        """`rounds` has the calls to list, with their rounds. Without it, the steady clients go on working."""
        has_steady_clients = rounds is None
        steps: list[Step] = [self.read_operation(*listed) for listed in (rounds or {}).items()]
        for position, recorded in self.injections.items():
            # Listed operations take the place of the inputs that have steered the steady clients.
            is_kept = has_steady_clients or recorded.injection.external.label not in LOAD_INPUTS
            if position > start and is_kept:
                previous = max([start, *(one.position for one in steps if one.position < position)])
                steps.append(self.read_injection(position, previous))
        waits = [*self._list_waits([one for one in steps if isinstance(one, InjectionStep)], end)]
        ordered = sorted(
            [*steps, *waits, *self._list_triggers(start, end)], key=lambda step: step.position
        )
        last = Step(self.times[end], end + 1, "", "")
        found = StepList(self.read_start(start), tuple(ordered), last, has_confirmation)
        return replace(found, late=self._late, has_steady_clients=has_steady_clients)

    def read_start(self, position: int) -> Step:
        return Step(*self._place(position, ""))

    def read_operation(self, call: Call, number: int) -> OperationStep:
        place = self._place(call.first_step, f"operation {call.began}")
        return OperationStep(*place, ListedOperation.of(call), call, number)

    def _list_triggers(self, start: int, end: int) -> Iterator[WaitStep]:
        """Yield one wait for the faults and operations that have come together."""
        previous: Trigger | None = None
        for position, entry in enumerate(self._entries[start:end], start + 1):
            trigger = entry.external().cue if entry.is_external else None
            if trigger is not None and (previous is None or trigger.step != previous.step):
                yield WaitStep.for_trigger(trigger, self.times[position - 1], position - 1)
            previous = trigger or previous

    def _place(self, position: int, group: str) -> tuple[float, int, str, str]:
        return self.times[position], position, group, self._find_leader(position)

    def _classify(self, position: int) -> Message | None:
        name = self._entries[position - 1].name
        return classify_event(name.kind, name.peer, name.node, name.label)

    def read_injection(self, position: int, previous: int) -> InjectionStep:
        """Call it in the order of the steps. `previous` is the position of the one before."""
        injection, trigger, last_line = self.injections[position]
        external = injection.external
        if kind_of(external) not in (None, kinds.DISK_POINT):
            self._open_fill = ""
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
        step = replace(step, roles=injection.roles, guessed_trigger=trigger, last_line=last_line)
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
            if any(self._has_trigger(at) for at in range(step.position + 1, until + 1)):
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
                yield from self._find_trigger(step, following, elections)

    def _has_trigger(self, position: int) -> bool:
        return CUE in self._entries[position - 1].extra

    def _find_trigger(
        self, previous: InjectionStep, step: InjectionStep, elections: Sequence[WaitStep]
    ) -> Iterator[WaitStep]:
        line = step.last_line
        gap = step.seconds - previous.seconds
        # A restart waits by itself until its server has shut down.
        is_after_stop = step.external.kind == Kind.RESTART and step.group == previous.group
        if line is None or gap < INSTANT_SECONDS or is_after_stop:
            return
        delay = line.delay.seconds
        seconds = step.seconds - line.delay.seconds
        if any(abs(election.seconds - seconds) < ROUNDING_SECONDS for election in elections):
            return  # The line announces that election, and would not come a second time.
        is_at_once = delay < INSTANT_SECONDS
        # A line that the injection before has caused at once marks no moment of its own.
        is_marker = is_fault(step.external) and not elections and gap - delay > LONG_WAIT_SECONDS
        if is_at_once or is_marker:
            position = min(bisect_left(self.times, seconds - 1e-9), step.position - 1)
            yield WaitStep(seconds, position, step.group, "", line, gap if is_at_once else delay)
