"""A run that waits for a minute is not a minute of ticks: time passes in one event."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from systems import inject, program, subject_of

import demi
from demi.core.events import TIME_PASSES, Wait
from demi.core.invariant import Detail, StateInvariant, View
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.minimizer.driver import minimize
from demi.minimizer.passes.internals import fold_timers, remove_with_more_time
from demi.minimizer.pipelines.default import Pipeline
from demi.scheduler.execute import Subject, record

from .test_minimize import recorded


async def lease(host: Host) -> None:
    """Counts seconds; after 40 of them the lease is over."""
    host.state = seen = {"ticks": 0, "over": False, "late": False}

    async def tick() -> None:
        while True:
            await asyncio.sleep(1)
            seen["ticks"] += 1

    async def end() -> None:
        await asyncio.sleep(40)
        seen["over"] = True

    await asyncio.gather(tick(), end())


async def write(host: Host, args: Any) -> None:
    host.state["late"] |= host.state["over"]


def make() -> AsyncioWorld:
    return AsyncioWorld(
        {"server": Service(lease, dict)}, inputs={"write": write}, timers="bounded(0.25)"
    )


def late(view: View) -> Detail | None:
    state = view.state(0)
    return Detail(("server",), "a write after the lease") if state and state["late"] else None


@pytest.fixture
def subject() -> Any:
    made = subject_of(make, StateInvariant("InTime", "no write after the lease", late))
    yield made
    made.world.close()


@pytest.mark.slow
def test_a_minute_of_ticks_is_one_event(subject: Subject) -> None:
    writes = [item for _ in range(3) for item in (inject("server", "write"), Wait(steps=20))]
    original = recorded(subject, 0, program(*writes, inject("server", "write")))
    assert len(original) > 40
    small = minimize(subject, original).trace
    assert [entry.name.label for entry in small] == [TIME_PASSES, "write"]
    assert small.entries[0].msg == {"seconds": 40.0}


def test_time_passes_until_halfway_to_the_next_timer(subject: Subject) -> None:
    """Else a run that begins a message sooner would have one tick less."""
    original = recorded(subject, 0, program(Wait(steps=45), inject("server", "write")))
    folding = Pipeline("rows of timers only", once={"timers": fold_timers})
    small = minimize(subject, original, pipeline=folding).trace
    ticks = sum(1 for entry in original if "tick" in entry.id)
    assert [entry.msg for entry in small if entry.name.label == TIME_PASSES] == [
        {"seconds": ticks + 0.5}
    ]


def test_an_input_leaves_where_more_time_passes_without_it(subject: Subject) -> None:
    times = [inject("server", TIME_PASSES, {"seconds": seconds}) for seconds in (25, 15)]
    inputs = program(*times, inject("server", "write")).items
    original = record(subject, list(inputs), 0, strategy="by hand")
    longer = Pipeline("more time only", once={"time": remove_with_more_time})
    small = minimize(subject, original, pipeline=longer).trace
    assert [entry.msg for entry in small] == [{"seconds": 50.0}, None]


def test_passing_time_fires_the_same_timers_in_the_same_order(subject: Subject) -> None:
    world = subject.world
    seconds = inject("server", TIME_PASSES, {"seconds": 40})
    passed = record(subject, [seconds], 0, strategy="by hand")
    at_once = world.observe().state(0), world.node_digest(0), world.enabled()
    world.reset(0)
    for _ in range(41):
        world.take(world.enabled()[0])
    assert (world.observe().state(0), world.node_digest(0), world.enabled()) == at_once
    (entry,) = passed.entries
    assert entry.delta == {"ticks": 40, "over": True}
    assert len(entry.armed) == 1, "those that were armed and fired within it are none of its timers"


THREADED_LEASE = """
import threading, time
over = False

def tick():
    while True:
        time.sleep(1)

def main():
    global over
    threading.Thread(target=tick, daemon=True).start()
    time.sleep(40)
    over = True
    time.sleep(1000)
"""


@pytest.mark.slow
def test_the_ticks_of_a_thread_are_one_event_too(tmp_path) -> None:
    (tmp_path / "threaded_lease.py").write_text(THREADED_LEASE)
    nodes = {"server": f"{tmp_path}/threaded_lease.py:main"}
    target = demi.programs("lease", nodes, items=(1, 1), prefix=[Wait(steps=60)])

    @target.input("server")
    def write(program):
        assert not program.over

    (found,) = demi.fuzz(target, runs=1, seed=1).violations
    assert len(found.run) > 40
    assert [entry.name.label for entry in found.best.trace] == [TIME_PASSES, "write"]
