"""Models made from recordings and documents: what they say, and that they run in the place of the service."""

from __future__ import annotations

import ast
import cProfile
import json
import pstats
import sys
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.errors import TraceError, UsageError
from demi.core.events import External, Kind, Program, number
from demi.core.target import configure
from demi.export.otlp import write_otlp
from demi.export.steps import Source
from demi.fuzzer.fault_injection import inject
from demi.importers.json_formats import read_otlp
from demi.importers.openapi import Api, read_openapi
from demi.importers.recording import as_trace
from demi.importers.service_models import learn
from demi.importers.skeleton import skeleton
from demi.interpose.service_model import ModelCovers
from demi.render.call_tree import RecordedCalls
from demi.scheduler.execute import Subject, record
from demi.trace.model import Entry, RunHeader, Trace

from .samples import otlp, span

sys.path.append(str(Path(__file__).parent.parent.parent / "examples"))


def asked(number: int, order: str, status: int, body: Any) -> list[Entry]:
    """A request and its answer."""
    call = f"shop/{number}"
    request = {"call": call, "body": {"order": order}}
    return [
        Entry(f"shop>bank:POST /pay/{number}#1", msg=request),
        Entry(f"bank>shop:{status} POST /pay/{number}#1", msg={"call": call, "body": body}),
    ]


def recorded(*entries: Entry) -> Trace:
    return Trace(RunHeader("shop", {}, ("shop", "bank")), entries)


def api(text: Any, name: str = "api.json") -> Api:
    found = read_openapi(Path(name), text if isinstance(text, str) else json.dumps(text))
    assert found is not None
    return found


def code(text: str) -> list[str]:
    """The module without its docstring, as lines of functions."""
    compile(text, "model.py", "exec")
    body = text.split('"""', 2)[2].splitlines()
    return [line.strip() for line in body if line.startswith(("@", "    "))]


def test_an_answer_that_depends_on_an_earlier_request_has_a_state() -> None:
    trace = recorded(
        *asked(1, "a", 200, {"paid": "a", "left": 3}),
        *asked(2, "a", 409, {"error": "again"}),
        *asked(3, "b", 200, {"paid": "b", "left": 2}),
        Entry("ext:fail_after(shop,bank)#1", out=("bank>shop:504 POST /pay/4#1",)),
        *asked(4, "c", 504, None),  # the network says so
    )
    text = learn("bank", [trace], [], "run.jsonl")
    assert "bank = demi.ServiceModel(frozenset())" in text
    assert code(text) == [
        '@bank.answers("POST /pay/*")',
        'key = "POST /pay/*", request["order"]',
        "if key in state:",
        """yield 409, {"error": demi.some('again')}, state  # seen once""",
        "else:",
        'yield 200, {"paid": request["order"], "left": demi.some(3)}, state | {key}  # seen 2 times',
    ]


@pytest.mark.slow
def test_ten_times_the_requests_take_ten_times_the_work() -> None:
    calls = []
    for size in (100, 1000):
        pairs = [asked(n, f"o{n // 2}", 409 if n % 2 else 200, None) for n in range(size)]
        trace = recorded(*(entry for pair in pairs for entry in pair))
        with cProfile.Profile() as profile:
            assert "if key in state:" in learn("bank", [trace], [], "spans")
        calls.append(pstats.Stats(profile).total_calls)
    assert calls[1] < 11 * calls[0]


def test_only_what_the_service_gave_is_learned() -> None:
    """An answer is lost, and its caller reads that of a gateway."""
    request, _ = asked(1, "a", 200, None)
    gave, read = "bank>shop:200 POST /pay/1#1", "bank>shop:504 POST /pay/1#1"
    fault = "ext:fail_after(shop,bank)#1"
    run = recorded(
        Entry(request.id, msg=request.msg, out=(gave,)),
        Entry(fault, out=(read,), lost=(gave,)),
        Entry(read, fault, msg={"call": "shop/1", "body": "Gateway Timeout", "status": 504}),
    )
    exported = as_trace(read_otlp(write_otlp(Source(run))), "run", "otlp")
    caller, server = span(1, 0, "POST /pay/1", 3, 0, 50), span(2, 1, "POST /pay/1", 2, 10, 20)
    for one, status in ((caller, "504"), (server, "200")):
        fact = {"key": "http.response.status_code", "value": {"intValue": status}}
        one["attributes"] = [fact]
    spans = json.dumps({"resourceSpans": [otlp("shop", caller), otlp("bank", server)]})
    production = as_trace(read_otlp(spans), "production", "otlp")
    for trace in (run, exported, production):
        assert code(learn("bank", [trace], [], "run.jsonl")) == [
            '@bank.answers("POST /pay/*")',
            "yield 200, None, state  # seen once, its body is not recorded",
        ]
        (call,) = RecordedCalls(trace)
        assert (call.given, call.status) == (200, 504)


