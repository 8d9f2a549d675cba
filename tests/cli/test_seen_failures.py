"""A failure that demi has seen ends in exit code 0 only if the user has excused it."""

from pathlib import Path

import pytest
from starter import run_python

from demi.fuzzer.unconfirmed import is_unconfirmed
from demi.trace.codec import load

pytestmark = pytest.mark.slow

# ---- a failure that does not repeat

# The marker lies outside the run, and stands for any source of chance that demi misses.
STORE = """
import os, socket, sys

trigger, marker = sys.argv[1:]
if os.path.exists(trigger) and not os.path.exists(marker):
    open(marker, "w").close()
    os.remove("log")
log = open("log", "a+", buffering=1)
log.seek(0)
values = log.read().split()
listener = socket.create_server(("", 7070))
while True:
    try:
        with listener.accept()[0] as client, client.makefile() as lines:
            for value in lines.readline().split():
                open("busy", "w").close()
                print(value, file=log)
                os.remove("busy")
                values.append(value)
            client.sendall(f"ok {' '.join(values)}\\n".encode())
    except ConnectionError:
        pass
"""
STORE_TARGET = """
import socket

import demi

def ask(host, request):
    with socket.create_connection((host, 7070)) as connection:
        connection.sendall(f"{{request}}\\n".encode())
        response = connection.makefile().readline()
    if not (response.startswith("ok") and response.endswith("\\n")):
        raise RuntimeError(response or "no response")
    return response.split()[1:]

def add(host, value):
    ask(host, value)

def read(host):
    return ask(host, "")

server = demi.Server("python3 -S store.py {trigger} {outside}/marker", real_folders=["{outside}"])
target = demi.replicated("store", {{"n1": server}}, add=add, read=read, faults=["crash"], recovery=6)
"""


def write_store(demi, trigger):
    """The store loses its values once, at the first start at which the file `trigger` exists."""
    outside = demi.folder / "outside"
    outside.mkdir()
    demi.write("store.py", STORE)
    demi.write("target.py", STORE_TARGET.format(trigger=trigger, outside=outside))
    return outside / "marker"


def assert_is_unconfirmed(demi, done, invariant):
    (path,) = demi.traces()
    trace = load(path)
    assert is_unconfirmed(trace) and trace.violation.invariant == invariant
    assert str(Path("traces", path.name)) in done.text
    assert "unconfirmed" in demi("view", path, "--plain").out


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("is_correct", [False, True])
def test_a_night_saves_a_loss_that_does_not_repeat(demi, is_correct):
    marker = write_store(demi, "never" if is_correct else "log")
    night = "--nightly", "--max-time", "10m", "-n", 2, "--seed", 1, "-j", 1
    done = demi("--json", "fuzz", "target.py", *night)
    assert (marker.exists(), done.code) == ((False, 0) if is_correct else (True, 5))
    if not is_correct:
        assert done.last("summary")["inconclusive"]["gap"] == "unconfirmed violation"
        assert_is_unconfirmed(demi, done, "nothing_lost")


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("is_correct", [False, True])
def test_a_loss_at_a_fault_point_that_does_not_repeat_is_saved(demi, is_correct):
    marker = write_store(demi, "never" if is_correct else "busy")
    done = demi("--json", "explore", "target.py", "-j", 1, "--max-executions", 8)
    assert (marker.exists(), done.code) == ((False, 0) if is_correct else (True, 5))
    if not is_correct:
        assert done.last("summary")["inconclusive"]["gap"] == "unconfirmed violation"
        assert_is_unconfirmed(demi, done, "nothing_lost")


ONCE = """
import itertools

import demi

MESSAGES = itertools.count()

class Once(demi.Node):
    def __init__(self):
        self.is_bad = False

    def on_message(self, ctx, sender, msg):
        self.is_bad = next(MESSAGES) == {failing}

target = demi.actors("once", {{"n1": Once, "n2": Once}})

@target.input("n1", "n2")
def poke():
    return "poke"

@target.invariant
def is_fine(view):
    return "bad" if any(node.is_bad for node in view) else None
"""


