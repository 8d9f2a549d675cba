"""Recordings of other tools become traces; what is odd in them is named, and the rest goes on."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from demi.conformance import check_importer
from demi.core.errors import TraceError
from demi.export.registry import FORMATS as WRITTEN
from demi.export.steps import Source
from demi.history.operations import pair
from demi.history.readers import recorded_history
from demi.importers.recording import as_trace
from demi.importers.registry import FORMATS, read_recording
from demi.render.call_tree import RecordedCalls, call_rows
from demi.trace.causality import Causality
from demi.trace.codec import encode, load, loads
from demi.trace.foreign import kind_of
from demi.trace.model import Trace

from .samples import HAR, JAEGER, MAELSTROM, OTLP, SAMPLES, SHIVIZ, otlp, span

ROOT = Path(__file__).parent.parent.parent


def read(form: str, text: str) -> tuple[Trace, list[str]]:
    recording = FORMATS[form].read(text)
    return as_trace(recording, "a", form), list(recording.notes)


def ids(trace: Trace) -> list[str]:
    return [entry.id for entry in trace]


@pytest.mark.parametrize("form", FORMATS)
def test_each_format_keeps_the_promises_of_an_importer(form: str) -> None:
    kind = kind_of(SAMPLES[form])
    assert kind is not None and kind.form == form
    check_importer(FORMATS[form], [SAMPLES[form]])


def test_http_requests_are_calls_with_what_they_said() -> None:
    trace, notes = read("har", HAR)
    assert ids(trace) == [
        "outside>shop_8000:POST /items/1/buy#1",
        "outside>shop_8000:POST /items/2/buy#1",
        "shop_8000>outside:200 POST /items/1/buy#1",
        "outside>shop_8000:POST /items/3/buy#1",
        "shop_8000>outside:409 POST /items/2/buy#1",
    ]
    assert [entry.msg["body"] for entry in trace][1:3] == [{"left": 1}, {"ok": True}]
    assert notes == []
    broken = json.loads(HAR)
    del broken["log"]["entries"][0]["time"], broken["log"]["entries"][1]["response"]
    trace, notes = read("har", json.dumps(broken))
    assert len(trace) == 1
    assert notes == [
        "request 1 has no time, so its order relative to the others is unknown; it is left out",
        "request 2 is left out: it has no 'response'",
    ]


def test_spans_are_calls_and_clocks_are_corrected() -> None:
    trace, notes = read("otlp", OTLP)
    assert [row.text.split(None, 2)[2] for row in call_rows(trace, 80)][1:] == [
        "POST /buy  outside → shop  200",
        "  GET /left  shop → stock  200".strip(),
        "POST /charge  shop → payment  200",
        "POST /send  outside → mail  200",
    ]
    assert notes == [
        "span 1 of mail: the parent of 'POST /send' is not in the file",
        "span 1 of payment: the clocks of shop and payment disagree; 'POST /charge' is moved by -1e+03 ms",
    ]
    assert ids(trace)[5:7] == ["outside>mail:POST /send#1", "mail>outside:200 POST /send#1"]


def test_spans_of_jaeger() -> None:
    trace, notes = read("jaeger", JAEGER)
    assert ids(trace) == [
        "outside>web:GET /#1",
        "web>search:Find#1",
        "search>web:500 Find#1",
        "web>outside:200 GET /#1",
    ]
    assert trace.entries[1].log == ("event=timeout",)
    assert notes == ["span 3 of trace a1 is left out: it has no 'startTime'"]


def test_the_file_exporter_of_opentelemetry_is_read(tmp_path: Path) -> None:
    exporter = pytest.importorskip("opentelemetry.exporter.otlp.json.file")
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.trace import SpanKind

    tracers = []
    for service in ("shop", "stock"):
        provider = TracerProvider(resource=Resource.create({"service.name": service}))
        written = exporter.FileSpanExporter(tmp_path / "spans.jsonl")
        provider.add_span_processor(SimpleSpanProcessor(written))
        tracers.append(provider.get_tracer("test"))
    shop, stock = tracers
    told = {"http.request.method": "POST", "url.path": "/buy", "http.response.status_code": 201}
    with (
        shop.start_as_current_span("buy", kind=SpanKind.SERVER, attributes=told),
        shop.start_as_current_span("GET", kind=SpanKind.CLIENT),
        stock.start_as_current_span("GET /left", kind=SpanKind.SERVER),
    ):
        pass
    trace, recording, form = read_recording(tmp_path / "spans.jsonl")
    assert (form, recording.notes) == ("otlp", [])
    assert ids(trace) == [
        "outside>shop:POST /buy#1",
        "shop>stock:GET /left#1",
        "stock>shop:200 GET /left#1",
        "shop>outside:201 POST /buy#1",
    ]


def test_an_event_before_its_cause_is_put_behind_it() -> None:
    trace, notes = read("shiviz", SHIVIZ)
    assert ids(trace) == [
        "alice!starts#1",
        "bob!starts#1",
        "alice!sends hello#1",
        "alice>bob:gets hello#1",
    ]
    assert notes == []
    _, notes = read("shiviz", SHIVIZ.replace('alice {"alice":2}\nsends hello\n', ""))
    assert notes == ["line 5: event 2 of alice, which sent this, is missing"]


@pytest.mark.parametrize("form", ["shiviz", "otlp", "chrome"])
def test_what_demi_exports_is_imported_again(form: str) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    again, _ = read(form, WRITTEN[form].write(Source(trace)))
    assert ids(again) == ids(trace)
    assert again.violation is not None and trace.violation is not None
    assert again.violation.fingerprint == trace.violation.fingerprint
    assert again.violation.step == trace.violation.step
    before, after = Causality(trace), Causality(again)
    assert after.edges == before.edges


@pytest.mark.parametrize(
    "name",
    ["services/checkout.min.jsonl", "shop/double-charge.jsonl.gz", "shop/timeout-budget.min.jsonl"],
)
def test_the_tree_of_calls_survives_an_export(name: str) -> None:
    trace = load(ROOT / "traces" / name)
    written = WRITTEN["otlp"].write(Source(trace))
    again, notes = read("otlp", written)
    assert notes == []
    assert call_rows(again, 100) == call_rows(trace, 100)
    plain, notes = read("otlp", json.dumps(spans_of_calls(json.loads(written))))
    assert notes == []
    assert outcomes(plain) == outcomes(trace)


def outcomes(trace: Trace) -> list[tuple[str, str, str, list[int]]]:
    """Of each call its id, its label, its server and its answers."""
    return sorted(
        (one.id, one.label, one.server, [status for _, status in one.answers])
        for one in RecordedCalls(trace)
    )


def spans_of_calls(data: dict[str, Any]) -> dict[str, Any]:
    """What services would have recorded themselves: without steps and without words of demi."""
    for resource in data["resourceSpans"]:
        scope = resource["scopeSpans"][0]
        scope["spans"] = [one for one in scope["spans"] if one["kind"] != 1]
        for one in scope["spans"]:
            one["attributes"] = [
                fact for fact in one["attributes"] if not fact["key"].startswith("demi.")
            ]
    return data


def test_an_answer_that_was_lost_is_none_for_its_caller() -> None:
    """The payment says 200, its caller says that it failed."""
    data = json.loads(OTLP)
    shop = data["resourceSpans"][0]["scopeSpans"][0]["spans"]
    shop[2]["status"] = {"code": 2}
    trace, _ = read("otlp", json.dumps(data))
    assert [row.text.split(None, 2)[1:] for row in call_rows(trace, 80)][3] == [
        "-",
        "POST /charge  shop → payment  no answer",
    ]


def test_clients_of_maelstrom_have_a_history() -> None:
    trace, notes = read("maelstrom", MAELSTROM)
    assert notes == ["1 of 5 messages were sent and never arrived"]
    assert ids(trace)[:3] == ["ext:write(c2)#1", "c2>n1:write#1", "n1>c2:write_ok#1"]
    told = [operation.text for operation in pair(recorded_history(trace))]
    assert told == ["c2: write(1, 3)", "c3: read(1) -> 4"]


def test_half_a_file_is_read_up_to_its_end(tmp_path: Path) -> None:
    file = tmp_path / "half.json"
    file.write_text(OTLP[: OTLP.index("payment")])
    trace, recording, _ = read_recording(file)
    assert (
        trace.footer is None and len(trace) == 4 + 2
    )  # the charge seems to go to nobody who told of it
    assert recording.notes == [
        "the file ends in the middle of a value; everything after line 1 is left out"
    ]


def test_a_file_with_nothing_in_it_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "empty.json"
    for text, said in (
        ('{"resourceSpans": []}', "the file contains no span"),
        ("once upon a time", "line 1: not JSON: invalid character in 'once upon a time'"),
        ('{"resourceSpans": [\n{"a": NaN}]}', "line 2: not JSON: invalid character in"),
        ("\n", "the file is empty"),
        ("import demi\n", "a Python program, not a recording of another tool"),
    ):
        file.write_text(text)
        with pytest.raises(TraceError, match=said):
            read_recording(file)
    file.with_suffix(".txt").write_text("once upon a time")
    with pytest.raises(TraceError, match="not a recording in a format that demi knows"):
        read_recording(file.with_suffix(".txt"))


def shown(form: str, text: str) -> list[tuple[str, str]]:
    return [(one.node, one.label) for one in FORMATS[form].read(text).events]


@pytest.mark.parametrize(
    "text",
    [
        'buys\nalice {"alice":1}\nsells\nshop {"alice":1, "shop":1}\n',
        'alice {"alice":1}\nbuys\nshop {"alice":1, "shop":1}\nsells\n',
        '(?<event>.*)\\n(?<host>\\S*) (?<clock>{.*})\n\nbuys\nalice {"alice":1}\nsells\nshop {"shop" : 1}\n',
        '(?<host>\\S*) (?<clock>{.*})\\n(?<event>.*)\n\nalice {"alice":1}\nbuys\nshop {"shop":1}\nsells\n',
        '(?<host>\\w+) (?<clock>{.*}) (?<event>.*)\n\n[10] alice {"alice":1} buys\nshop {"shop":1} sells\n',
        '[INFO] [akka://all/alice] {"alice": 1} buys\n[INFO] [akka://all/shop] {"alice": 1, "shop": 1} sells',
    ],
    ids=["default", "govector", "before", "behind", "beside", "within a word"],
)
def test_the_text_of_an_event_is_where_its_log_has_it(text: str, tmp_path: Path) -> None:
    assert shown("shiviz", text) == [("alice", "buys"), ("shop", "sells")]
    (tmp_path / "a.log").write_text(text, "utf-8")
    assert read_recording(tmp_path / "a.log")[2] == "shiviz"


@pytest.mark.parametrize("kind", [2, "2", "SERVER", "SPAN_KIND_SERVER"])
@pytest.mark.parametrize("wrapped", ['{{"result": {}}}', '{{"trace": {}}}', "{}"])
def test_spans_as_other_services_answer_them(kind: object, wrapped: str, tmp_path: Path) -> None:
    whole = {"resourceSpans": [otlp("shop", {**span(1, 0, "GET /", 2, 0, 9), "kind": kind})]}
    (tmp_path / "a.json").write_text(wrapped.format(json.dumps(whole)), "utf-8")
    trace, recording, form = read_recording(tmp_path / "a.json")
    assert (form, [entry.id for entry in trace]) == (
        "otlp",
        ["outside>shop:GET /#1", "shop>outside:200 GET /#1"],
    )
    assert recording.notes == []


def test_reasons_are_told_where_nothing_is_left() -> None:
    whole = {"batches": [otlp("shop", {"traceId": "1", "spanId": "1"})]}
    with pytest.raises(
        TraceError,
        match="the file contains no span: span 1 of shop is left out: it has no 'startTimeUnixNano'",
    ):
        FORMATS["otlp"].read(json.dumps(whole))
    strange = {"resourceSpans": [otlp("shop", {**span(1, 0, "GET /", 2, 0, 9), "kind": 77})]}
    notes = FORMATS["otlp"].read(json.dumps(strange)).notes
    assert notes == ["span 1 of shop has the unknown kind 77; it is treated as an internal span"]


def test_names_and_long_texts_stay_whole(tmp_path: Path) -> None:
    said = "2026-12-24 10:00:00,001 INFO com.example.shop.orders.OrderService - an order of ann, in all 45.90"
    path = tmp_path / "a.log"
    path.write_text(f'支払い {{"支払い":1}}\n{said}\nहिन्दी {{"हिन्दी":1}}\nshort\n', "utf-8")
    trace = read_recording(path)[0]
    assert trace.header.nodes == ("支払い", "हिन्दी")
    assert [entry.log for entry in trace] == [(said,), ()]
    assert loads(encode(trace)) == trace