@pytest.mark.parametrize(("first", "most"), [("200", 2), ("504", 1)])
def test_a_target_allows_the_calls_of_the_recording_without_retries(first: str, most: int) -> None:
    charges = [span(2, 1, "POST /charge", 3, 10, 20), span(3, 1, "POST /charge", 3, 30, 40)]
    status = {"key": "http.response.status_code", "value": {"intValue": first}}
    peer = {"key": "peer.service", "value": {"stringValue": "bank"}}
    charges[0]["attributes"], charges[1]["attributes"] = [status, peer], [peer]
    spans = otlp("shop", span(1, 0, "POST /buy", 2, 0, 50), *charges)
    trace = as_trace(read_otlp(json.dumps({"resourceSpans": [spans]})), "run", "otlp")
    allowed = f"('shop', 'POST /buy', 'bank', 'POST /charge'): {most},"
    assert allowed in skeleton(trace, "mine.py", "run.json")


def test_an_answer_on_its_way_has_a_status_and_each_run_begins_anew() -> None:
    request, _ = asked(1, "a", 409, None)
    first = recorded(*asked(1, "a", 200, {"paid": "a"}))
    last = recorded(Entry(request.id, msg=request.msg, out=("bank>shop:409 POST /pay/1#1",)))
    assert code(learn("bank", [first, last], [], "two runs")) == [
        '@bank.answers("POST /pay/*")',
        'yield 200, {"paid": request["order"]}, state  # seen once',
        "yield 409, None, state  # seen once, its body is not recorded",
    ]


def test_a_document_adds_what_was_never_seen_and_may_contain_itself() -> None:
    schema = {
        "type": "object",
        "properties": {"next": {"$ref": "#/node"}, "n": {"type": "integer"}},
    }
    answers = {"200": {"content": {"application/json": {"schema": {"$ref": "#/node"}}}}, "402": {}}
    paths = {
        "/pay/{who}": {"post": {"responses": answers}},
        "/pay/me": {"get": {"responses": {"default": {}}}, "summary": "not a method"},
        "/odd": {"get": {"responses": {"200": {"$ref": "other.yaml#/a"}, "fine": {}}}, "put": 7},
    }
    document = {
        "openapi": "3.1.0",
        "node": schema,
        "servers": [{"url": "http://b/v1"}],
        "paths": paths,
    }
    found = api(document)
    assert found.notes == [
        "api.json, paths./odd.get.responses.200: other.yaml#/a does not refer to an object in this file",
        "api.json, paths./odd.get.responses.fine: is no status",
        "api.json, paths./odd.put: is no table",
        "api.json, paths./odd.put.responses: is no table",
    ]
    call = {"call": "shop/1", "body": {}}
    trace = recorded(
        Entry("shop>bank:POST /v1/pay/ann#1", msg=call),
        Entry("bank>shop:402 POST /v1/pay/ann#1", msg=call | {"body": None}),
    )
    assert code(learn("bank", [trace], [found], "api.json")) == [
        '@bank.answers("GET /v1/pay/me")',
        "yield 200, None, state  # documented, not seen",
        '@bank.answers("GET /v1/odd")',
        "yield 200, None, state  # documented, not seen",
        '@bank.answers("POST /v1/pay/*")',
        "yield 402, None, state  # seen once",
        "yield 200, demi.some({'next': None, 'n': 1}), state  # documented, not seen",
    ]


def test_types_that_name_each_other_make_no_endless_example() -> None:
    fields = {f"t{n}": {"$ref": f"#/types/t{n}"} for n in range(60)}
    types = {name: {"type": "object", "properties": fields} for name in fields}
    kind = {"application/json": {"schema": {"$ref": "#/types/t0"}}}
    get = {"get": {"responses": {"200": {"content": kind}}}}
    made = api({"openapi": "3.1.0", "types": types, "paths": {"/a": get}}).routes["GET /a"][200]
    assert made.keys() == fields.keys() and len(json.dumps(made)) < 10_000


