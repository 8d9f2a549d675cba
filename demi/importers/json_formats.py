"""Import JSON recordings: OpenTelemetry and Jaeger spans, and Perfetto or Chrome timelines.

A truncated file is read up to its last complete value, and a note says what is missing. Files that demi
exported itself carry each event's id, and in OTLP also links to its causes. `spans.py` turns spans into
messages.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from demi.core.errors import TraceError
from demi.core.invisible import advise_on_invisible, advise_on_line
from demi.core.text_files import lines_of
from demi.importers.recording import ImportedRecording, Notes, SeenMessage, is_event_id, reason
from demi.importers.spans import CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER, Span, messages

_CLOSE = {"{": "}", "[": "]"}


def read_json(text: str, notes: Notes) -> list[object]:
    """Parse a text as one JSON value or as JSON lines, adding what cannot be read to `notes`.

    Raises TraceError if nothing can be read.
    """
    try:
        return [msgspec.json.decode(text)]
    except msgspec.DecodeError, RecursionError:
        pass
    lines = [(number, line) for number, line in lines_of(text) if line.strip()]
    found = []
    for number, line in lines:
        try:
            found.append(msgspec.json.decode(line))
        except (msgspec.DecodeError, RecursionError) as error:
            if not found and number == lines[0][0]:
                break  # one value over many lines
            why = "; ".join(filter(None, [str(error), advise_on_invisible(line)]))
            notes.leave_out(f"line {number} is left out: it is not JSON ({why})")
    return found or [_cut_off(text, notes)]


def _cut_off(text: str, notes: Notes) -> object:
    """Parse truncated JSON up to its last complete value, by closing the open brackets."""
    open_: list[str] = []
    best: tuple[int, str] | None = None
    quoted = escaped = False
    for position, character in enumerate(text):
        if quoted:
            if escaped:
                escaped = False
            elif character == "\\":
                escaped = True
            elif character == '"':
                quoted = False
        elif character == '"':
            quoted = True
        elif character in "{[":
            open_.append(_CLOSE[character])
        elif character in "}]":
            if not open_ or open_.pop() != character:
                break
            best = position + 1, "".join(reversed(open_))
    if best is not None:
        end, closing = best
        try:
            value = msgspec.json.decode(text[:end] + closing)
        except msgspec.DecodeError, RecursionError:
            pass
        else:
            line = text.count("\n", 0, end) + 1
            notes.whole = False
            notes.add(
                f"the file ends in the middle of a value; everything after line {line} is left out"
            )
            return value
    raise no_json(text)


def no_json(text: str) -> TraceError:
    """Return the error for a text that is not JSON, with the line of the problem."""
    try:
        msgspec.json.decode(text)
    except msgspec.DecodeError as error:
        offset_match = re.search(r"\(byte (\d+)\)", str(error))
        before = text.encode("utf-8", "replace")[: int(offset_match[1])] if offset_match else b""
        line = before.count(b"\n")
        said = text.split("\n")[line].strip()[:40]
        where = f"line {line + 1}" if offset_match else ""
        what = f"not JSON: {str(error).partition(' (')[0].removeprefix('JSON is malformed: ')} in {said!r}"
        return TraceError(what, where=where, remedy=advise_on_line(text, line + 1))
    except RecursionError:
        return TraceError("the JSON is nested too deeply")
    return TraceError("the file is not valid JSON")


KINDS = (INTERNAL, INTERNAL, SERVER, CLIENT, PRODUCER, CONSUMER)
_NAMES = {"UNSPECIFIED": INTERNAL, **{kind.upper(): kind for kind in KINDS}}
ERROR = (2, "STATUS_CODE_ERROR")
# of a step and of a call that demi exported
OWN = "demi.id"
CALL = "demi.call"


def read_otlp(text: str) -> ImportedRecording:
    """Import OTLP/JSON spans (opentelemetry-proto 1.x); raise TraceError if there are none.

    It accepts one object, one object per line, Jaeger's v3 `result`, and Tempo's `batches`.
    """
    notes = Notes()
    spans = list(_otlp_spans(read_json(text, notes), notes))
    if not spans:
        raise notes.nothing("span")
    steps = [span for span in spans if OWN in span[0].facts]
    if steps and all(OWN in span.facts or CALL in span.facts for span, _ in spans):
        return _exported(steps, notes)
    return messages([span for span, _ in spans], notes)


def _otlp_spans(values: list[Any], notes: Notes) -> Iterator[tuple[Span, Mapping[str, Any]]]:
    """Yield each valid span of OTLP data with its raw JSON, noting those that are left out."""
    for line, answer in enumerate(values, 1):
        value = _of(answer, "result") or _of(answer, "trace") or answer
        for resource in [*_list(value, "resourceSpans"), *_list(value, "batches")]:
            facts = attributes(_of(resource, "resource"))
            service = str(facts.get("service.name") or "unknown")
            for scope in [
                *_list(resource, "scopeSpans"),
                *_list(resource, "instrumentationLibrarySpans"),
            ]:
                for number, raw in enumerate(_list(scope, "spans"), 1):
                    where = (
                        f"{f'line {line}, ' if len(values) > 1 else ''}span {number} of {service}"
                    )
                    try:
                        yield _otlp_span(raw, service, where, notes), raw
                    except (KeyError, TypeError, ValueError) as error:
                        notes.leave_out(f"{where} is left out: {reason(error)}")


def _otlp_span(raw: Mapping[str, Any], service: str, where: str, notes: Notes) -> Span:
    """Convert one OTLP span; without a parent, its first link serves as the parent."""
    trace = str(raw.get("traceId", ""))
    parent = raw.get("parentSpanId")
    links = [(str(link["traceId"]), str(link["spanId"])) for link in _list(raw, "links")]
    above = (trace, str(parent)) if parent else next(iter(links), None)
    return Span(
        key=(trace, str(raw["spanId"])),
        parent=above,
        service=service,
        name=str(raw.get("name", "")),
        kind=_kind(raw.get("kind", 0), where, notes),
        start=int(raw["startTimeUnixNano"]),
        end=int(raw.get("endTimeUnixNano") or raw["startTimeUnixNano"]),
        where=where,
        facts=attributes(raw),
        failed=_of(raw, "status").get("code") in ERROR,
        said=tuple(_otlp_event(event) for event in _list(raw, "events")),
        links=tuple(links),
    )


def _kind(given: object, where: str, notes: Notes) -> str:
    """Parse an OTLP span kind given by number or name; an unknown kind counts as internal."""
    given = int(given) if isinstance(given, float) and given.is_integer() else given
    told = str(given).upper().removeprefix("SPAN_KIND_")
    if told.isascii() and told.isdecimal() and int(told) < len(KINDS):
        return KINDS[int(told)]
    if told not in _NAMES:
        notes.add(f"{where} has the unknown kind {given!r}; it is treated as an internal span")
    return _NAMES.get(told, INTERNAL)


def _otlp_event(event: Mapping[str, object]) -> str:
    """Format a span event as a log line, including any exception that it reports."""
    facts = attributes(event)
    told = [str(facts[key]) for key in ("exception.type", "exception.message") if key in facts]
    return " ".join([str(event.get("name", "")), *told])


def _list(value: Any, key: str) -> list[Any]:
    """Return `value[key]` if it is a list, and otherwise an empty list."""
    found = value.get(key) if isinstance(value, Mapping) else None
    return found if isinstance(found, list) else []


def _of(value: object, key: str) -> Mapping[str, Any]:
    """Return `value[key]` if it is an object, and otherwise an empty one."""
    found = value.get(key) if isinstance(value, Mapping) else None
    return found if isinstance(found, Mapping) else {}


def attributes(raw: Mapping[str, Any]) -> dict[str, Any]:
    """Return the OTLP attributes of a span, resource or event as a plain dict."""
    return {
        str(attribute.get("key", "")): next(iter(_of(attribute, "value").values()), None)
        for attribute in _list(raw, "attributes")
        if isinstance(attribute, Mapping)
    }


def _exported(spans: list[tuple[Span, Mapping[str, Any]]], notes: Notes) -> ImportedRecording:
    """Rebuild a recording from spans that demi itself exported, keeping its event ids."""
    spans = sorted(spans, key=lambda pair: pair[0].start)
    index_by_key = {span.key: index for index, (span, _) in enumerate(spans)}
    events = []
    for span, raw in spans:
        facts = span.facts
        given = str(facts[OWN])
        links = [
            index_by_key.get((str(link["traceId"]), str(link["spanId"])))
            for link in _list(raw, "links")
        ]
        sender = str(facts.get("demi.sender", ""))
        known = [i for i in links if i is not None]
        fitting = [i for i in known if spans[i][0].service == (sender or span.service)]
        fitting = fitting or [i for i in known if spans[i][0].facts.get("demi.kind") == "inject"]
        events.append(
            SeenMessage(
                span.service,
                span.name,
                sender,
                max(fitting, default=None),
                _message(facts),
                id=given if is_event_id(given) else "",
                violation=next((line.removeprefix("VIOLATED ") for line in span.said if line), ""),
                undelivered=_ids(facts, "demi.undelivered"),
                lost=_ids(facts, "demi.lost"),
                fell=facts.get("demi.fell") is True,
            )
        )
    return ImportedRecording(events, notes.told, notes.whole)


def _message(facts: Mapping[str, Any]) -> Any:
    """Return the message of an exported step: the full JSON of a call, or else its displayed payload."""
    try:
        return json.loads(facts["demi.message"])
    except KeyError, TypeError, ValueError:
        return facts.get("demi.payload")


def _ids(facts: Mapping[str, object], key: str) -> tuple[str, ...]:
    """Return the valid event ids in a list attribute."""
    told = [
        element.get("stringValue")
        for element in _list(facts.get(key), "values")
        if isinstance(element, Mapping)
    ]
    return tuple(text for text in told if isinstance(text, str) and is_event_id(text))


US = 1000  # nanoseconds


def read_jaeger(text: str) -> ImportedRecording:
    """Import spans in the JSON format of Jaeger's query service; raise TraceError if there are none."""
    notes = Notes()
    spans: list[Span] = []
    for value in read_json(text, notes):
        data = value.get("data", [value]) if isinstance(value, Mapping) else value
        for trace in data if isinstance(data, list) else [data]:
            spans += _jaeger_spans(trace, notes)
    if not spans:
        raise notes.nothing("span")
    return messages(spans, notes)


