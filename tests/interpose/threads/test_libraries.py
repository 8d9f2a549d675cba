"""Libraries as they come from the package index, in threaded programs: they work, or are refused by name."""

from __future__ import annotations

import importlib
import importlib.util
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.events import External, Kind
from demi.interpose.python.call_sites import EscapeError
from demi.interpose.threads.module_switch import _connecting
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

HEAD = """
import sys
OUT = []
def idle(): pass
"""


def world_of(folder: Path, text: str, needs: str, mains: dict[str, str]) -> ThreadsWorld:
    """Nodes that run functions of one module; `go` is an input."""
    if importlib.util.find_spec(needs) is None:
        pytest.skip(f"{needs} is not installed")
    (folder / "uses_library.py").write_text(HEAD + text)
    return ThreadsWorld(
        {name: Program(f"{folder / 'uses_library.py'}:{main}") for name, main in mains.items()},
        observe=lambda threads, modules: list(modules["uses_library"].OUT),
        inputs={"go": lambda modules, args: modules["uses_library"].go()},
    )


def play(world: ThreadsWorld, seed: int, limit: int = 300) -> list[Any]:
    """`go` at the last node, then messages before timers; what the last node computed."""
    world.reset(seed)
    (event,) = world.offer((External(Kind.INJECT, (world.names[-1],), "go"),))
    last = len(world.names) - 1
    for number in range(limit):
        step = world.take(event)
        assert step.failure is None, step.failure
        enabled = world.enabled()
        if not enabled or world.observe().state(last):
            break
        event = enabled[0 if enabled[0][0] == Kind.DELIVER else number % len(enabled)]
    found: list[Any] = world.observe().state(last)
    return found


COMPILED = {
    "msgpack": (
        "import datetime, msgpack\ndef go():\n"
        " now = datetime.datetime.now(datetime.UTC)\n"
        " OUT.append(msgpack.unpackb(msgpack.packb(now, datetime=True), timestamp=3) == now)",
        [True],
    ),
    "orjson": (
        "import datetime, orjson\ndef go(): OUT.append(orjson.dumps(datetime.datetime.now()))",
        [b'"2023-11-14T22:13:20"'],
    ),
    "numpy": ("def go():\n import numpy\n OUT.append(int(numpy.arange(5).sum()))", [10]),
    "google.protobuf": (
        "def go():\n from google.protobuf.struct_pb2 import Struct\n"
        " one = Struct(); one['a'] = 1; OUT.append(Struct.FromString(one.SerializeToString())['a'])",
        [1.0],
    ),
}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("name", COMPILED)
def test_compiled_extensions_work_in_each_node_run_and_world(name: str, tmp_path: Path) -> None:
    text, expected = COMPILED[name]
    if importlib.util.find_spec(name.partition(".")[0]) is None:
        pytest.skip(f"{name} is not installed")
    for _ in range(2):
        world = world_of(tmp_path, text, name, {"a": "idle", "b": "idle"})
        for seed in (1, 2):
            assert play(world, seed) == expected
            (event,) = world.offer((External(Kind.INJECT, ("a",), "go"),))
            assert world.take(event).failure is None
            assert world.observe().state(0) == expected
        world.close()


NUMPY = """
import numpy
def go(): OUT.extend((float(numpy.random.random()), float(numpy.random.default_rng().random())))
"""


def test_the_generators_of_numpy_begin_each_run_anew(tmp_path: Path) -> None:
    world = world_of(tmp_path, NUMPY, "numpy", {"a": "idle"})
    first, other, again = (play(world, seed) for seed in (1, 2, 1))
    assert len(first) == 2 and first == again
    assert not set(first) & set(other)
    world.close()


