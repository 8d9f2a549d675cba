"""Crashes and lost responses in `demi fuzz app:app`, which need no invariant."""

from __future__ import annotations

import pytest

from demi.render.cause import find_cause
from demi.render.outline import outline
from demi.trace.codec import load

from .conftest import findings

pytestmark = pytest.mark.slow

BANK = """
import sqlite3
from fastapi import FastAPI
app = FastAPI()
db = sqlite3.connect("bank.db", isolation_level=None)
db.execute("CREATE TABLE IF NOT EXISTS account (id INTEGER PRIMARY KEY, balance)")
db.execute("INSERT OR IGNORE INTO account VALUES (1, 100), (2, 0)")

@app.post("/transfer")
def transfer():
    db = sqlite3.connect("bank.db", isolation_level=None)
    try:
        db.execute("UPDATE account SET balance = balance - 10 WHERE id = 1")
        db.execute("UPDATE account SET balance = balance + 10 WHERE id = 2")
    except Exception:
        db.execute("UPDATE account SET balance = balance + 10 WHERE id = 1")
    db.close()
    return {}
"""
AUDIT = 'assert db.execute("SELECT sum(balance) FROM account").fetchone() == (100,)\n'
STORY = "crashed after UPDATE account at app.py:13, before UPDATE account at app.py:14"


def in_one_transaction(source):
    begun = source.replace("    try:", '    db.execute("BEGIN IMMEDIATE")\n    try:')
    return begun.replace("    db.close()", "    db.commit()\n    db.close()")


def headlines(done):
    return [(line["severity"], line["group"].rpartition(":")[0]) for line in findings(done)]


def only_trace(project):
    path = project.traces()[-1]  # A minimized one follows its original.
    return path, load(path)


def test_a_crash_between_two_commits_is_possible_and_gone_in_a_transaction(project):
    project.use_source(BANK)
    done = project("--json", "fuzz", "app:app", "--seed", 1, "-j", 1, "-n", 12)
    assert headlines(done) == [("possible", "Serial/half done: table account in transfer")], (
        done.text
    )
    path, trace = only_trace(project)
    assert done.code == 5 and STORY in trace.violation.detail.text
    assert "ext:crash(api)#1" in [entry.id for entry in trace.entries]
    assert "POSSIBLE Serial/half done" in project("view", path).text
    assert "still" in project("again", 1).text
    project.use_source(in_one_transaction(BANK))
    assert "gone" in project("again", 1).text


def test_a_coroutine_is_crashed_too(project):
    project.use_source(BANK.replace("def transfer", "async def transfer"))
    assert headlines(project.fuzz("-n", 12)) == [
        ("possible", "Serial/half done: table account in transfer")
    ]


@pytest.mark.parametrize(
    "edit",
    [("OR IGNORE", "OR REPLACE"), ("@app.post", f"{AUDIT}@app.post")],
    ids=["reseeds", "fails"],
)
def test_a_restart_that_spoils_the_run_is_named_and_is_no_finding(project, edit):
    project.use_source(BANK.replace(*edit))
    done = project.fuzz("-n", 12, "--strict")
    assert (done.code, findings(done)) == (0, []), done.text
    assert "No crash was checked" in done.text


def test_a_transaction_that_a_crash_leaves_open_is_rolled_back(project):
    call = 'urllib.request.urlopen("https://pay.example/charges", b"{}")'
    source = in_one_transaction(BANK).replace("import sqlite3", "import sqlite3, urllib.request")
    source = source.replace("    try:", f"    try:\n        {call}")
    project.use_source(source.replace("except Exception", "except OSError"))
    done = project.fuzz("-n", 12)
    assert headlines(done) == [
        ("possible", "Serial/sent twice: POST pay.example/charges in transfer")
    ]
    assert "before COMMIT of account" in only_trace(project)[1].violation.detail.text


SHOP = """
import urllib.request
import redis
from flask import Flask
app, store = Flask(__name__), redis.Redis.from_url("redis://localhost")

@app.post("/orders")
def order():
    if not store.set("order", "paid", nx=True):
        return {}, 409
    store.rpush("jobs", "ship")
    return {}
"""
CHARGE = """
    charge = urllib.request.Request("https://pay.example/charges", b"{}", HEADERS)
    for _ in range(3):
        try:
            return {"size": len(urllib.request.urlopen(charge).read())}
        except OSError:
            continue
"""


@pytest.mark.needs("ptrace", "redis")
def test_as_processes_a_crash_loses_a_job(project):
    project.use_source(SHOP)
    done = project.fuzz("--with", "redis", "-n", 5)
    assert headlines(done) == [("possible", "Serial/never sent: RPUSH jobs in order")], done.text
    _, trace = only_trace(project)
    story = "crashed after SET order at app.py:9, before RPUSH jobs at app.py:11"
    assert story in trace.violation.detail.text
    shown = [trace.entries[step - 1].id for step in sorted(outline(trace).steps)]
    assert shown[0].startswith("ext:ask") and "ext:crash(api)#1" in shown and len(shown) < 12
    # The view opens on the write that outlives the crash, and that makes the retry give up.
    opening = outline(trace).opening
    crash = [entry.id for entry in trace.entries].index("ext:crash(api)#1") + 1
    sets = [step for step, entry in enumerate(trace, 1) if entry.name.label == "SET"]
    first, retry = sets
    assert opening == first < crash < retry
    assert trace.entries[opening - 1].msg == ["SET", "order", "paid", "NX"]
    line = find_cause(trace).deciding.line
    assert (line.file, line.line, line.function) == ("app.py", 9, "order")


@pytest.mark.needs("ptrace", "redis")
def test_as_processes_a_lost_response_needs_a_stable_key(project):
    source = SHOP.partition("    if not")[0] + "    store.ping()" + CHARGE
    project.use_source(source.replace("HEADERS", "{}"))
    done = project.fuzz("--with", "redis", "-n", 5)
    assert headlines(done) == [("possible", "Serial/sent twice: POST pay.example/charges in order")]
    project.use_source(source.replace("HEADERS", '{"Idempotency-Key": "order-1"}'))
    assert "gone" in project("again", 1).text


@pytest.mark.needs("ptrace", "redis")
def test_as_processes_a_restart_that_fails_leaves_the_search_conclusive(project):
    project.use_source(SHOP.replace("@app.post", 'assert not store.get("order")\n@app.post'))
    done = project.fuzz("--with", "redis", "-n", 4)
    assert (done.code, findings(done)) == (0, []) and "not checked under a fault" in done.text


@pytest.mark.needs("ptrace", "redis")
def test_as_processes_a_crash_comes_between_two_statements_of_sqlite(project):
    project.use_source(BANK)
    done = project.fuzz("--with", "redis", "-n", 5)
    assert headlines(done) == [("possible", "Serial/half done: table bank.account in transfer")], (
        done.text
    )
    assert STORY in only_trace(project)[1].violation.detail.text
