"""Locks that threads leave in SQLite are held in runs exactly as long as under CPython with real threads."""

from __future__ import annotations

import asyncio
import gc
import threading
from pathlib import Path

import left_open
import pytest

from demi.core.events import FIRST_EXTERNAL
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.webapp.inprocess.discovery import run_until_quiescent

LOCKED = "database is locked"
FREE = ["ann", "bob", "dan", "eve"]
CASES = {
    "closed_after_an_error_that_is_kept": FREE,
    "closed_before_the_cursor_of_a_traceback": FREE,
    "closed_before_the_cursor_of_an_error": FREE,
    "closed_in_the_handler": FREE,
    "not_closed": FREE,
    "not_closed_and_failed": FREE,
    "not_closed_and_kept": LOCKED,
    "not_closed_in_an_error_that_is_raised": FREE,
    "rows_still_to_be_read": LOCKED,
    "all_rows_read": FREE,
    "rows_of_a_committed_transaction": LOCKED,
    "a_transaction_that_has_read": LOCKED,
    "a_transaction_that_has_begun": FREE,
    "rolled_back": FREE,
    "a_script": LOCKED,
}


WRITES, READS, INSERT, SELECT = (
    left_open.WRITES,
    left_open.READS,
    left_open.INSERT,
    left_open.SELECT,
)
WAITS = [  # what another one has done, and this one; the last statement; the isolation level; does it wait?
    (WRITES, (), INSERT, "", True),
    (WRITES, (), INSERT, None, True),
    (WRITES, (), "BEGIN IMMEDIATE", None, True),
    (WRITES, ("BEGIN",), INSERT, None, True),
    (WRITES, ("BEGIN", "SAVEPOINT one"), INSERT, None, True),
    (WRITES, ("BEGIN", SELECT), INSERT, None, False),
    (WRITES, (SELECT,), INSERT, "", False),
    (WRITES, (SELECT,), INSERT, None, False),
    (READS, (SELECT,), INSERT, None, True),
    (READS, (), INSERT, None, True),
    (READS, (), INSERT, "", "free"),
    (READS, ("BEGIN", INSERT), "COMMIT", None, True),
    (READS, ("BEGIN", INSERT), "END", None, True),
    (READS, ("SAVEPOINT one", INSERT), "RELEASE one", None, True),
    (("BEGIN EXCLUSIVE",), (), SELECT, "", True),
]


def test_all_that_wait_outlast_a_connection_that_nobody_has_closed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    told = []

    async def main(host):
        module, submit = host.module(left_open.__name__), host.loop.threads.submit
        await submit(host, module.prepare)
        await submit(host, module.not_closed)
        told.extend(await asyncio.gather(*(submit(host, module.add, name) for name in "xyz")))

    world = AsyncioWorld({"api": Service(main)}, threads=True, isolate=[left_open.__name__])
    try:
        while enabled := [event for event in world.enabled() if event[0] < FIRST_EXTERNAL]:
            assert (
                world.step(enabled[-1]).failure is None
            )  # those that wait come before who commits
    finally:
        world.close()
    assert told == [1, 1, 1]


def in_threads(calls):
    """With real threads and files; the collector comes by, as it does while a server works."""
    kept = []

    def call(name, args):
        try:
            kept.append(getattr(left_open, name)(*args))
        except LookupError:
            kept.append(None)

    for one in calls:
        thread = threading.Thread(target=call, args=one)
        thread.start()
        thread.join()
        gc.collect()
    return kept[-1]


def in_a_run(calls):
    kept = []

    async def main(host):
        module = host.module(left_open.__name__)
        for name, args in calls:
            try:
                kept.append(await host.loop.threads.submit(host, getattr(module, name), *args))
            except LookupError:
                kept.append(None)

    world = AsyncioWorld({"api": Service(main)}, threads=True, isolate=[left_open.__name__])
    try:
        assert run_until_quiescent(world) is None
    finally:
        world.close()
    return kept[-1]


@pytest.mark.slow_after(6)
@pytest.mark.parametrize(
    ("calls", "right"),
    [
        *(([("prepare", ()), (case, ()), ("write", ())], right) for case, right in CASES.items()),
        *(([("prepare", ()), ("waits", case)], right) for *case, right in WAITS),
    ],
)
def test_locks_are_those_of_real_threads(calls, right, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert in_threads(calls) == right
    Path("left.db").unlink()
    assert in_a_run(calls) == right