def _jaeger_spans(trace: Any, notes: Notes) -> Iterator[Span]:
    """Yield the valid spans of one Jaeger trace, noting those that are left out."""
    raws = trace.get("spans") if isinstance(trace, Mapping) else None
    processes = trace.get("processes") or {} if isinstance(trace, Mapping) else {}
    for number, raw in enumerate(raws if isinstance(raws, list) else [], 1):
        where = f"span {number} of trace {str(trace.get('traceID', ''))[:16]}"
        try:
            yield _jaeger_span(raw, processes, where, notes)
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            notes.leave_out(f"{where} is left out: {reason(error)}")


def _jaeger_span(
    raw: Mapping[str, Any], processes: Mapping[str, Any], where: str, notes: Notes
) -> Span:
    """Convert one Jaeger span, looking up its service in `processes`."""
    trace = str(raw.get("traceID", ""))
    process = raw.get("process") or processes.get(str(raw.get("processID")))
    if process is None:
        notes.add(f"{where} names process {raw.get('processID')!r}, which is not in the file")
    facts = {str(tag["key"]): tag.get("value") for tag in raw.get("tags") or []}
    above = [
        (str(reference.get("traceID", trace)), str(reference["spanID"]))
        for reference in raw.get("references") or []
    ]
    if raw.get("parentSpanID"):  # as older versions have it
        above.append((trace, str(raw["parentSpanID"])))
    start = int(raw["startTime"]) * US
    return Span(
        key=(trace, str(raw["spanID"])),
        parent=above[0] if above else None,
        service=str((process or {}).get("serviceName") or raw.get("processID") or "unknown"),
        name=str(raw.get("operationName", "")),
        kind=str(facts.get("span.kind") or INTERNAL),
        start=start,
        end=start + int(raw.get("duration", 0)) * US,
        where=where,
        facts=facts,
        failed=facts.get("error") in (True, "true"),
        said=tuple(_jaeger_log(log) for log in raw.get("logs") or []),
        links=tuple(above[1:]),
    )


