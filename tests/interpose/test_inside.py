"""Somebody looks at nodes of Python: the machine is real meanwhile, and the run goes on as if nobody had."""

from __future__ import annotations

import asyncio
import random
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python.inspection import asleep, inside
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

LOOKED: list[Any] = []
PROGRAM = """
import random, sys, threading, time
SEEN = []
def serve():
    for turn in range(3):
        time.sleep(1)
        SEEN.append((time.time(), random.random(), "queue" in sys.modules))
        if turn == 1:
            look()
"""


def look() -> None:
    """What a debugger does, in the middle of a step."""
    if not LOOKED:
        return
    with asleep():
        began = time.time()
        time.sleep(0.01)
        thread = threading.Thread(target=lambda: LOOKED.append(random.random()))
        thread.start()
        thread.join()
        one, other = socket.socketpair()
        one.close(), other.close()
        LOOKED[0].write_text(f"{sys.modules['threading'] is threading}")
        print("looks", file=sys.stderr)
        LOOKED.append((began, time.time()))


class Actor(Node):
    def on_start(self, ctx):
        self.seen = []
        ctx.set_timer("t", 1.0)

    def on_timer(self, ctx, name):
        self.seen.append((0.0, ctx.random.random(), True))
        ctx.set_timer("t", 1.0)
        if len(self.seen) == 2:
            look()


async def service(host):
    host.state = []
    for turn in range(3):
        await asyncio.sleep(1)
        host.state.append((time.time(), random.random(), True))
        if turn == 1:
            look()


def world_of(kind: str, folder: Path) -> Any:
    if kind == "actors":
        return ActorWorld({"n1": Actor}, observe=lambda node: tuple(node.seen), timers="ordered")
    if kind == "asyncio":
        return AsyncioWorld({"n1": Service(service, tuple)})
    (folder / "looked_at.py").write_text(PROGRAM)
    program = Program(
        f"{folder / 'looked_at.py'}:serve",
        prepare=lambda modules: vars(modules["looked_at"]).update(look=look),
    )
    return ThreadsWorld(
        {"n1": program}, observe=lambda threads, modules: tuple(modules["looked_at"].SEEN)
    )


def run(world: Any) -> list[Any]:
    world.reset(1)
    found = []
    for _ in range(3):
        world.take(world.enabled()[0])
        found.append((world.observe().state(0), world.node_digest(0)))
    return found


@pytest.mark.parametrize("kind", ["actors", "asyncio", "threads"])
def test_the_machine_is_real_while_somebody_looks(kind, tmp_path, capsys):
    world = world_of(kind, tmp_path)
    try:
        LOOKED.clear()
        plain = run(world)
        LOOKED.append(tmp_path / "notes")
        real = time.time()
        assert run(world) == plain
        _, drawn, (began, ended) = LOOKED
        assert real <= began < ended < real + 60 and 0 <= drawn < 1
        assert (tmp_path / "notes").read_text() == "True"
        assert "looks" in capsys.readouterr().err

    finally:
        LOOKED.clear()
        world.close()


@pytest.mark.parametrize(
    ("kind", "expression", "waits"),
    [
        ("actors", "len(n1.seen)", []),
        ("asyncio", "len(n1.host.state)", [("service", "service")]),
        ("threads", "len(n1.SEEN)", [("main, waits for ", "serve")]),
    ],
)
def test_nodes_show_what_they_hold_and_where_they_wait(kind, expression, waits, tmp_path):
    world = world_of(kind, tmp_path)
    try:
        nodes = inside(world)
        world.reset(1)
        world.take(world.enabled()[0])
        assert eval(expression, {"n1": nodes.inside(0)}) == 1
        resting = nodes.resting(0)
        assert all(
            one.title.startswith(title) for one, (title, _) in zip(resting, waits, strict=True)
        )
        for one, (_, function) in zip(resting, waits, strict=True):
            assert function in [frame.f_code.co_name for frame in one.frames]
        with nodes.looking(0):
            shown = time.time() if kind == "asyncio" else None
        assert shown is None or shown == pytest.approx(1_700_000_001, abs=1)
        assert not nodes.running() or kind == "actors"
        with pytest.raises(AttributeError):
            nodes.inside(0).nothing  # noqa: B018
    finally:
        world.close()
