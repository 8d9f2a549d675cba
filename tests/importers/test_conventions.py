"""Spans are read by OpenTelemetry's conventions, and what they leave open is no pass."""

import json
import sys
from contextlib import chdir

import pytest

from demi.cli.main import perform
from demi.importers.json_formats import read_otlp
from demi.importers.recording import as_trace
from demi.render.call_tree import RecordedCalls

SERVER, CLIENT, PRODUCER, CONSUMER = 2, 3, 4, 5
TRACE = "a" * 32


def span(service, number, kind, name, attributes, parent=0, links=(), start=None):
    """Return a line of OTLP. By default, a span lies within all that have lower numbers."""

    def encode(values):
        return [
            {"key": key, "value": {"intValue" if type(one) is int else "stringValue": str(one)}}
            for key, one in values.items()
        ]

    raw = {
        "traceId": TRACE,
        "spanId": f"{number:016x}",
        "parentSpanId": f"{parent:016x}" if parent else "",
        "name": name,
        "kind": kind,
        "startTimeUnixNano": (start or number) * 10**6,
        "endTimeUnixNano": (start + 1 if start else 100 - number) * 10**6,
        "attributes": encode(attributes),
        "links": [{"traceId": TRACE, "spanId": f"{link:016x}"} for link in links],
    }
    resource = {"attributes": encode({"service.name": service})}
    spans = {"resource": resource, "scopeSpans": [{"spans": [raw]}]}
    return json.dumps({"resourceSpans": [spans]}) + "\n"


POST = {"http.request.method": "POST", "http.response.status_code": 200}
BUY = span("shop", 1, SERVER, "POST /buy", {**POST, "url.path": "/buy"})


def read_calls(*lines):
    recording = read_otlp("".join(lines))
    assert not recording.notes
    calls = RecordedCalls(as_trace(recording, "shop", "otlp"))
    return [(call.id.count("/"), call.server, call.label, call.status) for call in calls]


@pytest.mark.parametrize(
    ("attributes", "server", "label", "status"),
    [
        ({**POST, "url.full": "http://payment/charge?order=1"}, "payment", "POST /charge", 200),
        ({**POST, "url.full": "http://payment", "server.address": "pay"}, "pay", "POST /", 200),
        (
            {"http.method": "PUT", "http.url": "https://payment:8443/a#b", "http.status_code": 402},
            *("payment", "PUT /a", 402),
        ),
        (
            {"http.method": "GET", "http.host": "payment:80", "http.target": "//a?to=http://b"},
            *("payment", "GET //a", 200),
        ),
        (
            {"http.request.method": "_OTHER", "http.request.method_original": "PURGE"}
            | {
                "url.template": "/a/{id}",
                "service.peer.name": "cache",
                "server.address": "10.0.0.1",
            },
            *("cache", "PURGE /a/{id}", 200),
        ),
        (
            {"http.request.method": "GET", "url.full": "http://payment/a", "error.type": "Timeout"},
            *("payment", "GET /a", 0),
        ),
        ({**POST, "peer.service": "payment"}, "payment", "POST ?", 200),
        (
            {"rpc.system": "grpc", "rpc.service": "pay.Bank", "rpc.method": "Pay"}
            | {"rpc.grpc.status_code": 14, "net.peer.name": "bank"},
            *("bank", "Bank/Pay", 503),
        ),
        (
            {"rpc.system.name": "grpc", "rpc.method": "pay.Bank/Pay", "server.address": "bank"}
            | {"rpc.response.status_code": "NOT_FOUND"},
            *("bank", "Bank/Pay", 404),
        ),
        (
            {"rpc.system.name": "connectrpc", "rpc.method": "Bank/Pay", "server.address": "bank"}
            | {"rpc.status_code": "canceled"},
            *("bank", "Bank/Pay", 499),
        ),
        ({"db.system.name": "postgresql"}, "postgresql", "call", 200),
    ],
)
def test_a_client_span_alone_names_its_call(attributes, server, label, status):
    assert read_calls(BUY, span("shop", 2, CLIENT, "call", attributes, 1))[1:] == [
        (2, server, label, status)
    ]


