"""Convert a list of steps to the form in which the footer of its trace has it, and back.

The stored list says which events of the trace are steps, and what it waits for between them. The arguments of
those events stay in their entries, where secrets are redacted. docs/reference/trace-format.md has the fields.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec

from demi.core.clusters.operations import Call
from demi.core.clusters.triggers import AtEvent
from demi.core.conversion import convert
from demi.core.errors import TraceError
from demi.faults.clusters.roles import Message
from demi.history.clusters.steps import InjectionStep, OperationStep, Step, StepList, WaitStep
from demi.trace.clusters.stored_triggers import MAX_SECONDS, trigger_from_json, trigger_to_json
from demi.trace.model import Trace, with_footer_key

STEP_LIST = "step_list"
"""The footer key."""
VERSION = 1


class EventReader(Protocol):
    """Makes the steps for the events of one trace."""

    calls: list[Call]

    @property
    def injections(self) -> Mapping[int, object]: ...

    def read_start(self, position: int) -> Step: ...

    def read_operation(self, call: Call, number: int) -> OperationStep: ...

    def read_injection(self, position: int, previous: int) -> InjectionStep: ...


class _Operation(msgspec.Struct, tag="operation"):
    """`call` counts the beginnings and ends of the workload's calls up to the beginning of this one."""

    call: int
    round: int


class _Injection(msgspec.Struct, tag="injection"):
    event: int


class _Wait(msgspec.Struct, tag="wait", omit_defaults=True):
    event: int
    seconds: float
    patience: float
    group: str = ""
    leader: str = ""
    line: AtEvent | None = None
    trigger: object = None


class _List(msgspec.Struct, omit_defaults=True):
    version: int
    start: tuple[int, float]
    steps: list[_Operation | _Injection | _Wait]
    end: tuple[int, float]
    has_steady_clients: bool
    has_confirmation: bool
    keeps_reading: bool = False
    rereads: bool = False
    overtaking: int | None = None
    late: tuple[Message, ...] = ()
    draws: int = 0


_SWITCHES = _List.__struct_fields__[4:]
"""The fields that a `StepList` has under the same name."""


def with_stored_steps(trace: Trace, steps: StepList) -> Trace:
    """Return a trace with the list that its run has followed. The steps must be those of its own events."""
    start = steps.start.position, steps.start.seconds
    end = steps.end.position, steps.end.seconds
    switches = {name: getattr(steps, name) for name in _SWITCHES}
    stored = _List(VERSION, start, [*map(_store_step, steps.steps)], end, **switches)
    return with_footer_key(trace, STEP_LIST, stored)


def _store_step(step: Step) -> _Operation | _Injection | _Wait:
    if isinstance(step, OperationStep):
        return _Operation(step.call.began, step.round)
    if not isinstance(step, WaitStep):
        return _Injection(step.position)
    trigger = step.trigger and trigger_to_json(step.trigger)
    return _Wait(
        step.position, step.seconds, step.patience, step.group, step.leader, step.event, trigger
    )


def read_stored_steps(data: object, events: int, reader: EventReader) -> StepList:
    """Return the stored list of a trace with so many events. Raises TraceError if it cannot be used."""
    version = data.get("version") if isinstance(data, dict) else None
    if isinstance(version, int) and version > VERSION:
        raise TraceError("a newer release of demi has stored its steps", remedy="upgrade demi")
    try:
        return _restore(convert(data, _List), events, reader)
    except (ValueError, msgspec.ValidationError) as error:
        remedy = "demi minimize stores them anew"
        raise TraceError(f"its stored steps are damaged: {error}", remedy=remedy) from None


def _restore(stored: _List, events: int, reader: EventReader) -> StepList:
    first, began = stored.start
    last, ended = stored.end
    waits = [step for step in stored.steps if isinstance(step, _Wait)]
    _require_times(
        [began, ended, *(wait.seconds for wait in waits), *(wait.patience for wait in waits)]
    )
    if not all(
        0 <= position <= events for position in (first, last - 1, *(wait.event for wait in waits))
    ):
        raise ValueError(f"the trace has only {events} events")
    calls = {call.began: call for call in reader.calls}
    steps: list[Step] = []
    previous = first
    for step in stored.steps:
        match step:
            case _Wait():
                trigger = trigger_from_json(step.trigger)
                place = step.seconds, step.event, step.group, step.leader
                steps.append(WaitStep(*place, step.line, step.patience, trigger))
                continue
            case _Operation(call, number) if call in calls:
                steps.append(reader.read_operation(calls[call], number))
            case _Injection(event) if event in reader.injections:
                steps.append(reader.read_injection(event, previous))
            case _:
                raise ValueError(f"step {len(steps) + 1} is no event of the trace")
        previous = steps[-1].position
    start = Step(began, first, "", reader.read_start(first).leader)
    switches = {name: getattr(stored, name) for name in _SWITCHES}
    return StepList(start, tuple(steps), Step(ended, last, "", ""), **switches)


def _require_times(times: Sequence[float]) -> None:
    """A run would wait for ever for a greater number."""
    if not all(abs(seconds) < MAX_SECONDS for seconds in times):
        raise ValueError(f"a time exceeds {MAX_SECONDS:g} seconds")
