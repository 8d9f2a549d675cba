"""Spans of OpenTelemetry in JSON (OTLP/JSON, opentelemetry-proto 1.x): one per step, and two per call.

The two ends of a call see it differently, which is what most errors between services are
about.  So each end has a span of its own, as services that trace themselves write them: the caller's says
which answer it got, the server's which one it gave.

The steps have what `demi/importers/json_formats.py` needs to read the same run again.  Not here: the tree of
calls (`render/call_tree.py`).
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from typing import Any

import msgspec

from demi import __version__
from demi.core.calls import RESPONSE, SENT, SERVER_ERROR, Call, Note
from demi.export.steps import ExportedStep, Source, lanes, steps, title, violation_line
from demi.render.call_tree import RecordedCalls, call_of
from demi.render.cells import safe
from demi.trace.codec import digest
from demi.trace.model import Entry, Trace

STEP_NS = 1_000_000  # one step is one logical millisecond
SLICE_NS = 900_000
INTERNAL = 1
SERVER = 2
CLIENT = 3
STATUS_ERROR = 2
CLIENT_ERROR = 400
Span = dict[str, Any]


def write_otlp(source: Source) -> str:
    """Return a trace as one line of OTLP JSON (a TracesData object)."""
    trace = source.drawn
    trace_id = _hash(digest(trace), 16)
    shown = steps(trace)
    spans: dict[str, list[Span]] = {node: [] for node in lanes(trace)}
    made = {entry.id for entry in trace.entries}
    for step, entry in zip(shown, trace.entries, strict=True):
        spans[step.node].append(_step(step, entry, made, shown, trace_id, source))
    for node, span in _calls(trace, trace_id):
        spans[node].append(span)
    resources = []
    for node, found in spans.items():
        facts = {"service.name": node, "demi.target": title(source), "demi.time": "logical"}
        scope = {"scope": {"name": "demi", "version": __version__}, "spans": found}
        resources.append({"resource": {"attributes": _attributes(facts)}, "scopeSpans": [scope]})
    return msgspec.json.encode({"resourceSpans": resources}).decode() + "\n"


def _hash(text: str, size: int) -> str:
    """Return a hash of a text as `size` bytes in hexadecimal."""
    return hashlib.blake2b(text.encode(), digest_size=size).hexdigest()


def _id(trace_id: str, what: object) -> str:
    """Return the span id for a step number or for one end of a call."""
    return _hash(f"{trace_id}/{what}", 8)


def _step(
    step: ExportedStep,
    entry: Entry,
    made: set[str],
    shown: list[ExportedStep],
    trace_id: str,
    source: Source,
) -> Span:
    """Return the span for one step, with links to its causes."""
    start = step.number * STEP_NS
    call = call_of(entry)
    facts = {
        "demi.id": step.id,
        "demi.kind": step.kind.name.lower(),
        "demi.sender": step.sender,
        "demi.changes": "; ".join(step.changes),
        "demi.payload": step.payload,
        "demi.message": json.dumps(entry.msg) if call else "",
        "demi.undelivered": [safe(event_id) for event_id in entry.out if event_id not in made],
        "demi.lost": [safe(event_id) for event_id in entry.lost],
        "demi.fell": entry.fell,
        "demi.trouble": step.trouble,
        "demi.why": step.why,
        "demi.sequence": step.note,
    }
    causes = {*step.causes, *(() if step.sent is None else (step.sent,))}
    span: Span = {
        "traceId": trace_id,
        "spanId": _id(trace_id, step.number),
        "name": step.words,
        "kind": INTERNAL,
        "startTimeUnixNano": str(start),
        "endTimeUnixNano": str(start + SLICE_NS),
        "attributes": _attributes({"demi.step": step.number, **facts}),
        "links": [
            {"traceId": trace_id, "spanId": _id(trace_id, shown[cause].number)}
            for cause in sorted(causes)
        ],
    }
    if step.violates:
        text = violation_line(source.drawn)
        span["events"] = [{"timeUnixNano": str(start + SLICE_NS), "name": text}]
        span["status"] = {"code": STATUS_ERROR, "message": text}
    return span


def _calls(trace: Trace, trace_id: str) -> Iterator[tuple[str, Span]]:
    """Yield (node, span) for the client and server ends of each call in a trace."""
    tree = RecordedCalls(trace)
    given: dict[str, int] = {}  # call -> the step at which its server answered
    for moment, note in enumerate(map(Note._make, tree.notes), 1):
        if (
            note.what == SENT
            and not isinstance(note.message, str)
            and note.message.kind == RESPONSE
        ):
            given.setdefault(note.message.call, tree.step(moment))
    last = len(trace) * STEP_NS + SLICE_NS
    for call in tree:
        served = bool(call.served)
        asked = tree.step(call.sent) * STEP_NS
        answered = tree.step(call.answered) * STEP_NS if call.answers else last
        yield call.caller, _end(call, trace_id, CLIENT, call.status, asked, answered)
        if served:
            began = tree.step(call.served[0]) * STEP_NS
            ended = given[call.id] * STEP_NS + SLICE_NS if call.id in given else last
            yield call.server, _end(call, trace_id, SERVER, call.given, began, max(began, ended))


def _end(call: Call, trace_id: str, kind: int, status: int, start: int, end: int) -> Span:
    """Return the span for one end of a call; `status` is the HTTP status seen there, or 0 for none."""
    path, _, query = call.path.partition("?")
    facts = {
        "demi.call": safe(call.id),
        "http.request.method": call.method,
        "url.path": safe(path),
        "url.query": safe(query),
        "server.address": call.server,
        "http.response.status_code": status,
        "error.type": "" if status else "no answer",
        "demi.faults": call.faults,
    }
    span: Span = {
        "traceId": trace_id,
        "spanId": _id(trace_id, f"{call.id} {kind}"),
        "name": safe(call.label),
        "kind": kind,
        "startTimeUnixNano": str(start),
        "endTimeUnixNano": str(end),
        "attributes": _attributes(facts),
    }
    above = f"{call.id} {CLIENT}" if kind == SERVER else ""
    if kind == CLIENT and call.parent is not None and call.parent.served:
        above = f"{call.parent.id} {SERVER}"
    if above:
        span["parentSpanId"] = _id(trace_id, above)
    if not status or status >= (SERVER_ERROR if kind == SERVER else CLIENT_ERROR):
        span["status"] = {"code": STATUS_ERROR}
    return span


def _attributes(facts: dict[str, Any]) -> list[dict[str, object]]:
    """Convert a dict to OTLP attributes, leaving out empty values."""
    return [{"key": key, "value": _value(value)} for key, value in facts.items() if value]


def _value(value: str | int | list[str]) -> dict[str, object]:
    """Convert a value to an OTLP AnyValue."""
    if isinstance(value, list):
        return {"arrayValue": {"values": [_value(item) for item in value]}}
    if isinstance(value, bool):
        return {"boolValue": value}
    return {"intValue": str(value)} if isinstance(value, int) else {"stringValue": value}
