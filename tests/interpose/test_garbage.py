"""The collector of garbage rests while worlds run and is as it was when the last is closed."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python import process_setup


class Ring:
    """Garbage that only a collector finds."""

    def __init__(self) -> None:
        self.me = self


def test_worlds_nest() -> None:
    before = gc.isenabled()
    process_setup.open_for_runs()
    process_setup.open_for_runs()
    process_setup.close_for_runs()
    assert not gc.isenabled()
    process_setup.close_for_runs()
    assert gc.isenabled() == before


def test_what_runs_left_is_collected_between_them(monkeypatch: pytest.MonkeyPatch) -> None:
    thawed: list[bool] = []
    monkeypatch.setattr(
        gc, "unfreeze", lambda: thawed.append(True)
    )  # the tests keep their own frozen
    process_setup.open_for_runs()
    try:
        gc.collect()
        assert not process_setup.should_collect_garbage()
        rings = [Ring() for _ in range(process_setup.MAX_YOUNG_OBJECTS + 1)]
        last = weakref.ref(rings[-1])
        rings.clear()
        assert process_setup.should_collect_garbage() and last() is not None
        process_setup.sweep()
        assert last() is None and not process_setup.should_collect_garbage()
    finally:
        assert gc.get_freeze_count() and not thawed
        process_setup.close_for_runs()
    assert thawed == [True]


class Waits:
    """Knows its timer, which knows it."""

    def __init__(self) -> None:
        self.timer = asyncio.get_running_loop().call_later(50, self.ends)

    def ends(self) -> None:
        """Not before the end of the run."""


async def echo_once(host: Host) -> None:
    """Writes a file, and a line to itself over TCP; says nothing on another connection, and waits."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readline())
        writer.close()

    server = await asyncio.start_server(handle, host.name, 7000)
    with open("answers", "w") as answers:
        answers.write("1")
    reader, writer = await asyncio.open_connection(host.name, 7000)
    writer.write(b"hello\n")
    host.state = await reader.read()
    writer.close()
    (await asyncio.open_connection(host.name, 7000))[1].close()
    Waits()
    server.close()


def test_a_run_of_asyncio_services_leaves_nothing_to_the_collector() -> None:
    world = AsyncioWorld({"a": Service(echo_once), "b": Service(echo_once)})
    try:
        for seed in range(5):  # the first ones fill caches
            if seed == 2:
                gc.collect()
            world.reset(seed)
            world.by_turns((0, 1))
            while events := [e for e in world.enabled() if "ends" not in world.label(e)]:
                world.take(events[0])
            assert [world.observe().state(node) for node in range(2)] == [b"hello\n"] * 2
        world.reset(0)
        assert gc.collect() == 0
    finally:
        world.close()
