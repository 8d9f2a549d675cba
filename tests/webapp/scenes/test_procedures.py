"""Operations that share a URL get names of their own, and their failures a status."""

import json

import pytest

from demi.webapp.scenes.bodies import fields_of, rewrite_fields
from demi.webapp.scenes.capture.procedures import (
    GRAPHQL,
    JSON_RPC,
    MalformedDocumentError,
    find_procedure,
    status_of,
)
from demi.webapp.scenes.messages import Request

FORM = "application/x-www-form-urlencoded"
MULTIPART = b'--B\r\nContent-Disposition: form-data; name="action"\r\n\r\ndelete\r\n--B--\r\n'


def request(body, kind="application/json", path="/graphql", query=""):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    return Request("POST /", "POST", path, query, [("content-type", kind)], data)


@pytest.mark.parametrize(
    ("document", "name"),
    [
        ("{ me { id } }", "me"),
        ('mutation Pay($a: In = {b: "}"}) { mine: pay(to: "{") @live { id } }', "pay"),
        ("fragment F on Order { id } # mutation { not }\nmutation { a { ...F } b }", "a+b"),
        ("mutation { ...F ... on M { b } __typename } fragment F on M { a ...F }", "a+b"),
        ("query Other { a } mutation Chosen { b }", "b"),
    ],
)
def test_graphql_is_named_by_its_outermost_fields(document, name):
    call = {"query": document, "operationName": "Chosen"}
    assert find_procedure(request(call)) == (GRAPHQL, name)


@pytest.mark.parametrize(
    "document", ["mutation { a {", "{ a } }", '{ a(b: "c) }', "{}", "", "a {b}"]
)
def test_a_malformed_document_is_an_error_unless_it_may_be_a_search(document):
    with pytest.raises(MalformedDocumentError):
        find_procedure(request({"query": document}))
    if not document.startswith("mutation"):
        assert find_procedure(request({"query": document}, path="/search")) == ("", "")


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (request({"jsonrpc": "2.0", "method": "wallet.pay"}), (JSON_RPC, "wallet.pay")),
        (request([{"jsonrpc": "2.0", "method": name} for name in "aba"]), (JSON_RPC, "a+b")),
        (request(b"mutation { a }", "application/graphql"), (GRAPHQL, "a")),
        (request(b"action=refund&id=1", FORM), ("", "refund")),
        (request(MULTIPART, "multipart/form-data; boundary=B"), ("", "delete")),
        (request(b"", FORM, query="action=close"), ("", "close")),
        (request({"action": "free text 1"}), ("", "")),
        (request([1, 2]), ("", "")),
        (request(b"\xff" + b"[" * 5000), ("", "")),
    ],
)
def test_other_protocols_and_forms(sent, expected):
    assert find_procedure(sent) == expected


@pytest.mark.parametrize(
    ("protocol", "body", "status"),
    [
        (GRAPHQL, {"data": {"pay": {"errors": []}}}, 200),
        (GRAPHQL, {"data": {"pay": {"userErrors": [{"code": "USED"}]}}}, 422),
        (GRAPHQL, {"errors": [{"message": "Sold out", "path": ["pay"]}]}, 422),
        (GRAPHQL, {"errors": [{"message": "UNIQUE constraint failed"}]}, 500),
        (JSON_RPC, [{"result": 1}, {"error": {"code": -32603}}], 500),
        ("", {"errors": ["only data"]}, 200),
    ],
)
def test_errors_in_a_successful_response_are_failures(protocol, body, status):
    assert status_of(protocol, 200, body) == status


def test_fields_are_rewritten_in_every_encoding():
    def rewrite(name, value):
        return {"id": "2", "action": "keep"}.get(name, value)

    for sent, expected in [
        (request({"id": 1, "a": [{"id": "1"}]}), {"id": 2, "a": [{"id": "2"}]}),
        (request(b"id=1&b=c+d", FORM), {"id": "2", "b": "c d"}),
        (request(MULTIPART, "multipart/form-data; boundary=B"), {"action": "keep"}),
    ]:
        assert fields_of(rewrite_fields(sent, rewrite)) == expected
    assert rewrite_fields(request(b"\xff\x00"), rewrite).body == b"\xff\x00"
