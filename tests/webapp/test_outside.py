"""The stub for outside services: its protocols, its files of responses, and whole applications."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from demi.core.errors import DemiError
from demi.webapp.outside.notices import describe_calls, describe_unused_rules
from demi.webapp.outside.peers import open_peer
from demi.webapp.outside.rules import load_rules
from demi.webapp.outside.stub import Stub

from .conftest import findings
from .test_cases import needs

CLIENTS = {
    "requests": 'requests.post(URL, json={"amount": 5}, headers=HEADERS).json()["id"]',
    "httpx": 'httpx.post(URL, data={"amount": 5}).json()["id"]',
    "urllib": 'json.load(urllib.request.urlopen(URL, b"amount=5"))["id"]',
    "httpx_async": "asyncio.run(with_httpx())",
    "aiohttp": "asyncio.run(with_aiohttp())",
    "smtplib": "send_mail()",
}
CALLS = """
import asyncio, json, smtplib, urllib.request
from email.message import EmailMessage
import aiohttp, httpx, requests
URL, HEADERS = "https://api.payments.example/v1/charges", {}
async def with_httpx():
    async with httpx.AsyncClient() as client:
        return (await client.post(URL, json={"amount": 5})).json()["id"]
async def with_aiohttp():
    async with aiohttp.ClientSession() as session, session.post(URL, json={"amount": 5}) as reply:
        return (await reply.json())["id"]
def send_mail():
    message = EmailMessage()
    message["From"], message["To"], message["Subject"] = "shop@example.org", "ann@example.org", "Paid"
    message.set_content("Thank you")
    with smtplib.SMTP("smtp.mail.example", 587) as server:
        server.starttls()
        server.login("shop", "secret")
        server.send_message(message)
    return "mailed"
"""
INVOICE = """
from database import db
from fastapi import FastAPI
app = FastAPI()
with db() as c:
    c.executescript("CREATE TABLE IF NOT EXISTS invoice(id INTEGER PRIMARY KEY, charge);"
                    "INSERT OR IGNORE INTO invoice VALUES (1, NULL)")
@app.post("/invoice/pay")
def pay():
    with db() as c:
        if c.execute("SELECT charge FROM invoice").fetchone()[0] is None:
            charge = CALL
            c.execute("UPDATE invoice SET charge = ?", (charge,))
    return {"paid": True}
"""


def invoice(client, more=""):
    for module in ("aiohttp", "httpx", "requests"):
        pytest.importorskip(module)
    return CALLS + more + INVOICE.replace("CALL", CLIENTS[client])


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_a_payment_that_is_charged_twice_is_found_without_configuration(project, client):
    project.use_source(invoice(client))
    done = project.fuzz("-n", 40)
    place = "outgoing mail" if client == "smtplib" else "outgoing POST api.payments.example"
    assert done.code == 1, done.text
    failure = next(line for line in findings(done) if line["type"] == "violation")
    assert failure["group"].startswith(f"Serial/wrong state: {place} in pay:")


@pytest.mark.slow
def test_an_idempotency_key_fixes_it_and_an_unused_response_is_named(project):
    project.use_source(invoice("requests", 'HEADERS = {"Idempotency-Key": "invoice-1"}\n'))
    project.write("pyproject.toml", '[tool.demi]\nstubs = "stubs.toml"\n')
    entry = (
        '[[response]]\nrequest = "POST api.payments.example/v1/{}"\njson = {{ id = "{{id}}" }}\n'
    )
    project.write("stubs.toml", entry.format("charges") + entry.format("refunds"))
    done = project.fuzz("-n", 24)
    assert (done.code, findings(done)) == (0, []), done.text
    assert "stubs.toml:4 matched no" in done.text
    assert "stubs.toml:1 matched no" not in done.text


RETRY = """
import urllib.request, uuid
from fastapi import FastAPI
app = FastAPI()
@app.post("/pay")
def pay():
    charge = urllib.request.Request("https://pay.example/charges", b"{}", HEADERS)
    for _ in range(3):
        try:
            return {"id": len(urllib.request.urlopen(charge).read())}
        except CAUGHT:
            continue
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("headers", "caught", "is_doubled"),
    [
        ("{}", "OSError", True),
        ('{"Idempotency-Key": "bill-1"}', "OSError", False),
        ('{"Idempotency-Key": uuid.uuid4().hex}', "KeyError", True),  # Here the client retries.
    ],
)
def test_a_retry_after_a_lost_response_needs_a_stable_key(project, headers, caught, is_doubled):
    project.use_source(RETRY.replace("HEADERS", headers).replace("CAUGHT", caught))
    done = project.fuzz("-n", 10)
    found = [(line["severity"], line["group"].rpartition(":")[0]) for line in findings(done)]
    assert (
        found == [("possible", "Serial/sent twice: POST pay.example/charges in pay")] * is_doubled
    )
    assert done.code == (5 if is_doubled else 0), done.text


@pytest.mark.slow
def test_as_processes_calls_and_sqlite_files_are_compared(project):
    needs("redis-server")
    pytest.importorskip("redis")
    cache = 'import redis\ncache = redis.Redis.from_url("redis://localhost/0")\n'
    source = invoice("requests", cache).replace(
        "import aiohttp, httpx, requests", "import requests"
    )
    project.use_source(source)
    done = project.fuzz()
    assert done.code == 1, done.text
    assert "outgoing POST api.payments.example" in findings(done)[0]["group"]


