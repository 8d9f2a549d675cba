"""A target's scripts get the enumerated faults of `demi test --faults`, as far as it declares them."""

import sys
from pathlib import Path

import pytest

import demi
from demi.core.connection_effects import CONNECTION_FAULT
from demi.fuzzer.plan import TACTICS_VARIABLE
from demi.interpose.processes.faults.client_faults import NO_TIMEOUT

pytestmark = [pytest.mark.slow, pytest.mark.needs("redis", "ptrace")]
CASES = Path(__file__).parents[1] / "flaky" / "cases"


def search(name, faults, monkeypatch, runs=8):
    monkeypatch.setenv(TACTICS_VARIABLE, "connection")
    script = demi.script([sys.executable, "-S", str(CASES / name)], within=5)
    target = demi.processes("client", {"redis": demi.server("redis"), "app": script}, faults=faults)
    return demi.fuzz(target, seed=1, runs=runs, strict=True, minimize=False).violations


def effects_of(found):
    return [entry.msg["effect"] for entry in found.run.trace if CONNECTION_FAULT in entry.id]


def test_a_cut_stands_for_a_late_response_too(monkeypatch):
    (found,) = search("late_reply.py", ["cut"], monkeypatch, runs=12)
    assert effects_of(found) in (["late"], ["silence"]) and not found.violation.detail.condition


def test_what_is_not_declared_is_not_tried(monkeypatch):
    assert not search("late_reply.py", ["crash"], monkeypatch, runs=4)


def test_a_hang_on_a_half_open_connection_is_possible(monkeypatch):
    (found,) = search("half_open.py", ["cut"], monkeypatch)
    assert (effects_of(found), found.violation.detail.condition) == (["half_open"], NO_TIMEOUT)


KEEPS_REST = """
import socket, sys, time
link, unread, done = None, b"", 0
while done < 2:
    try:
        link = link or socket.create_connection(("localhost", 6379), 2)
        link.sendall(b"PING\\r\\n")
        while b"\\n" not in unread:
            if not (data := link.recv(99)):
                raise ConnectionError
            unread += data
        reply, _, unread = unread.partition(b"\\n")
        assert reply == b"+PONG\\r", reply
        done += 1
    except OSError:
        link, unread = None, unread if KEEPS else b""
    time.sleep(1)
"""


@pytest.mark.parametrize("keeps_rest", [True, False])
def test_a_response_can_end_in_its_middle(tmp_path, monkeypatch, keeps_rest):
    (tmp_path / "client.py").write_text(KEEPS_REST.replace("KEEPS", str(keeps_rest)))
    found = search(tmp_path / "client.py", ["cut"], monkeypatch)
    assert [*map(effects_of, found)] == [["truncate"]] * keeps_rest


BUYER = """
import socket, sys, time
time.sleep(float(sys.argv[2]))
connection = socket.create_connection((sys.argv[1], 6379))
replies = connection.makefile()
connection.sendall(b"EXISTS seat\\r\\n")
if replies.readline().strip() == ":0":
    connection.sendall(b"INCR seat\\r\\n")
    assert replies.readline().strip() == ":1"
"""


def test_a_client_without_a_timeout_is_overtaken_by_a_later_one(tmp_path, monkeypatch):
    monkeypatch.setenv(TACTICS_VARIABLE, "timeout")
    (tmp_path / "buy.py").write_text(BUYER)
    nodes = {"redis": "redis-server --protected-mode no --hz 1"}
    for name, delay in ("a", 0.2), ("b", 0.25):
        nodes[name] = demi.Server(f"python -S {tmp_path}/buy.py {{redis}} {delay}", ends=True)
    result = demi.fuzz(demi.processes("seat", nodes), seed=1, runs=40, strict=True, minimize=False)
    assert "AssertionError" in result.violations[0].violation.detail.text


QUITTER = """
import socket
connection = socket.create_connection(("localhost", 6379), timeout=1)
print("connected", flush=True)
connection.sendall(b"PING\\r\\n")
if not connection.recv(99):
    raise ConnectionError
"""


def test_giving_up_is_never_a_violation_and_the_combinations_are_counted(tmp_path):
    (tmp_path / "quit.py").write_text(QUITTER)
    script = demi.script(f"python -S {tmp_path}/quit.py", ready="connected")
    nodes = {"redis": demi.server("redis"), "app": script}
    target = demi.processes("quitter", nodes, faults=["cut", "crash"])
    hunt = demi.fuzz(target, seed=1, runs=40, minimize=False)
    counts = hunt.activity.combinations
    assert hunt.advisories and hunt.exit_code == 5
    assert counts["tried_of_first_round"] == counts["first_round"] > 0
    assert not {"aimed_fault", "single_fault", "second_fault", "outage"} & {*hunt.activity.tactics}


KEEPER = """
import socket, time
def call(command):
    while True:
        try:
            connection = socket.create_connection(("localhost", 6379), timeout=1)
            connection.sendall(command + b"\\r\\n")
            if (reply := connection.recv(99)).startswith(b":"):
                return reply
        except OSError:
            pass
        time.sleep(5)
call(b"INCR n")
print("written", flush=True)
assert call(b"EXISTS n").startswith(b":1")
"""


@pytest.mark.parametrize(("arguments", "code"), [((), 0), (("--appendonly", "no"), 1)])
def test_redis_keeps_its_data_unless_told_otherwise(arguments, code, tmp_path, monkeypatch):
    monkeypatch.setenv(TACTICS_VARIABLE, "connection")
    (tmp_path / "keep.py").write_text(KEEPER)
    script = demi.script(f"python -S {tmp_path}/keep.py", ready="written")
    nodes = {"redis": demi.server("redis", *arguments), "app": script}
    target = demi.processes("keeper", nodes, faults=["crash"])
    assert demi.fuzz(target, seed=1, runs=2, minimize=False).exit_code == code
