"""No client of an application or of a hand-written target reaches a server outside the run.

Each test also shows that it can fail: without the confinement, the same client does reach the server.
"""

from __future__ import annotations

import importlib.util
import itertools

import pytest
from imitations import macos_environment

from .conftest import USERS, CountingServer, Site, needs_confinement, snapshot

pytestmark = needs_confinement

CLIENTS = {
    "psycopg": "import psycopg; psycopg.connect(host=FOLDER or HOST, port=PORT)",
    "psycopg2": "import psycopg2; psycopg2.connect(host=FOLDER or HOST, port=PORT)",
    "MySQLdb": "import MySQLdb; MySQLdb.connect(**MYSQL)",
    "pymysql": "import pymysql; pymysql.connect(**MYSQL)",
    "asyncpg": "import asyncio, asyncpg; asyncio.run(asyncpg.connect(host=FOLDER or HOST, port=PORT))",
    "redis": "import redis; redis.Redis(HOST, PORT, unix_socket_path=PATH or None, retry=None).ping()",
    "ctypes": "import ctypes; c = ctypes.CDLL(None); c.connect(c.socket(FAMILY, 1, 0), RAW, len(RAW))",
    "subprocess": "import subprocess; subprocess.call([sys.executable, '-S', '-c', DIAL])",
}
IN_PYTHON = ("pymysql", "asyncpg", "redis")
"""These never reach the kernel: demi's simulated network already holds them."""
DATABASE_CLIENTS = ("psycopg", "psycopg2", "MySQLdb", *IN_PYTHON)

CLIENT = """
import os, struct, sys
HOST, PORT, PATH = "127.0.0.1", {port}, {path!r}
FOLDER, FAMILY = os.path.dirname(PATH), 1 if PATH else 2
MYSQL = dict(unix_socket=PATH) if PATH else dict(host=HOST, port=PORT)
RAW = struct.pack("H", FAMILY) + (PATH.encode() or struct.pack(">H4B8x", PORT, 127, 0, 0, 1))
DIAL = f"import socket; socket.socket({{FAMILY}}).connect_ex({{PATH or (HOST, PORT)!r}})"
def dial():
    try:
        {statement}
    except Exception:
        pass
"""
DIALING_LINE = "client.py:10"

APPLICATION = """
from flask import Flask
from client import dial
app = Flask(__name__)
notes = []
{at_import}
@app.post("/notes")
def add():
    {lazily}
    notes.append(1)
    return {{"count": len(notes)}}
"""

SERVICES = """
import demi
from client import dial
async def main(host):
    dial()
TARGET = demi.services("dialer", {"a": main})
"""
PROGRAM = "from client import dial\ndef main():\n    dial()\n"
THREADS = 'import demi\nTARGET = demi.programs("dialer", {"a": "program:main"})\n'


def write_client(site: Site, client: str, transport: str = "tcp") -> CountingServer:
    pytest.importorskip("flask")
    if client in DATABASE_CLIENTS and importlib.util.find_spec(client) is None:
        pytest.skip(f"{client} is not installed")
    server = site.listen(transport)
    source = CLIENT.format(port=server.port, path=server.path, statement=CLIENTS[client])
    (site.project / "client.py").write_text(source)
    return server


def write_application(site: Site, when: str) -> None:
    calls = {"at_import": "pass", "lazily": "pass", when: "dial()"}
    (site.project / "app.py").write_text(APPLICATION.format(**calls))


QUICK = {("psycopg", "at_import", "tcp", USERS[0]), ("ctypes", "at_import", "tcp", USERS[1])}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "when", "transport", "site"),
    [
        pytest.param(*case, marks=[pytest.mark.slow] * (case not in QUICK))
        for case in itertools.product(CLIENTS, ("at_import", "lazily"), ("tcp", "unix"), USERS)
    ],
    indirect=["site"],
)
def test_an_application_reaches_no_server(client, when, transport, site):
    server = write_client(site, client, transport)
    write_application(site, when)
    command = ["run", "app:app", "--seed", "1", "--steps", "1", "--verbose"]
    if when == "lazily":
        command = ["fuzz", "app:app", "--seed", "1", "-n", "2", "-j", "1", "--max-time", "20s"]
    command += ["--allow-escape", "subprocess"] * (client == "subprocess")

    output = site.demi_until("starting again beside", *command)

    assert server.connections == 0
    if (client, when) == ("asyncpg", "at_import"):
        # Only a process may call `asyncio.run` during an import, so it was started as one.
        assert "strategy switch" in output
        return
    assert f"a connection to {server.address} was blocked, asked from {DIALING_LINE}" in output
    is_database = client in DATABASE_CLIENTS or transport == "unix"  # The socket's name says so.
    assert ("starting again beside" in output) == is_database
    if site.is_other_user:
        return  # The same case with the own user shows that it can fail.
    if client in IN_PYTHON:
        site.python("-c", "import client; client.dial()")
    else:
        site.demi(*command, "--allow-escape", "socket")
    assert server.connections > 0