@pytest.mark.parametrize(
    ("name", "text", "where", "what"),
    [
        ("a.json", '{"openapi": "3.1.0",\n "paths": {,}}', "a.json:2", "not valid JSON"),
        ("a.yaml", "openapi: 3.1.0\npaths: {\n", "a.yaml:3", "invalid YAML"),
        ("a.yaml", "- 1", "a.yaml", "it is no table"),
        ("a.json", '{"openapi": "3.1.0"}', "a.json", "it has no 'paths'"),
        ("a.json", '{"swagger": "2.0", "paths": {}}', "a.json", "this is Swagger 2.0"),
        (
            "a.json",
            '{"openapi": "3", "paths": {"/a": 1}}',
            "a.json, paths./a: is no table",
            "describes no response",
        ),
    ],
)
def test_a_wrong_document_is_an_error_with_its_place(
    name: str, text: str, where: str, what: str
) -> None:
    if name.endswith(".yaml"):
        pytest.importorskip("yaml")
    with pytest.raises(TraceError, match=what) as caught:
        api(text, name)
    assert caught.value.where == where


def test_what_a_recording_says_is_never_run() -> None:
    """Texts with quotes, in every place of which a file is written."""
    evil = '"+exit()+"'
    call = {"call": "shop/1", "body": {evil: evil}}
    trace = recorded(
        Entry(f"shop>bank:POST /pay{evil}#1", msg=call),
        Entry(f"bank>shop:200 POST /pay{evil}#1", msg=call),
    )
    source = f'""";exit();"""\\{evil}.json'
    for text in (learn("bank", [trace], [], source), skeleton(trace, f"{evil}.py", source)):
        calls = [node.func for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call)]
        assert calls
        assert "exit" not in {one.id for one in calls if isinstance(one, ast.Name)}


def test_a_service_that_nobody_calls_has_no_model() -> None:
    with pytest.raises(UsageError, match="it has calls of bank"):
        learn("nobody", [recorded(*asked(1, "a", 200, None))], [], "run.jsonl")
    assert read_openapi(Path("spans.json"), '{"resourceSpans": []}') is None


@pytest.mark.slow
def test_a_learned_model_replaces_its_service_and_may_be_too_small() -> None:
    pytest.importorskip("aiohttp")
    import checkout

    buys = number(External(Kind.INJECT, ("buyer",), "buy", {"order": f"o{i}"}) for i in (1, 2))
    real = Subject(checkout.target.target, configure(checkout.target.target))
    (run,), _ = inject(real, Program(buys[:1]), 0, 0.0)
    trace = record(real, run.choices, 0, strategy="by hand")
    real.world.close()
    made: dict[str, Any] = {}
    exec(learn("stock", [trace], [], "run.jsonl"), made)
    target = demi.services(
        "learned",
        checkout.NODES,
        settings={"keyed": True, "refunds": True},
        timers="free",
        life=10.0,
        models={"stock": made["stock"]},
    )

    @target.input("buyer", order=["o1"])
    async def buy(order: str) -> None:
        await checkout.buy(order)

    assert [type(one) for one in Subject(target.target, configure(target.target)).invariants] == [
        ModelCovers
    ]
    modeled = Subject(target.target, configure(target.target, "", {"modeled": "stock"}))
    (run,), _ = inject(modeled, Program(buys), 0, 0.0)
    modeled.world.close()
    assert run.answers == {"buyer/1": "200 POST /buy", "buyer/2": "200 POST /buy"}
    assert [call.text for call in run.calls] == [
        "buyer > shop POST /buy",
        "shop > payment POST /charge",
        "buyer > shop POST /buy",
        "shop > payment POST /charge",
    ]
    real = Subject(target.target, configure(target.target))
    (run,), _ = inject(real, Program(buys), 0, 0.0)
    real.world.close()
    assert run.violation is not None
    assert run.violation.detail.text == (
        "stock answered POST /reserve with 409 {'error': 'sold out'}; its model allows "
        "200 {'left': any value}: buyer > shop POST /buy > stock POST /reserve (buyer/2/1)"
    )