def charge(number, url="http://payment/charge", parent=1):
    return span("shop", number, CLIENT, "POST", {**POST, "url.full": url}, parent)


def test_a_call_that_two_libraries_have_recorded_is_one_call():
    assert read_calls(BUY, charge(2), charge(3, parent=2))[1:] == [
        (2, "payment", "POST /charge", 200)
    ]


def test_the_calls_of_a_copy_of_a_service_belong_to_the_request_that_it_serves():
    copy = span("shop", 3, SERVER, "POST", POST, 2)
    assert read_calls(BUY, charge(2, "http://balancer/price"), copy, charge(4, parent=3))[1:] == [
        (2, "shop", "POST /price", 200),
        (3, "payment", "POST /charge", 200),
    ]


def message(service, number, kind, operation, **more):
    attributes = {"messaging.operation.type": operation, "messaging.destination.name": "orders"}
    return span(service, number, kind, f"orders {operation}", attributes, **more)


SEND = message("shop", 2, PRODUCER, "send", parent=1)
ARRIVAL = 2, "mailer", "process orders", 0


def test_a_message_that_is_received_and_then_processed_arrives_once():
    receive = message("mailer", 3, CLIENT, "receive", links=[2], start=200)
    process = message("mailer", 4, CONSUMER, "process", parent=3, links=[2], start=210)
    assert read_calls(BUY, SEND, receive, process)[1:] == [ARRIVAL]


def test_each_message_of_a_batch_arrives():
    second = message("shop", 3, PRODUCER, "send", parent=1)
    batch = message("mailer", 4, CONSUMER, "process", links=[2, 3], start=200)
    assert read_calls(BUY, SEND, second, batch)[1:] == [ARRIVAL, ARRIVAL]


TARGET = """
import demi

async def idle():
    pass

target = demi.services("shop", {"shop": idle, "payment": idle})
target.check(demi.no_call_cycle())
target.check(demi.no_answer_lost())

@target.calls
def is_charged_once(calls):
    for purchase in calls("shop POST /buy").answered(200):
        if len(calls("payment POST /charge").done().within(purchase)) != 1:
            return "not charged once"
"""
OLD_SERVER = {"http.method": "POST", "http.target": "/charge?order=1", "http.status_code": 200}
PATHLESS = {**POST, "server.address": "payment"}


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        ([charge(2)], 0),
        ([charge(2), charge(3)], 1),
        ([], 1),
        ([charge(2), span("payment", 3, SERVER, "POST /charge", OLD_SERVER, 2)], 0),
        ([charge(2), charge(3, "http://a/price"), span("shop", 4, SERVER, "POST", POST, 3)], 1),
        ([charge(2), span("shop", 3, CLIENT, "POST", PATHLESS, 1)], 5),
        (
            [
                charge(2),
                span("shop", 3, CLIENT, "POST", {**PATHLESS, "server.address": "stock"}, 1),
            ],
            0,
        ),
        ([charge(2), charge(3, "http://127.0.0.1:8001/charge")], 5),
        ([charge(2), charge(3, "http://127.0.0.1:8001/reserve")], 0),
        ([charge(2), "\ufeff" + charge(3)], 5),
        ([charge(3), SEND, message("mailer", 4, CONSUMER, "process", parent=2, start=200)], 0),
    ],
    ids=[
        *("once", "twice", "never", "query", "cycle", "no path", "no path elsewhere", "address"),
        *("other path at an address", "unreadable line", "message"),
    ],
)
def test_the_verdict_on_a_recording(tmp_path, monkeypatch, lines, code):
    monkeypatch.setattr("sys.path", [*sys.path])
    (tmp_path / "spans.json").write_text("".join([BUY, *lines]))
    (tmp_path / "shop.py").write_text(TARGET)
    with chdir(tmp_path):
        assert perform(["import", "spans.json", "--check", "shop.py"]) == code