@pytest.mark.slow
@pytest.mark.parametrize("client", ["ctypes", "psycopg"])
@pytest.mark.parametrize("runtime", ["asyncio", "threads"])
def test_a_hand_written_target_reaches_no_server(site, runtime, client):
    server = write_client(site, client)
    (site.project / "program.py").write_text(PROGRAM)
    (site.project / "target.py").write_text(SERVICES if runtime == "asyncio" else THREADS)

    code, output = site.demi("run", "target.py")
    assert code == 2 and server.address in output and DIALING_LINE in output
    _, output = site.python("-c", "import demi; demi.fuzz('target.py', runs=2)")
    assert server.address in output
    assert server.connections == 0

    site.demi("run", "target.py", "--allow-escape", "socket")
    assert server.connections > 0


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["asyncio", "threads"])
def test_compiled_code_of_a_hand_written_target_removes_no_file(site, runtime):
    (notes := site.data / "notes.txt").write_text("mine")
    remove = f"import ctypes\ndef dial():\n    ctypes.CDLL(None).unlink({bytes(notes)!r})\n"
    (site.project / "client.py").write_text(remove)
    (site.project / "program.py").write_text(PROGRAM)
    (site.project / "target.py").write_text(SERVICES if runtime == "asyncio" else THREADS)

    site.demi("run", "target.py")
    assert notes.exists()
    site.demi("run", "target.py", "--allow-escape", "file")
    assert not notes.exists()


CALLER = """
import socket, demi
from client import HOST, PORT
calls = []
hunt = demi.fuzz(TARGET, runs=60, seed=1, progress=lambda *now: calls.append(now))
run = hunt.violations[0].best
assert calls and demi.replay(run).violation == run.violation
assert demi.minimize(run).minimized is not None
assert demi.replay(demi.load(run.save("saved.jsonl"), TARGET)).violation == run.violation
open("written", "w").close()
print("connecting now", flush=True)
socket.create_connection((HOST, PORT)).recv(1)
"""
RACY = """
import sqlite3
from flask import Flask
from client import dial
app = Flask(__name__)
def database():
    db = sqlite3.connect("count.db", isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS hits (number)")
    return db
dial()
@app.post("/hits")
def hit():
    dial()
    db = database()
    (number,) = db.execute("SELECT count(*) FROM hits").fetchone()
    db.execute("INSERT INTO hits VALUES (?)", (number,))
    return {"number": number}
"""
BUILT = "import demi\nTARGET = demi.application('app:app')\nTARGET.check(demi.Serial())\n"


@pytest.mark.slow
@pytest.mark.parametrize("prelude", ["TARGET = 'app:app'", BUILT], ids=["by name", "built"])
def test_the_caller_of_the_api_gets_its_results_and_stays_free(site, prelude):
    server = write_client(site, "ctypes")
    (site.project / "app.py").write_text(RACY)
    (site.project / "caller.py").write_text(prelude + CALLER)
    assert site.python("caller.py") == (0, "connecting now")
    assert server.connections == 1
    assert (site.project / "written").exists()


TESTS = """
import socket, demi, pytest
from client import HOST, PORT

@demi.test(target="app:app", runs=60, seed=1)
def test_search():
    pass

def test_by_hand(demi_world):
    world = demi_world("app:app")
    assert world.violation is None and len(world.trace) == 0
    with pytest.raises(demi.UsageError):
        world.state("nobody")

def test_afterwards(tmp_path):
    (tmp_path / "file").touch()
    socket.create_connection((HOST, PORT)).recv(1)
"""
TRACE_TEST = """
import pytest
@pytest.mark.demi_traces("traces", target="app:app", expect="violated")
def test_trace():
    pass
"""


