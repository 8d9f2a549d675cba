"""Threads of asyncio hosts: pools have their real size, and threads can call async code."""

from __future__ import annotations

import asyncio
import platform
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from demi.core.errors import ContractError
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.libraries import adapt
from demi.interpose.asyncio.world import AsyncioWorld

anyio = pytest.importorskip("anyio")
pytest.importorskip("anyio.to_thread")


def run(main, runs=1):
    """Return the result of an async function in the last of some runs."""
    results = []

    async def service(host):
        results.append(await main())

    world = AsyncioWorld({"api": Service(service)}, threads=True, timers="ordered")
    try:
        for _ in range(runs):
            results.clear()
            assert world.reset(0).failure is None
            while enabled := world.enabled():
                assert world.step(enabled[0]).failure is None
    finally:
        world.close()
    (result,) = results
    return result


class Overlap:
    """A job that measures how many threads run it at the same time."""

    def __init__(self):
        self.now = self.most = 0
        self.threads = set()

    def __call__(self):
        self.now += 1
        self.most = max(self.most, self.now)
        self.threads.add(threading.get_ident())
        time.sleep(1)
        self.now -= 1


async def in_executor(job):
    executor, loop = ThreadPoolExecutor(2), asyncio.get_running_loop()
    direct = [asyncio.wrap_future(executor.submit(job)) for _ in range(2)]
    await asyncio.gather(*direct, *(loop.run_in_executor(executor, job) for _ in range(3)))


async def in_default_executor(job):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2))
    await asyncio.gather(*(asyncio.to_thread(job) for _ in range(5)))


async def under_limiter(job):
    limiter = anyio.CapacityLimiter(2)
    await asyncio.gather(*(anyio.to_thread.run_sync(job, limiter=limiter) for _ in range(5)))


async def under_default_limiter(job):
    anyio.to_thread.current_default_thread_limiter().total_tokens = 2
    await asyncio.gather(*(anyio.to_thread.run_sync(job) for _ in range(5)))


async def until_shutdown(job):
    def submit_all():
        with ThreadPoolExecutor(2) as executor:
            futures = [executor.submit(job) for _ in range(5)]
        assert all(future.done() for future in futures)

    await asyncio.to_thread(submit_all)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "submit",
    [in_executor, in_default_executor, under_limiter, under_default_limiter, until_shutdown],
)
def test_a_pool_of_two_runs_two_jobs_at_a_time(submit):
    async def main():
        await submit(job := Overlap())
        return job.most, len(job.threads), time.monotonic()

    assert run(main) == (2, 2, 3)


def test_an_executor_that_outlives_runs_works_in_each():
    executor = ThreadPoolExecutor(1)

    async def main():
        return await asyncio.wrap_future(executor.submit(lambda: time.sleep(1) or "done"))

    assert run(main, runs=3) == "done"


async def slow_double(number):
    async with asyncio.timeout(5):
        await asyncio.gather(asyncio.sleep(1), asyncio.to_thread(time.sleep, 1))
    return 2 * number


def through_asgiref(number):
    sync = pytest.importorskip("asgiref.sync")

    async def view():
        return await sync.sync_to_async(sync.async_to_sync(slow_double))(number)

    return sync.async_to_sync(view)()


def through_portal(number):
    with anyio.from_thread.start_blocking_portal() as portal:
        return portal.call(slow_double, number)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "call",
    [
        lambda number: asyncio.run(slow_double(number)),
        lambda number: anyio.from_thread.run(slow_double, number),
        through_portal,
        through_asgiref,
    ],
)
def test_threads_call_async_code_concurrently(call, monkeypatch):
    # Another test may have imported asgiref outside a run, and so with a real `threading.local`.
    for name in [name for name in sys.modules if name.partition(".")[0] == "asgiref"]:
        monkeypatch.delitem(sys.modules, name)

    async def main():
        results = await asyncio.gather(*(anyio.to_thread.run_sync(call, n) for n in (1, 2)))
        return results, time.monotonic()

    assert run(main, runs=2) == ([2, 4], 1)


def test_trio_is_refused_with_the_way_to_run_it():
    trio = pytest.importorskip("trio")
    with pytest.raises(ContractError) as raised:
        run(lambda: asyncio.to_thread(trio.run, trio.sleep, 1))
    assert "demi.processes" in raised.value.remedy


def test_platform_is_answered_without_a_child_process(monkeypatch):
    monkeypatch.setattr(platform, "_uname_cache", None)
    monkeypatch.setattr(platform, "_platform_cache", {})

    async def main():
        return platform.platform(), platform.architecture()[0]

    name, bits = run(main)
    assert platform.machine() in name and bits.endswith("bit")


def test_copy2_copies_a_file_of_the_run():
    async def main():
        Path("/tmp/original").write_text("text")
        return Path(shutil.copy2("/tmp/original", "/tmp/copy")).read_text()

    assert run(main) == "text"


def test_djangos_memory_cache_starts_empty_and_can_lose_an_update():
    pytest.importorskip("django.core.handlers.base")
    from django.core.cache.backends.locmem import LocMemCache

    adapt()
    cache = LocMemCache("counters", {})

    def add_one():
        cache.set("n", cache.get("n", 0) + 1)

    async def main():
        before = cache.get("n")
        await asyncio.gather(asyncio.to_thread(add_one), asyncio.to_thread(add_one))
        return before, cache.get("n")

    assert run(main, runs=2) == (None, 1)
