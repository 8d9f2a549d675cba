"""Small programs give the same result in a simulated host as on a real event loop."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld


async def spins_until_a_timer():
    task = asyncio.create_task(asyncio.sleep(0.01, "woken"))
    while not task.done():
        await asyncio.sleep(0)
    return task.result()


async def spins_on_the_clock():
    end = time.monotonic() + 0.01
    while time.monotonic() < end:
        await asyncio.sleep(0)
    return "later"


async def abandons_a_generator():
    closed = asyncio.Event()

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(0)
            closed.set()

    async for _ in numbers():
        break
    return await closed.wait()


async def loses_an_error():
    messages = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, report: messages.append(report["message"]))

    async def fail():
        raise KeyError("lost")

    asyncio.create_task(fail())  # noqa: RUF006 - nobody is to hold it
    await asyncio.sleep(0.001)
    return messages


async def inspects_handles():
    loop = asyncio.get_running_loop()
    fired, cancelled = loop.call_later(0, int), loop.call_later(9, int)
    cancelled.cancel()
    await asyncio.sleep(0.001)
    kinds = isinstance(fired, asyncio.TimerHandle), isinstance(loop.call_soon(int), asyncio.Handle)
    return fired.cancelled(), cancelled.cancelled(), kinds


@pytest.mark.parametrize(
    "program",
    [
        spins_until_a_timer,
        spins_on_the_clock,
        abandons_a_generator,
        loses_an_error,
        inspects_handles,
    ],
)
def test_a_host_behaves_like_a_real_loop(program):
    seen = SimpleNamespace(result=None)

    async def main(host):
        seen.result = await program()

    world = AsyncioWorld({"a": Service(main)})
    try:
        seen.result = None
        assert world.reset(1).failure is None
        while enabled := world.enabled():
            assert world.take(enabled[0]).failure is None
    finally:
        world.close()
    assert seen.result == asyncio.run(program())