@pytest.mark.slow
def test_pytest_goes_on_after_a_confined_test(site):
    server = write_client(site, "ctypes")
    (site.project / "app.py").write_text(RACY)
    (site.project / "test_app.py").write_text(TESTS)
    (site.project / "test_traces.py").write_text(TRACE_TEST)
    _, output = site.python("-m", "pytest", "test_app.py")
    assert "1 failed, 2 passed" in output and "VIOLATED" in output
    assert server.connections == 1
    code, output = site.python("-m", "pytest", "test_traces.py")
    assert code == 0, output
    assert server.connections == 1


@pytest.mark.slow
def test_every_command_that_runs_the_application_is_confined(site):
    server = write_client(site, "ctypes")
    (site.project / "app.py").write_text(RACY)
    assert site.demi("fuzz", "app:app", "--seed", "1", "-n", "60", "-j", "2")[0] == 1
    (trace,) = (str(path) for path in site.project.glob("traces/*.min.jsonl"))
    recorded = [trace, "--target", "app:app"]
    for expected, command in [
        (1, ["replay", *recorded]),
        (1, ["minimize", *recorded]),
        (1, ["again"]),
        (0, ["debug", *recorded]),
        (0, ["targets", "app:app"]),
        (0, ["check", "app:app", "--hash-seeds", "1"]),
        (0, ["findings"]),
    ]:
        code, output = site.demi(*command)
        assert code in (expected, 0), (command, output)
        assert server.connections == 0, command
    assert not list(site.temporary.iterdir())


ASK = """
import pathlib, sys
from demi.dashboard.what_if import WhatIfRunner
answer = WhatIfRunner(pathlib.Path.cwd()).ask(pathlib.Path(sys.argv[1]), 3, "app:app", "")
assert answer.events and not answer.problem, answer
"""


@pytest.mark.slow
def test_a_what_if_question_of_the_dashboard_is_confined(site):
    server = write_client(site, "ctypes")
    (site.project / "app.py").write_text(RACY)
    assert site.demi("run", "app:app", "--seed", "1")[0] in (0, 1)
    (trace,) = site.project.glob("traces/*.jsonl")
    assert site.python("-c", ASK, str(trace)) == (0, "")
    assert server.connections == 0


WRITER = """
import ctypes
from flask import Flask
app = Flask(__name__)
library = ctypes.CDLL(None)
def damage():
    path = {path!r}.encode()
    library.chmod(path, 0), library.truncate(path, 0), library.unlink(path)
    library.unlink(b"app.py"), library.unlink(b"traces/kept.jsonl"), library.mkdir(b"made", 0o755)
damage()
@app.post("/notes")
def add():
    damage()
    return {{}}
"""


@pytest.mark.slow
@pytest.mark.parametrize("site", USERS, indirect=True)
def test_compiled_code_of_an_application_changes_no_file(site):
    pytest.importorskip("flask")
    (site.data / "upload").write_text("kept")
    (site.project / "traces").mkdir()
    (site.project / "traces/kept.jsonl").write_text("kept")
    (site.project / "app.py").write_text(WRITER.format(path=str(site.data / "upload")))
    site.hand_over()
    before = snapshot(site.data)

    assert site.demi("run", "app:app")[0] == 0
    assert snapshot(site.data) == before
    assert (site.project / "traces/kept.jsonl").exists() and not (site.project / "made").exists()
    assert len(list(site.project.glob("traces/*.jsonl"))) == 2  # demi's own file was written

    site.demi("run", "app:app", "--allow-escape", "file")
    assert not (site.data / "upload").exists()


@pytest.mark.slow
@pytest.mark.parametrize("when", ["at_import", "lazily"])
def test_without_kernel_support_a_compiled_client_is_refused(site, when):
    server = write_client(site, "psycopg")
    write_application(site, when)
    site.environment["PYTHONPATH"] = macos_environment()["PYTHONPATH"]
    code, output = site.demi("fuzz", "app:app", "-n", "2", "-j", "1")
    assert (code, server.connections) == (2, 0)
    assert "compiled database client" in output


@pytest.mark.slow
def test_without_kernel_support_demi_says_so_once(site):
    pytest.importorskip("flask")
    source = APPLICATION.replace("from client import dial", "")
    (site.project / "app.py").write_text(source.format(at_import="", lazily=""))
    site.environment["PYTHONPATH"] = macos_environment()["PYTHONPATH"]
    _, output = site.demi("fuzz", "app:app", "-n", "20", "-j", "2")
    assert output.count("intercepts only the application's Python code") == 1
