"""Locks, clocks and output behave in both Python runtimes as they do under CPython."""

from __future__ import annotations

import asyncio

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

from . import stdlib_calls


def finish(world):
    """Run to the end; return the state of the only node and the lines that it printed."""
    try:
        lines = list(world.reset(0).log)
        while enabled := world.enabled():
            step = world.step(enabled[0])
            assert step.failure is None
            lines += step.log
        return world.observe().state(0), lines
    finally:
        world.close()


def test_threads_of_an_asyncio_host():
    expected = stdlib_calls.main()

    async def main(host):
        return await asyncio.to_thread(stdlib_calls.main)

    assert finish(AsyncioWorld({"n": Service(main)}, threads=True)) == (expected, ["text", "bytes"])


def test_a_threaded_program():
    world = ThreadsWorld(
        {"n": Program(f"{stdlib_calls.__file__}:main")},
        observe=lambda threads, modules: dict(modules["stdlib_calls"].RESULTS),
    )
    assert finish(world) == (stdlib_calls.main(), ["stdout: text", "stdout: bytes"])
