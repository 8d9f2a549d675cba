"""Small recordings, written after the specifications of their formats."""

from __future__ import annotations

import json
from typing import Any

Json = dict[str, Any]


def otlp(service: str, *spans: Json) -> Json:
    """The spans of one service."""
    name = {"key": "service.name", "value": {"stringValue": service}}
    return {"resource": {"attributes": [name]}, "scopeSpans": [{"spans": list(spans)}]}


def span(number: int, parent: int, name: str, kind: int, start: int, end: int) -> Json:
    """Times in milliseconds."""
    above = {"parentSpanId": f"{parent:016x}"} if parent else {}
    return {
        "traceId": f"{7:032x}",
        "spanId": f"{number:016x}",
        **above,
        "name": name,
        "kind": kind,
        "startTimeUnixNano": str(start * 1_000_000),
        "endTimeUnixNano": str(end * 1_000_000),
    }


OTLP = json.dumps(
    {
        "resourceSpans": [
            otlp(
                "shop",
                span(1, 0, "POST /buy", 2, 0, 100),
                span(2, 1, "GET", 3, 10, 30),
                span(3, 1, "POST", 3, 40, 60),
            ),
            otlp("stock", span(4, 2, "GET /left", 2, 15, 25)),
            otlp("payment", span(5, 3, "POST /charge", 2, 1045, 1055)),  # its clock is ahead
            otlp("mail", span(6, 9, "POST /send", 2, 90, 95)),  # who asked is not there
        ]
    }
)
JAEGER = json.dumps(
    {
        "data": [
            {
                "traceID": "a1",
                "spans": [
                    {
                        "traceID": "a1",
                        "spanID": "1",
                        "operationName": "GET /",
                        "processID": "p1",
                        "references": [],
                        "startTime": 1000,
                        "duration": 900,
                        "tags": [{"key": "span.kind", "type": "string", "value": "server"}],
                    },
                    {
                        "traceID": "a1",
                        "spanID": "2",
                        "operationName": "Find",
                        "processID": "p2",
                        "references": [{"refType": "CHILD_OF", "traceID": "a1", "spanID": "1"}],
                        "startTime": 1100,
                        "duration": 200,
                        "tags": [
                            {"key": "span.kind", "type": "string", "value": "server"},
                            {"key": "error", "type": "bool", "value": True},
                        ],
                        "logs": [
                            {"timestamp": 1150, "fields": [{"key": "event", "value": "timeout"}]}
                        ],
                    },
                    {"spanID": "3", "operationName": "no time", "processID": "p1"},
                ],
                "processes": {"p1": {"serviceName": "web"}, "p2": {"serviceName": "search"}},
            }
        ]
    }
)
SHIVIZ = """(?<host>\\S*) (?<clock>{.*})\\n(?<event>.*)

alice {"alice":1}
starts
bob {"bob":2,"alice":2}
gets hello
bob {"bob":1}
starts
alice {"alice":2}
sends hello
"""
MAELSTROM = "\n".join(
    f"INFO [2026-01-02 10:11:12,123] jepsen worker 0 - maelstrom.net :{way} "
    f"#maelstrom.net.message.Message{{:id {number}, {said}}}".replace("'", '"')
    for number, ways, said in (
        (
            1,
            ("send", "recv"),
            ":src 'c2', :dest 'n1', :body {:type 'write', :key 1, :value 3, :msg_id 1}",
        ),
        (2, ("send", "recv"), ":src 'n1', :dest 'c2', :body {:type 'write_ok', :in_reply_to 1}"),
        (3, ("send", "recv"), ":src 'c3', :dest 'n1', :body {:type 'read', :key 1, :msg_id 1}"),
        (4, ("send",), ":src 'n1', :dest 'n2', :body {:type 'copy'}"),
        (
            5,
            ("send", "recv"),
            ":src 'n1', :dest 'c3', :body {:type 'read_ok', :value 4, :in_reply_to 1}",
        ),
    )
    for way in ways
)
JEPSEN = """{:type :invoke, :f :write, :process 0, :value 1}
{:type :ok, :f :write, :process 0, :value 1}
{:type :invoke, :f :read, :process 1, :value nil}
{:type :ok, :f :read, :process 1, :value nil}
"""
CHROME = json.dumps(
    {
        "traceEvents": [
            {"name": "thread_name", "ph": "M", "pid": 1, "tid": 1, "args": {"name": "main"}},
            {"name": "ask", "ph": "X", "ts": 1, "dur": 2, "pid": 1, "tid": 1},
            {"name": "answer", "ph": "X", "ts": 5, "dur": 2, "pid": 1, "tid": 2},
            {"name": "a", "cat": "c", "id": 1, "ph": "s", "ts": 2, "pid": 1, "tid": 1},
            {"name": "a", "cat": "c", "id": 1, "ph": "f", "ts": 6, "pid": 1, "tid": 2},
        ]
    }
)
HAR = json.dumps(
    {
        "log": {
            "version": "1.2",
            "entries": [
                {
                    "startedDateTime": f"2030-01-01T10:00:00.{at}00Z",
                    "time": 150,
                    "request": {
                        "method": "POST",
                        "url": f"http://shop:8000/items/{at}/buy?now=1",
                        "headers": [],
                        "postData": {"mimeType": "application/json", "text": '{"left": 1}'},
                    },
                    "response": {"status": status, "headers": [], "content": {"text": text}},
                }
                for at, status, text in ((1, 200, '{"ok": true}'), (2, 409, "sold out"), (3, 0, ""))
            ],
        }
    }
)
SAMPLES = {
    "otlp": OTLP,
    "jaeger": JAEGER,
    "shiviz": SHIVIZ,
    "maelstrom": MAELSTROM,
    "jepsen": JEPSEN,
    "har": HAR,
    "chrome": CHROME,
}