@pytest.mark.parametrize(("failing", "code"), [(200, 4), (-1, 0)])
def test_any_search_saves_a_failure_that_does_not_repeat(demi, failing, code):
    demi.write("once.py", ONCE.format(failing=failing))
    done = demi("fuzz", "once.py", "--each", "--new-only", "--seed", 1, "-n", 300, "-j", 1)
    assert done.code == code
    if code:
        assert_is_unconfirmed(demi, done, "is_fine")


# ---- a response that no sequential order gives

CARDS = """
import asyncio
from typing import Literal

from fastapi import FastAPI

app = FastAPI()
orders = {{"ann": 0, "bob": 0}}
request = {{}}

@app.post("/orders")
async def order(user: Literal["ann", "bob"]):
    request["user"] = user
    orders[user] += 1
    await asyncio.sleep(0.01)
    receipt = {receipt}
    request.clear()
    return receipt
"""
OF_ANOTHER_USER = '{"paid_with": "card of " + request.get("user", user)}'
ACCEPT = """
[[tool.demi.accept]]
grade = "note"
places = ["response of POST /orders.paid_with"]
reason = "The card is shared."
"""


def search_cards(demi, receipt):
    demi.write("app.py", CARDS.format(receipt=receipt))
    return demi("--json", "fuzz", "app.py:app", "--seed", 1, "-n", 100, "-j", 1, "--no-minimize")


def test_another_users_data_in_a_response_fails_until_an_entry_accepts_it(demi):
    done = search_cards(demi, OF_ANOTHER_USER)
    assert done.code == 5 and done.last("summary")["inconclusive"]["gap"] == "possible violation"
    demi.write("pyproject.toml", ACCEPT)
    assert search_cards(demi, OF_ANOTHER_USER).code == 0


def test_a_response_with_the_users_own_data_passes(demi):
    assert search_cards(demi, '{"paid_with": "card of " + user}').code == 0


SHOP = """
import sqlite3

from fastapi import FastAPI

app = FastAPI()

@app.post("/orders")
def order(name: str):
    db = sqlite3.connect("shop.db", isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, name TEXT)")
    own = db.execute("INSERT INTO orders (name) VALUES (?)", (name,)).lastrowid
    return {{"shown": db.execute({query}).fetchone()[0]}}
"""
SHOP_TEST = """
from fastapi.testclient import TestClient
from shop import app

def test_orders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    client = TestClient(app)
    for name in "ann", "bob":
        assert client.post(f"/orders?name={name}").status_code == 200
"""


@pytest.mark.parametrize(
    ("query", "code", "label"),
    [
        ('"SELECT name FROM orders ORDER BY id DESC"', 5, "POSSIBLE"),
        ('"SELECT name FROM orders WHERE id = ?", (own,)', 0, "raced"),
        # Both may report the final count, which each does get in one of the orders.
        ('"SELECT count(*) FROM orders"', 0, "NOTE"),
    ],
    ids=["latest", "own", "count"],
)
def test_racing_tests_grade_a_response_by_all_sequential_orders(demi, query, code, label):
    demi.write("shop.py", SHOP.format(query=query))
    demi.write("test_shop.py", SHOP_TEST)
    done = run_python(["-m", "pytest", "-q", "--demi-races"], demi.folder)
    assert done.returncode == code and f"\n{label} " in done.stdout


# ---- a test that fails after a delay

WAITING = """
import threading
import time

def test_waits():
    done = threading.Event()
    threading.Thread(target=lambda: done.set()).start()
    {wait}
    assert done.is_set()
"""


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("wait", "code"), [("time.sleep(0.2)", 5), ("done.wait(0.9)", 5), ("done.wait(5)", 0)]
)
def test_a_test_that_fails_after_a_delay_of_up_to_a_second_does_not_pass(demi, wait, code):
    demi.write("test_waiting.py", WAITING.format(wait=wait))
    assert demi("test", "--seed", 1, "-j", 1, "--", "pytest", "test_waiting.py").code == code