FIRST_IMPORT = """
import sys
from demi import AsyncioWorld, External, Kind, Program, Service, ThreadsWorld
def draw():
    import numpy
    return float(numpy.random.random()), float(numpy.random.default_rng().random())
async def idle(host): host.state = ()
async def go(host, args): host.state = draw()
if sys.argv[1] == "threads":
    world = ThreadsWorld({"a": Program(f"{sys.argv[2]}:idle")}, inputs={"go": lambda m, a: m["uses"].go()},
                         observe=lambda threads, modules: tuple(modules["uses"].OUT))
else:
    world = AsyncioWorld({"a": Service(idle, lambda state: state)}, inputs={"go": go})
for seed in (1, 2, 1):
    world.reset(seed)
    (event,) = world.offer((External(Kind.INJECT, ("a",), "go"),))
    world.take(event)
    print(world.observe().state(0))
"""


@pytest.mark.parametrize("kind", ["threads", "asyncio"])
def test_the_run_that_loads_numpy_draws_what_later_runs_draw(kind: str, tmp_path: Path) -> None:
    if importlib.util.find_spec("numpy") is None:
        pytest.skip("numpy is not installed")
    draws = "    import numpy\n    OUT.extend((numpy.random.random(), numpy.random.default_rng().random()))"
    (tmp_path / "uses.py").write_text(f"OUT = []\ndef idle(): pass\ndef go():\n{draws}\n")
    (tmp_path / "first.py").write_text(FIRST_IMPORT)  # a process that has not loaded it
    command = [sys.executable, str(tmp_path / "first.py"), kind, str(tmp_path / "uses.py")]
    found = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    first, other, again = found.stdout.splitlines()
    assert first == again != other


FLASK = """
import flask, urllib.request
def serve():
    app = flask.Flask("shop")
    @app.route("/left/<name>")
    def left(name): return {name: 3}
    app.run("0.0.0.0", 5000)
def go(): OUT.append(urllib.request.urlopen("http://shop:5000/left/tea").read())
"""


@pytest.mark.slow
def test_flask_serves_with_its_own_server(tmp_path: Path) -> None:
    world = world_of(tmp_path, FLASK, "flask", {"shop": "serve", "client": "idle"})
    assert play(world, 1) == play(world, 2) == [b'{"tea":3}\n']
    world.close()


RPYC = """
import rpyc, threading
from rpyc.utils.server import ThreadedServer
class Service(rpyc.Service):
    def exposed_twice(self, n, tell): tell(n); return 2 * n
def serve(): ThreadedServer(Service, hostname="0.0.0.0", port=18861, auto_register=False).start()
def go():
    connection = rpyc.connect("server", 18861)
    OUT.append((connection.root.twice(4, lambda n: None)))
"""


@pytest.mark.slow
def test_rpyc_calls_and_is_called_back(tmp_path: Path) -> None:
    world = world_of(tmp_path, RPYC, "rpyc", {"server": "serve", "client": "idle"})
    assert play(world, 1) == play(world, 2) == [8]
    world.close()


def test_a_driver_that_connects_in_c_is_refused_by_name(tmp_path: Path) -> None:
    text = "def go():\n import psycopg2\n psycopg2.connect('host=127.0.0.1 port=1')"
    world = world_of(tmp_path, text, "psycopg2", {"client": "idle"})
    with pytest.raises(EscapeError, match=r"psycopg2\._psycopg\._connect\(\)") as caught:
        play(world, 1)
    assert caught.value.where.startswith("psycopg2.connect:")
    world.close()


@pytest.mark.slow
def test_pymongo_talks_over_the_networks_of_nodes(tmp_path: Path) -> None:
    text = """
def go():
    import pymongo
    try: pymongo.MongoClient("db", serverSelectionTimeoutMS=500).admin.command("ping")
    except pymongo.errors.ServerSelectionTimeoutError as error: OUT.append("refused" in str(error))
"""
    world = world_of(tmp_path, text, "pymongo", {"db": "idle", "client": "idle"})
    assert play(world, 1) == [True]
    world.close()


