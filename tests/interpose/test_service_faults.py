"""Every fault of a request, at asyncio services and at programs with threads: what the client sees of it.

The expected outcomes are written by hand: what the client gets, and how often the server did its work.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.errors import TargetError, UsageError
from demi.core.events import Event, External
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

aiohttp = pytest.importorskip("aiohttp")
PORT, PATIENCE = 8000, 5
ASK = demi.input("client", "ask")
PAIR = ("client", "server")

PROGRAM = """
import threading, urllib.error, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
DONE, SEEN = [], []
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(1)
        DONE.append(1)
        self.send_response(200)
        self.send_header("Content-Length", "1000")
        self.end_headers()
        self.wfile.write(b"x" * 1000)
def serve(): ThreadingHTTPServer(("", 8000), Handler).serve_forever()
def idle(): threading.Event().wait()
def ask():
    try:
        answer = urllib.request.urlopen("http://server:8000/do", b"x", timeout=5)
    except urllib.error.HTTPError as error: SEEN.append(str(error.code))
    except OSError: SEEN.append("error")
    else:
        try: SEEN.append(f"{answer.status} {len(answer.read())}")
        except TimeoutError: SEEN.append("error")
        except OSError: SEEN.append("cut short")
"""


def threads(folder: Path) -> ThreadsWorld:
    """The server and client above."""
    file = folder / "web.py"
    file.write_text(PROGRAM)
    return ThreadsWorld(
        {"client": Program(f"{file}:idle"), "server": Program(f"{file}:serve")},
        inputs={"ask": lambda modules, args: modules["web"].ask()},
        observe=lambda threads, modules: (len(modules["web"].DONE), tuple(modules["web"].SEEN)),
    )


def services(folder: Path) -> AsyncioWorld:
    """The same as asyncio services."""
    from aiohttp import web

    async def client(host: Any) -> None:
        host.state = [0, ()]

    async def server(host: Any) -> None:
        host.state = [0, ()]

        async def do(request: Any) -> Any:
            host.state[0] += 1
            return web.Response(body=b"x" * 1000)

        app = web.Application()
        app.router.add_post("/do", do)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", PORT).start()

    async def ask(host: Any, args: Any) -> None:
        limit = aiohttp.ClientTimeout(total=PATIENCE)
        try:
            async with (
                aiohttp.ClientSession(timeout=limit) as session,
                session.post(f"http://server:{PORT}/do") as answer,
            ):
                body = await answer.read()
                seen = (
                    f"{answer.status} {len(body)}" if answer.status == 200 else str(answer.status)
                )
        except aiohttp.ClientPayloadError:
            seen = "cut short"
        except OSError, aiohttp.ClientError:
            seen = "error"
        host.state[1] = (seen,)

    return AsyncioWorld(
        {"client": Service(client, tuple), "server": Service(server, tuple)},
        inputs={"ask": ask},
        timers="ordered",
    )


def outcome(world: Any, fault: External | None, first: bool = False) -> tuple[str, int]:
    """What the client saw and how often the server worked, with the fault as soon as it can happen."""
    world.reset(1)
    pending: list[Event] = world.offer([ASK, *([fault] if fault is not None else [])])
    if first:
        pending.reverse()
    for _ in range(100):
        wanted = pending[0] if pending and world.allowed(pending[0]) else None
        if wanted is not None:
            pending.pop(0)
        events = [event for event in world.enabled() if event not in pending]
        if wanted is None and not events:
            break
        world.take(wanted or events[0])
        if world.observe().state(0)[1] and not pending:
            break
    assert not pending
    for _ in range(10):  # what is still on its way, such as a repeated request
        if world.enabled():
            world.take(world.enabled()[0])
    view = world.observe()
    return view.state(0)[1][0], view.state(1)[0]


TABLE = {
    "no fault": (None, ("200 1000", 1)),
    "refuse": (demi.refuse(*PAIR), ("error", 0)),
    "fail_before": (demi.fail_before(*PAIR), ("503", 0)),
    "fail_after": (demi.fail_after(*PAIR), ("504", 1)),
    "wrong_status": (demi.wrong_status(*PAIR, status=429), ("429", 1)),
    "slow_body": (demi.slow_body(*PAIR, seconds=PATIENCE + 1), ("error", 1)),
    "slow_body, not too slow": (demi.slow_body(*PAIR, seconds=1), ("200 1000", 1)),
    "reset_midway": (demi.reset_midway(*PAIR), ("cut short", 1)),
    "delay": (demi.delay(*PAIR, seconds=1), ("200 1000", 1)),
    "pieces": (demi.pieces(*PAIR), ("200 1000", 1)),
    "pieces of the answer": (demi.pieces(*PAIR[::-1]), ("200 1000", 1)),
    "duplicate": (demi.duplicate(*PAIR), ("200 1000", 2)),
    "stale_dns": (demi.stale_dns(*PAIR), ("error", 0)),
}


@pytest.mark.parametrize("make", [threads, services])
def test_each_fault_has_the_outcome_that_its_name_says(make: Any, tmp_path: Path) -> None:
    world = make(tmp_path)
    try:
        seen = {
            name: outcome(world, fault, first=name == "stale_dns")
            for name, (fault, _) in TABLE.items()
        }
    finally:
        world.close()
    assert seen == {name: expected for name, (_, expected) in TABLE.items()}


def test_wrong_faults_are_refused_in_words(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="a number from 200 to 599"):
        demi.wrong_status(*PAIR, status=7)
    world = threads(tmp_path)
    with pytest.raises(TargetError, match="needs two different nodes"):
        world.offer([demi.refuse("client", "nobody")])
    world.close()