def _jaeger_log(log: Mapping[str, Any]) -> str:
    """Format a Jaeger log record as `key=value` pairs."""
    return " ".join(
        f"{log_field['key']}={log_field.get('value')}" for log_field in log.get("fields") or []
    )


Thread = tuple[Any, Any]


def read_chrome(text: str) -> ImportedRecording:
    """Import a Chrome trace: threads become nodes, slices events, and flows messages.

    Raises TraceError if it has no slice.
    """
    notes = Notes()
    [value, *_] = read_json(text, notes)
    raws = value.get("traceEvents") if isinstance(value, Mapping) else value
    events = (
        [raw_event for raw_event in raws if isinstance(raw_event, Mapping)]
        if isinstance(raws, list)
        else []
    )
    slices = sorted(
        (
            event
            for event in events
            if event.get("ph") in ("X", "B", "i") and _time(event) is not None
        ),
        key=lambda event: _time(event) or 0,
    )
    if not slices:
        raise notes.nothing("slice")
    names = {
        _thread(event): str(event.get("args", {}).get("name"))
        for event in events
        if event.get("ph") == "M" and event.get("name") == "thread_name"
    }
    causes = _flows(events, slices, notes)
    nodes = [
        names.get(_thread(named_slice), f"thread-{named_slice.get('tid')}")
        for named_slice in slices
    ]
    seen = []
    for index, trace_slice in enumerate(slices):
        told = trace_slice.get("args")
        args = told if isinstance(told, Mapping) else {}
        cause = causes.get(index)
        own = str(args.get("id", ""))
        seen.append(
            SeenMessage(
                nodes[index],
                str(trace_slice.get("name", "")),
                nodes[cause] if cause is not None and nodes[cause] != nodes[index] else "",
                cause,
                args.get("payload") if is_event_id(own) else args or None,
                id=own if is_event_id(own) else "",
                violation=str(args.get("violation", "")).removeprefix("VIOLATED "),
            )
        )
    return ImportedRecording(seen, notes.told, notes.whole)