EVENT_LOOPS = """
import asyncio, socket, threading
async def answer(reader, writer):
    task = asyncio.current_task()
    while line := await reader.readline():
        await asyncio.sleep(0.1)
        assert asyncio.current_task() is task
        writer.write(line)
    writer.close()
async def main():
    async with await asyncio.start_server(answer, "0.0.0.0", 700) as server:
        await server.serve_forever()
def serve(): asyncio.run(main())
def ask(peer):
    with socket.create_connection((peer, 700)) as connection:
        connection.sendall(peer.encode() + b"\\n")
        return connection.makefile().readline().strip()
async def both(): return await asyncio.gather(*(asyncio.to_thread(ask, peer) for peer in "abc"))
def go(): OUT.append(asyncio.run(both()))
"""


@pytest.mark.slow
def test_each_thread_can_run_an_event_loop_beside_blocking_clients(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    mains = {"a": "serve", "b": "serve", "c": "serve"}
    world = world_of(tmp_path, EVENT_LOOPS, "asyncio", mains)
    try:
        assert [play(world, seed) for seed in (1, 2, 1)] == [[["a", "b", "c"]]] * 3
    finally:
        world.close()
    assert capfd.readouterr() == ("", "")


SHOP = """
import httpx, uvicorn
from fastapi import FastAPI
from pydantic import BaseModel

app, SOLD = FastAPI(), []

class Order(BaseModel):
    book: str

@app.post("/buy")
def buy(order: Order):
    if httpx.post("http://stock:8000/take", json={"book": order.book}).status_code == 200:
        SOLD.append(order.book)

def serve():
    uvicorn.run(app, host="0.0.0.0", port=8000)
"""
CLIENT = """
import http.client

def idle():
    pass

def ask():
    connection = http.client.HTTPConnection("shop", 8000)
    connection.request("POST", "/buy", b'{"book": "b"}', {"Content-Type": "application/json"})
    connection.getresponse().read()
"""
STOCK = """
import time, uvicorn
from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

app, LEFT = FastAPI(), {"b": 1}

class Take(BaseModel):
    book: str

@app.post("/take")
def take(wanted: Take):
    left = LEFT[wanted.book]
    if not left:
        raise HTTPException(409)
    time.sleep(0.01)
    LEFT[wanted.book] = left - 1

def serve():
    uvicorn.run(app, host="0.0.0.0", port=8000)
"""


@pytest.mark.slow
def test_two_nodes_have_fastapi_each(tmp_path: Path) -> None:
    """Their models are of two copies of pydantic, over one core; httpx imports httpcore in the first run."""
    for name in ("fastapi", "uvicorn", "httpx"):
        pytest.importorskip(name)
    nodes = {}
    for name, text in {"shop": SHOP, "stock": STOCK, "client": CLIENT}.items():
        (tmp_path / f"{name}.py").write_text(text)
        nodes[name] = f"{tmp_path / name}.py:{'idle' if name == 'client' else 'serve'}"
    target = demi.programs("books", nodes, items=(2, 2))
    target.observe("shop")(lambda program: {"sold": len(program.SOLD)})

    @target.input("client")
    def buy(program: Any) -> None:
        program.ask()

    @target.invariant
    def none_is_sold(view: Any) -> str | None:
        return "it is sold" if view["shop"] and view["shop"].sold else None

    found = demi.fuzz(target, runs=1, minimize=False).violations
    assert [one.violation.invariant for one in found] == ["none_is_sold"], "and the run repeats"


def test_a_package_that_loads_its_sockets_later_is_copied_for_each_node() -> None:
    """anyio takes its event loop from the node that first asks for one."""
    pytest.importorskip("anyio")
    names = ("anyio", "anyio._core._eventloop")
    assert _connecting({name: importlib.import_module(name) for name in names}) == {"anyio"}


@pytest.mark.slow
def test_trio_runs_in_a_threaded_program(tmp_path):
    pytest.importorskip("trio")
    source = "import trio\ndef main():\n    trio.run(trio.sleep, 1)\n    raise KeyError('slept')\n"
    (tmp_path / "sleeper.py").write_text(source)
    target = demi.programs("idle", {"idle": f"{tmp_path}/sleeper.py:main"})
    (found,) = demi.fuzz(target, runs=1, seed=1, minimize=False).violations
    assert found.violation.fingerprint.startswith("crash/KeyError")
