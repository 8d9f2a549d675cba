"""Pauses: a node takes no step while time passes, and its clock says so when it goes on."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.errors import TargetError
from demi.core.events import Event
from demi.core.invariant import Detail, StateInvariant
from demi.core.target import Choice, Profile, Target
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.world import ThreadsWorld
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject

TTL = 5.0


async def lease(host: Host) -> None:
    """Knows no timer: whether the lease has run out is asked of the clock."""
    born = time.monotonic()

    async def ask(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while await reader.readline():
            host.state = round(time.monotonic() - born, 3)

    await asyncio.start_server(ask, "0.0.0.0", 80)


async def client(host: Host) -> None:
    _, host.state = await asyncio.open_connection("lease", 80)


def ask(host: Host, args: Any) -> None:
    host.state.write(b"ask\n")


def services(timers: str) -> AsyncioWorld:
    nodes = {"lease": Service(lease), "client": Service(client, lambda state: None)}
    return AsyncioWorld(nodes, inputs={"ask": ask}, timers=timers)


PROGRAM = """
import socket, socketserver, time
BORN, AGE, OPEN = time.monotonic(), [], []

class Lease(socketserver.StreamRequestHandler):
    def handle(self):
        while self.rfile.readline():
            AGE.append(round(time.monotonic() - BORN, 3))

def serve():
    socketserver.ThreadingTCPServer(("0.0.0.0", 80), Lease).serve_forever(poll_interval=3600)

def idle():
    OPEN.append(socket.create_connection(("lease", 80)))

def ask():
    OPEN[0].sendall(b"ask" + bytes([10]))
"""


def programs(folder: Path, timers: str) -> ThreadsWorld:
    path = folder / "leases.py"
    path.write_text(PROGRAM, "utf-8")
    return ThreadsWorld(
        {"lease": demi.Program(f"{path}:serve"), "client": demi.Program(f"{path}:idle")},
        observe=lambda threads, modules: (modules["leases"].AGE or [None])[-1],
        inputs={"ask": lambda modules, args: modules["leases"].ask()},
        timers=timers,
    )


@pytest.fixture(params=["asyncio", "threads"])
def make(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    made = []

    def world(timers: str) -> Any:
        one = services(timers) if request.param == "asyncio" else programs(tmp_path, timers)
        made.append(one)
        one.reset(1)
        return one

    yield world
    for one in made:
        one.close()


def give(world: Any, external: demi.External) -> Event:
    (event,) = world.offer((external,))
    assert world.allowed(event), external.id
    world.take(event)
    return event


def deliver(world: Any, most: int = 50) -> None:
    """Everything that is in flight arrives, and threads that may go on do."""
    for _ in range(most):
        events = [
            event
            for event in world.enabled()
            if event[0] == demi.Kind.DELIVER or world.label(event).endswith(":resume")
        ]
        if not events:
            return
        world.take(events[0])


def test_a_message_may_be_late_and_the_clock_of_its_receiver_says_so(make: Any) -> None:
    world = make("free")
    deliver(world)
    give(world, demi.input("client", "ask"))
    give(world, demi.pause("lease", seconds=TTL))
    deliver(world)
    assert TTL < world.observe().state(0) < TTL + 0.01


def test_a_paused_node_takes_no_step(make: Any) -> None:
    world = make("ordered")
    deliver(world)
    give(world, demi.input("client", "ask"))
    give(world, demi.pause("lease"))
    (again,) = world.offer((demi.pause("lease"),))
    assert not world.allowed(again)
    deliver(world)
    assert world.observe().state(0) is None
    give(world, demi.resume("lease"))
    deliver(world)
    assert world.observe().state(0) is not None


def test_seconds_of_a_pause_need_a_clock_for_each_node(make: Any) -> None:
    with pytest.raises(TargetError, match="needs the `free` timer policy"):
        make("ordered").offer((demi.pause("lease", seconds=1),))


def test_a_hunt_finds_what_only_time_breaks() -> None:
    def late(view: Any) -> Detail | None:
        age = view.state(0)
        return Detail(("lease",), "too old") if age is not None and age > TTL else None

    fine = StateInvariant("Fresh", "the lease is fresh when it is asked", late)
    asks = Choice("ask", 1.0, lambda draw, names, i: [demi.input("client", "ask")])
    target = Target(
        "lease",
        "",
        lambda config: services("free"),
        lambda config: (fine,),
        lambda config: Profile(choices=(asks,), items=(2, 4)),
    )
    subject = Subject(target, {})
    try:
        plan = FuzzPlan(target.profile({}), "random")
        found = next(number for number in range(50) if one_run(subject, plan, number).violation)
        small = minimize(subject, record_run(subject, plan, found)).trace
        words = [entry.id.partition("#")[0] for entry in small]
        assert words[-1].startswith("client>lease:") and "ext:pause(lease)" in words
    finally:
        subject.world.close()


def test_a_monotonic_clock_jumps_forward_and_never_runs_back() -> None:
    async def sleeper(host: Host) -> None:
        host.state = seen = [time.monotonic()]
        while True:
            await asyncio.sleep(10)
            seen.append(round(time.monotonic(), 2))

    def look(host: Host, args: Any) -> None:
        host.state.append(round(time.monotonic(), 2))

    world = AsyncioWorld({"n": Service(sleeper)}, inputs={"look": look}, timers="ordered")
    world.reset(1)
    try:
        give(world, demi.skew("n", 7, monotonic=True))
        give(world, demi.input("n", "look"))
        due = world.due(world.enabled()[0])
        give(world, demi.skew("n", -5, monotonic=True))
        give(world, demi.input("n", "look"))
        assert (due, world.due(world.enabled()[0])) == (3, 8)
        world.take(world.enabled()[0])
        assert world.observe().state(0) == [0, 7, 7, 10]
    finally:
        world.close()
