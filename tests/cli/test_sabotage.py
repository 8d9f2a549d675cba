"""Sabotage a working target of each kind, and see that no front end takes the result for "not found"."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path

import pytest
import starter

import demi as package
from demi.core.errors import ExitCode, InconclusiveError
from demi.core.exercise import Gap
from demi.testing import HuntRequest, PassedTest, PytestOptions, hunt_for

from .conftest import Demi

# Each target has a client that asks a server once, unless the setting `connects` is false.
ACTORS = """
import demi

class Server(demi.Node):
    def on_message(self, ctx, sender, msg): ctx.send(sender, "answer")

class Client(demi.Node):
    def on_message(self, ctx, sender, msg):
        if sender == "ext" and CONNECTS:
            ctx.send("server", "ask")

target = demi.actors("t", {"server": Server, "client": Client, "idle": demi.Node}, **OPTIONS)

@target.input("client")
def ask(): return "go"
"""
SERVICES = """
import asyncio
import demi

async def server():
    async def session(reader, writer):
        await reader.readline()
        writer.write(b"answer\\n")
    await asyncio.start_server(session, "0.0.0.0", 700)

target = demi.services("t", {"server": server, "client": None, "idle": None}, **OPTIONS)

@target.input("client")
async def ask():
    if CONNECTS:
        reader, writer = await asyncio.open_connection("server", 700)
        writer.write(b"ask\\n")
        await reader.readline()
"""
THREADS = """
import demi

nodes = {"server": "program.py:serve", "client": "program.py:rest", "idle": "program.py:rest"}
target = demi.programs("t", nodes, **OPTIONS)

@target.input("client")
def ask(program):
    if CONNECTS:
        program.ask("server")
"""
PROCESSES = f"""
import demi

nodes = {{"server": [{sys.executable!r}, "-SI", "program.py"], "client": None, "idle": None}}
target = demi.processes("t", nodes, **OPTIONS)

@target.input("client")
def ask():
    script = "exec 3<>/dev/tcp/{{server}}/700; echo ask >&3; read <&3"
    return ["bash", "-c", script if CONNECTS else "true"]
"""
PROGRAM = """
def serve():
    import socket
    listener = socket.create_server(("", 700))
    while True:
        with listener.accept()[0] as connection:
            connection.recv(9)
            connection.sendall(b"answer\\n")

def ask(host):
    import socket, threading
    def talk():
        with socket.create_connection((host, 700)) as connection:
            connection.sendall(b"ask\\n")
            connection.recv(9)
    threading.Thread(target=talk).start()

def rest():
    import threading
    threading.Event().wait()

if __name__ == "__main__":
    serve()
"""
HOLDS = """
@target.invariant
def holds(view): return None
"""
KINDS = {"actors": ACTORS, "services": SERVICES, "threads": THREADS, "processes": PROCESSES}
IMPOSSIBLE_FAULT = "prefix=[demi.drop('idle', 'server')]"
"""Nothing is ever sent on this link."""

# name: whether the client connects, the target's options, the step limit, and the expected gaps
SABOTAGES = {
    "none": (True, "", 0, ()),
    "the client never connects": (False, "", 0, (Gap.NO_MESSAGE,)),
    "the step limit is too low": (True, "", 2, (Gap.CUT_OFF, Gap.NO_SUCCESS)),
    "no fault can apply": (True, IMPOSSIBLE_FAULT, 0, (Gap.NO_FAULT,)),
}
RUNS = 4


def write_target(demi: Demi, kind: str, connects: bool, options: str) -> str:
    demi.write("program.py", PROGRAM)
    head = f"import demi\nCONNECTS = {connects}\nOPTIONS = dict(items=(1, 2), {options})\n"
    return demi.write("t.py", head + KINDS[kind] + HOLDS)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("sabotage", SABOTAGES)
@pytest.mark.parametrize(
    "kind",
    [
        "actors",
        pytest.param("services", marks=pytest.mark.slow),
        pytest.param("threads", marks=pytest.mark.slow),
        pytest.param("processes", marks=[pytest.mark.slow, pytest.mark.needs("ptrace")]),
    ],
)
def test_every_front_end_gives_the_same_verdict(demi: Demi, kind: str, sabotage: str) -> None:
    connects, options, steps, gaps = SABOTAGES[sabotage]
    name = write_target(demi, kind, connects, options)
    code = ExitCode.NOTHING if gaps else ExitCode.OK
    limit = ["--steps", steps] * bool(steps)
    bound = ["--bound", f"steps={steps}"] * bool(steps)
    for words in (
        ["fuzz", name, "--seed", 1, "-n", RUNS, "-j", 1, *limit],
        ["explore", name, "--items", 1, "--any-order", *bound],
    ):
        done = demi(*words, "--json")
        gap = done.json[-1].get("inconclusive")
        assert done.code == code, done.text
        assert gap["gap"] in gaps and gap["remedy"] if gaps else gap is None, done.text
        assert done.json[-1]["outcome"] == "unknown" or not gaps
    path = str(demi.folder / name)
    hunt = package.fuzz(path, runs=RUNS, seed=1, steps=steps)
    assert (hunt.exit_code, bool(hunt.blind)) == (code, bool(gaps))
    inputs = [package.input("client", "ask"), *[package.drop("idle", "server")] * bool(options)]
    explored = package.explore(path, inputs=inputs, bounds={"steps": steps} if steps else None)
    assert (explored.exit_code, bool(explored.blind)) == (code, bool(gaps))
    request = HuntRequest(path, given={"runs": RUNS, **({"steps": steps} if steps else {})})
    with pytest.raises(InconclusiveError) if gaps else contextlib.nullcontext():
        assert isinstance(hunt_for(request, PytestOptions(Path(demi.folder))), PassedTest)


APPLICATION = """
import sqlite3
from flask import Flask

app = Flask(__name__)
with sqlite3.connect("notes.db") as db:
    db.execute("CREATE TABLE IF NOT EXISTS notes (text)")

@app.get("/notes")
def count():
    with sqlite3.connect("notes.db") as db:
        return {"any": bool(db.execute("SELECT count(*) FROM notes").fetchone()[0])}

@app.route("/notes/new", methods=[METHOD])
def add():
    with sqlite3.connect("notes.db") as db:
        db.execute(STATEMENT)
    return {}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "statement", "code"),
    [
        ("POST", "INSERT INTO notes VALUES (1)", ExitCode.OK),
        ("POST", "SELECT 1", ExitCode.NOTHING),
        ("GET", "SELECT 1", ExitCode.NOTHING),
    ],
)
def test_an_application_in_which_nothing_writes(
    demi: Demi, method: str, statement: str, code: ExitCode
) -> None:
    demi.write("app.py", f"METHOD, STATEMENT = {method!r}, {statement!r}" + APPLICATION)
    done = demi("fuzz", "app:app", "--seed", 1, "-n", RUNS, "-j", 1)
    assert done.code == code, done.text
    script = f"import demi; raise SystemExit(demi.fuzz('app:app', runs={RUNS}).exit_code)"
    assert run_python(demi, "-c", script) == code
    test = f"import demi\n@demi.test(target='app:app', runs={RUNS})\ndef test_it(): pass\n"
    assert run_python(demi, "-m", "pytest", demi.write("test_it.py", test)) == code


def run_python(demi: Demi, *words: str) -> int:
    return starter.run_python(words, demi.folder).returncode
