"""Convert Porcupine's operations, as Go encodes them in JSON, to events.

Porcupine leaves the meaning of `Input` and `Output` to a model in Go. Only fields whose meaning is plain
are read, and any other one is refused, since it could change the verdict.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from demi.core.errors import TraceError
from demi.history.event_order import EventRecord, parse_time, sort_by_time
from demi.history.operations import DIFFERS, FAIL, INFO, INVOKE, OK, READS, ClientEvent, hashable

_REMEDY = (
    'write operations such as {"ClientId": 0, "Input": {"Op": "put", "Key": "x", "Value": "1"},'
    ' "Call": 10, "Output": {}, "Return": 20}; an Output can have "Value" and "Unknown"'
)
_FIELDS = {"clientid", "input", "call", "output", "return", "metadata"}
"""Porcupine only draws `ClientId` and `Metadata`."""
_CONDITIONAL = "cas", "acquire", "release"
"""These operations answer whether they have taken effect."""


def is_porcupine_operation(data: Mapping[str, object]) -> bool:
    names = {name.lower() for name in data}
    return "type" not in names and names >= {"input", "call"}


def convert_operations(operations: Iterable[tuple[int, Mapping[str, Any]]]) -> list[EventRecord]:
    """Return the events of some operations, each given with its line, in the order of their times."""
    pairs = [_convert_operation(data, line) for line, data in operations]
    pairs.sort(key=lambda pair: pair[0].time or 0)
    records: list[EventRecord] = []
    busy_until: dict[str, float] = {}
    for number, (call, response) in enumerate(pairs, 1):
        process = call.event.process
        # Porcupine uses ClientId only for drawing, so the operations of one client may overlap.
        if process in busy_until and busy_until[process] >= (call.time or 0):
            process = f"{process}.{number}"
        busy_until[process] = response.time or 0
        for record in (call, response):
            records.append(record._replace(event=record.event._replace(process=process)))
    return sort_by_time(records)


def _convert_operation(data: Mapping[str, Any], line: int) -> tuple[EventRecord, EventRecord]:
    fields = _read_fields(data, "an operation", _FIELDS, line)
    request = _read_fields(fields.get("input"), "Input", {"op", "key", "value"}, line)
    output = _read_fields(fields.get("output"), "Output", {"value", "unknown"}, line)
    name = request.get("op")
    if not isinstance(name, str):
        raise _make_error("Input needs an Op that is a name, such as get or put", line)
    began = parse_time(fields.get("call"))
    ended = parse_time(fields.get("return"))
    if began is None or ended is None or ended < began:
        raise _make_error("Call and Return must be times, and Return cannot precede Call", line)
    name = name.lower()
    argument = None if name in READS else hashable(request.get("value"))
    key = hashable(request.get("key"))
    status = INFO if output.get("unknown") else _read_status(name, output.get("value"), line)
    has_compared = name == "cas" and status == FAIL
    if has_compared and isinstance(argument, tuple) and argument:
        name, argument, status = DIFFERS, argument[0], OK
    call = ClientEvent(str(fields.get("clientid", 0)), INVOKE, name, argument, key, line)
    response = call._replace(
        type=status,
        value=hashable(output.get("value")) if name in READS else None,
    )
    return EventRecord(call, began), EventRecord(response, ended)


def _read_status(name: str, result: object, line: int) -> str:
    """Return whether an operation has taken effect. Raises TraceError for a result that no model checks."""
    if name in READS or result is None or result is True:
        return OK
    if name in _CONDITIONAL and result is False:
        return FAIL
    # Go writes the zero value of a field that only reads use.
    if name not in _CONDITIONAL and result is not False and result in ("", 0):
        return OK
    raise _make_error(f"demi does not know what the Output {result!r} of {name} means"[:200], line)


def _read_fields(value: object, part: str, known: set[str], line: int) -> dict[str, Any]:
    if not isinstance(value, dict):
        return {"value": value}
    for name in value:
        if name.lower() not in known:
            raise _make_error(f"demi does not know what {name!r} means in {part}", line)
    return {name.lower(): field for name, field in value.items()}


def _make_error(what: str, line: int) -> TraceError:
    return TraceError(
        f"this is one of Porcupine's operations, but {what}", where=f"line {line}", remedy=_REMEDY
    )