def _time(event: Mapping[str, object]) -> float | None:
    """Return the timestamp of a trace event, or None if it has none."""
    found = event.get("ts")
    return float(found) if isinstance(found, int | float) else None


def _thread(event: Mapping[str, object]) -> Thread:
    """Return the (process id, thread id) of a trace event."""
    return event.get("pid"), event.get("tid")


def _flows(
    events: list[Mapping[str, object]], slices: list[Mapping[str, object]], notes: Notes
) -> dict[int, int]:
    """Map the index of each slice that a flow ends in to the slice that the flow starts from."""
    rows: dict[Thread, list[tuple[float, int]]] = {}
    for slice_index, event in enumerate(slices):
        rows.setdefault(_thread(event), []).append((_time(event) or 0, slice_index))

    def around(flow_event: Mapping[str, object]) -> int | None:
        """Return the index of the last slice that starts on a flow event's thread at or before it."""
        row = rows.get(_thread(flow_event), [])
        place = bisect_right(row, (_time(flow_event) or 0, len(slices)))
        return row[place - 1][1] if place else None

    begun = {
        (candidate.get("cat"), candidate.get("id")): candidate
        for candidate in events
        if candidate.get("ph") == "s"
    }
    found = {}
    for event in events:
        if event.get("ph") != "f":
            continue
        start = begun.get((event.get("cat"), event.get("id")))
        cause = around(start) if start else None
        effect = around(event)
        if cause is None or effect is None or cause >= effect:
            notes.add(f"flow {event.get('id')} has no start, or ends before it starts")
        else:
            found[effect] = cause
    return found