@pytest.mark.slow
def test_an_ordinary_process_reaches_the_stub_with_every_client():
    invoice("requests")
    program = f"""{CALLS}
from demi.webapp.outside.stub import Stub
from demi.webapp.outside.threads import install
stub = Stub()
install(stub)
results = [{", ".join(CLIENTS.values())}]
print(json.dumps([len(set(results)), {{name: len(sent) for name, sent in stub.messages.items()}}]))
"""
    done = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        env={},
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [6, {"POST api.payments.example": 5, "mail": 1}]


def test_a_chunked_request_may_arrive_byte_by_byte():
    stub = Stub()
    peer = open_peer(stub, "pay.example", 443)
    request = (
        b"POST /charges?a=1 HTTP/1.1\r\nHost: pay.example\r\nTransfer-Encoding: chunked\r\n\r\n"
        b'3\r\n{"n\r\n5\r\n": 5}\r\n0\r\n\r\n'
    )
    reply = b"".join(peer.feed(bytes([byte])) for byte in request)
    assert peer.closed
    assert json.loads(reply.partition(b"\r\n\r\n")[2])["n"] == 5
    assert stub.messages == {
        "POST pay.example": [{"path": "/charges", "query": {"a": "1"}, "body": {"n": 5}}]
    }


def test_other_protocols_are_not_answered():
    assert open_peer(Stub(), "db.example", 5432) is None
    peer = open_peer(Stub(), "cache.example", 7000)
    assert (peer.feed(b"*1\r\n$4\r\nPING\r\n"), peer.closed) == (b"", True)


def test_reads_and_repeated_keys_are_no_effects_and_ids_do_not_depend_on_order():
    def ids(labels):
        stub = Stub()
        return {label: stub.respond("POST", "http://a/x", {}, b"", label).body for label in labels}

    assert ids("ab") == ids("ba")
    assert len(set(ids("ab").values())) == 2
    stub = Stub()
    stub.respond("GET", "http://a/rates", {}, b"")
    stub.respond("POST", "http://a/oauth2/token", {}, b"")
    replies = {
        stub.respond("POST", "http://a/x", {"idempotency-key": "k"}, b"", label).body
        for label in "ab"
    }
    assert (len(replies), len(stub.messages["POST a"])) == (1, 1)


def rules_of(folder, name, text):
    (folder / "pyproject.toml").write_text(f'[tool.demi]\nstubs = ["{name}"]\n')
    (folder / name).write_text(text)
    return load_rules(folder)


OPENAPI = {
    "openapi": "3.0.0",
    "servers": [{"url": "https://pay.example/v1"}],
    "paths": {
        "/charges/{id}": {
            "post": {
                "responses": {
                    "201": {"content": {"application/json": {"example": {"state": "ok"}}}}
                }
            }
        }
    },
}
EXCHANGE = {
    "request": {"method": "POST", "url": "https://pay.example/v1/charges/ch_12"},
    "response": {
        "status": 201,
        "content": {"mimeType": "application/json", "text": '{"state": "ok"}'},
    },
}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            "s.toml",
            '[[response]]\nrequest = "POST https://pay.example/v1/*"\nstatus = 201\njson = {state = "ok"}',
        ),
        ("s.json", json.dumps(OPENAPI)),
        ("s.har", json.dumps({"log": {"version": "1.2", "entries": [EXCHANGE]}})),
    ],
)
def test_responses_come_from_a_file(tmp_path, monkeypatch, name, text):
    monkeypatch.chdir(tmp_path)
    rules = rules_of(tmp_path, name, text)
    stub = Stub(rules)
    assert stub.respond("POST", "https://other.example/v1/charges/7", {}, b"").status == 200
    assert len(describe_unused_rules(rules, describe_calls([], stub.used_rules))) == 1
    response = stub.respond("POST", "https://pay.example/v1/charges/7", {}, b"")
    assert (response.status, json.loads(response.body)) == (201, {"state": "ok"})
    assert describe_unused_rules(rules, describe_calls([], stub.used_rules)) == []


GOOD = '[[response]]\nrequest = "GET a"\n\n[[response]]\n'


@pytest.mark.parametrize(
    ("name", "text", "where"),
    [
        ("s.toml", GOOD + 'request = "/charges"', "s.toml:4"),
        ("s.toml", GOOD + 'request = "GET a"\nstatus = "200"', "s.toml:4"),
        ("s.toml", GOOD + 'request = "GET a"\nbody = ""', "s.toml:4"),
        ("s.toml", GOOD + "request = GET\n", "s.toml:5"),
        ("s.toml", "", "s.toml:1"),
        ("s.json", "[1]", "s.json:1"),
        (
            "s.har",
            '{"log": {"version": "1.2", "entries": [\n' + json.dumps(EXCHANGE) + ",\n{}]}}",
            "s.har:3",
        ),
    ],
)
def test_a_malformed_file_is_named_with_its_line(tmp_path, monkeypatch, name, text, where):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(DemiError) as raised:
        rules_of(tmp_path, name, text)
    assert raised.value.where == where


def test_masking_the_access_token_does_not_hide_the_id():
    peer = open_peer(Stub(), "pay.example", 443)
    reply = peer.feed(b"POST /charges HTTP/1.1\r\nHost: pay.example\r\nContent-Length: 0\r\n\r\n")
    body = json.loads(reply.partition(b"\r\n\r\n")[2])
    assert body["access_token"] not in body["id"]
