"""`demi.one_effect` follows a request until it is answered, whatever its server waits for meanwhile."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

import demi

THREADED = """
import http.client, http.server, sys, time

CHARGES = []

class Api(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        key = self.headers["Idempotency-Key"]
        if not self.server.careful:
            time.sleep(0.001)
            CHARGES.append(key)
        elif key not in CHARGES:
            CHARGES.append(key)
            time.sleep(0.001)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *args):
        pass

def serve(careful):
    server = http.server.ThreadingHTTPServer(("", 8000), Api)
    server.careful = careful
    server.serve_forever()

def api():
    serve(False)

def careful_api():
    serve(True)

def idle():
    pass

def buy():
    connection = http.client.HTTPConnection("api", 8000)
    connection.request("POST", "/charge", headers={"Idempotency-Key": "o1"})
    connection.getresponse().read()
"""


async def at_once(charges: list[str], key: str) -> None:
    charges.append(key)


async def late(charges: list[str], key: str) -> None:
    await asyncio.sleep(0.001)
    charges.append(key)


async def careful(charges: list[str], key: str) -> None:
    """The second one finds what the first has noted, before it waits."""
    if key not in charges:
        charges.append(key)
        await asyncio.sleep(0.001)


async def in_parts(charges: list[str], key: str) -> None:
    """One request changes the state twice: begun, then done; the second finds it begun."""
    if f"{key} begun" not in charges:
        charges.append(f"{key} begun")
        await asyncio.sleep(0.001)
        charges.append(f"{key} done")


def shop(charge: Any, **options: Any) -> demi.Hunt:
    async def api(host: Any) -> None:
        charges: list[str] = []
        host.state = {"charges": charges}

        async def post(request: web.Request) -> web.Response:
            await charge(charges, request.headers["Idempotency-Key"])
            return web.json_response("ok")

        app = web.Application()
        app.add_routes([web.post("/charge", post)])
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", 8000).start()

    target = demi.services("shop", {"api": api, "shop": None}, **options)
    target.check(demi.one_effect("api POST /charge"))

    @target.input("shop", weight=0.001 if "faults" in options else 1.0)
    async def buy() -> None:
        async with aiohttp.ClientSession() as session:
            await session.post("http://api:8000/charge", headers={"Idempotency-Key": "o1"})

    return demi.fuzz(target, runs=40, minimize=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("charge", "twice"), [(at_once, True), (late, True), (careful, False), (in_parts, False)]
)
def test_equal_requests_have_one_effect(charge: Any, twice: bool) -> None:
    assert bool(shop(charge, items=(2, 3))) == twice


@pytest.mark.slow
@pytest.mark.parametrize(("charge", "twice"), [(late, True), (careful, False), (in_parts, False)])
def test_a_request_that_arrives_twice_has_one_effect(charge: Any, twice: bool) -> None:
    once = [demi.input("shop", "buy")]
    found = shop(charge, items=(1, 1), faults=["duplicate"], prefix=once)
    assert found.activity.happened["fault", "duplicate"] > 0
    assert ["arrived twice" in one.violation.detail.text for one in found.violations] == [
        True
    ] * twice


@pytest.mark.slow
@pytest.mark.parametrize(("server", "twice"), [("api", True), ("careful_api", False)])
def test_threads_are_followed_too(tmp_path: Path, server: str, twice: bool) -> None:
    (tmp_path / "threaded.py").write_text(THREADED)
    target = demi.programs(
        "threaded",
        {"api": f"{tmp_path / 'threaded.py'}:{server}", "shop": f"{tmp_path / 'threaded.py'}:idle"},
        items=(2, 2),
    )
    target.observe("api")(lambda program: tuple(program.CHARGES))
    target.check(demi.one_effect("api POST /charge"))
    target.input("shop")(buy)
    assert bool(demi.fuzz(target, runs=10, minimize=False)) == twice


def buy(program: Any) -> None:
    program.buy()


PROCESS = r"""
import socket, sys, threading

CHARGES, LOCK = [], threading.Lock()
HEAD, ANSWER = b"Idempotency-Key: o1\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"

def charge(key):
    CHARGES.append(key)
    print("charges:", len(CHARGES), flush=True)

def ask(name, request):
    with socket.create_connection((name, 8000)) as connection:
        connection.sendall(request + b" HTTP/1.1\r\n" + HEAD)
        connection.recv(999)

def careless():
    if not CHARGES:
        ask("store", b"GET /")
        charge("o1")

def careful():
    with LOCK:
        if not CHARGES:
            charge("o1")
            ask("store", b"GET /")
            charge("done")

def serve(work):
    def answer(connection):
        with connection:
            connection.recv(999)
            work()
            connection.sendall(ANSWER)

    server = socket.create_server(("", 8000))
    while True:
        threading.Thread(target=answer, args=server.accept()[:1]).start()

def loop(careful):
    import asyncio

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        if not CHARGES:
            if careful:
                charge("o1")
            there, store = await asyncio.open_connection("store", 8000)
            store.write(b"GET / HTTP/1.1\r\n" + HEAD)
            await there.read(999)
            store.close()
            if careful:
                await asyncio.sleep(0.05)
            charge("o1")
        writer.write(ANSWER)
        writer.close()

    async def main():
        async with await asyncio.start_server(answer, "0.0.0.0", 8000) as server:
            await server.serve_forever()

    asyncio.run(main())

{
    "careless threads": lambda: serve(careless),
    "careful threads": lambda: serve(careful),
    "careless loop": lambda: loop(False),
    "careful loop": lambda: loop(True),
    "store": lambda: serve(bool),
    "buy": lambda: ask("api", b"POST /charge"),
}[sys.argv[1]]()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "twice"),
    [
        ("careless threads", True),
        pytest.param("careful threads", False, marks=pytest.mark.slow),
        pytest.param("careless loop", True, marks=pytest.mark.slow),
        ("careful loop", False),
    ],
)
def test_processes_are_followed_while_they_ask_a_store(
    tmp_path: Path, server: str, twice: bool
) -> None:
    """The careless ones look for the key, then ask, and charge only then; both requests may have looked."""
    (tmp_path / "pay.py").write_text(PROCESS)
    run = [sys.executable, "-S", str(tmp_path / "pay.py")]
    shows = {"charges": r"charges: (\d+)"}
    target = demi.processes(
        "pay",
        {
            "api": demi.Server([*run, server], shows=shows),
            "store": [*run, "store"],
            "c1": None,
            "c2": None,
        },
        items=(2, 2),
    )
    target.check(demi.one_effect("api POST /charge"))

    @target.input("c1", "c2")
    def asks() -> list[str]:
        return [*run, "buy"]

    assert bool(demi.fuzz(target, runs=3, steps=100, minimize=False)) == twice
