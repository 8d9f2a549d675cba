"""Clocks and entropy are a host's own, and the real ones come back."""

from __future__ import annotations

import asyncio
import datetime
import os
import random
import secrets
import time
import uuid
from typing import Any

import pytest
from aio_programs import do, ext, run

from demi.core.events import Kind
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld

REAL = (time.time, random.random, os.urandom, datetime.datetime, random.Random, open)


async def drawer(host: Host) -> None:
    generator = random.Random()
    host.state = (
        random.random(),
        random.randint(0, 99),
        os.urandom(4),
        uuid.uuid4().hex,
        uuid.uuid1().hex,
        secrets.token_hex(4),
        generator.random(),
        time.time(),
        time.monotonic(),
        time.time_ns(),
        datetime.datetime.now().isoformat(),
        datetime.datetime.now(datetime.UTC).isoformat(),
        os.getpid(),
    )


def states(world: AsyncioWorld, seed: int) -> list[Any]:
    world.reset(seed)
    return [world.observe().state(node) for node in range(len(world.names))]


def test_a_seed_decides_everything_that_a_host_draws() -> None:
    world = AsyncioWorld({"a": Service(drawer), "b": Service(drawer)})
    alone = AsyncioWorld({"b": Service(drawer)})
    try:
        first, other = states(world, 1), states(world, 2)
        assert states(world, 1) == first

        assert first[0][:7] != first[1][:7]
        assert first[0][:7] != other[0][:7]
        assert (
            first[0][7:12]
            == other[1][7:12]
            == (
                1.7e9,
                0.0,
                1_700_000_000 * 10**9,
                "2023-11-14T22:13:20",
                "2023-11-14T22:13:20+00:00",
            )
        )
        assert states(alone, 1)[0][:7] == first[1][:7]
    finally:
        world.close()
        alone.close()
    assert (time.time, random.random, os.urandom, datetime.datetime, random.Random, open) == REAL


def test_a_skewed_clock_shows_another_time_and_keeps_its_pace() -> None:
    async def clock(host: Host) -> None:
        """Idle."""

    def look(host: Host, args: Any) -> None:
        host.state = (time.time(), time.monotonic())

    world = AsyncioWorld({"a": Service(clock)}, inputs={"look": look})
    try:
        do(world, ext(Kind.INJECT, "a", label="skew", args={"seconds": -5.0}))
        do(world, ext(Kind.INJECT, "a", label="look"))
        assert world.observe().state(0) == (1.7e9 - 5.0, 0.0)
    finally:
        world.close()


@pytest.mark.parametrize("timers", ["free", "ordered", "bounded(0.25)"])
def test_a_clock_is_never_behind_what_its_causes_have_waited(timers: str) -> None:
    async def answers(host: Host) -> None:
        began = time.monotonic()

        async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while await reader.readline():
                host.state = time.monotonic() - began

        await asyncio.start_server(handle, "0.0.0.0", 7)

    async def asks(host: Host) -> None:
        _, writer = await asyncio.open_connection("server", 7)
        await asyncio.sleep(5)
        writer.write(b"old?\n")

    world = AsyncioWorld({"server": Service(answers), "client": Service(asks)}, timers=timers)
    try:
        run(world)
        assert 5 < world.observe().state(0) < 5.1
    finally:
        world.close()


async def shuts_down(host: Host) -> None:
    others = [asyncio.create_task(asyncio.sleep(9), name=f"{host.name}{i}") for i in range(2)]
    await asyncio.sleep(0.1)
    host.state = sorted(task.get_name() for task in asyncio.all_tasks())
    if host.name == "a":
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
    await asyncio.wait(others, timeout=1)
    host.state = [task.cancelled() for task in others]


def test_a_host_that_cancels_all_tasks_cancels_its_own() -> None:
    world = AsyncioWorld({"a": Service(shuts_down), "b": Service(shuts_down)}, timers="ordered")
    try:
        world.reset(0)
        view = world.observe()
        world.take(world.enabled()[0])
        world.take(world.enabled()[0])
        assert view.state(1) == ["b0", "b1", "task"]
        run(world)
        assert [view.state(node) for node in range(2)] == [[True, True], [False, False]]
    finally:
        world.close()
