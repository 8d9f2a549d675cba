"""Requests that overlap inside one server: a thread is set aside before a call, and another one is served."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.authoring.programs import processes_in
from demi.core.errors import TargetError
from demi.core.events import Kind, Program
from demi.core.target import Target, configure
from demi.dpor.bounds import Bounds
from demi.dpor.explore import explore
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import one_run
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.execute import Subject

pytestmark = pytest.mark.needs("ptrace")
PYTHON = f"{sys.executable} -I -S"


def counter() -> Target:
    server = demi.Server(f"{PYTHON} overlap.py", shows={"value": r"value (\d+)"})
    nodes: Any = {"s": server, "c1": f"{PYTHON} ask_twice.py {{s}}"}
    options: Any = {"items": (1, 1), "steps": 60}
    target = processes_in(Path(__file__).parent, "overlap", nodes, None, "ordered", options)

    @target.input("c1")
    def add() -> dict[str, int]:
        return {"add": 1}

    @target.invariant
    def no_update_lost(view: Any) -> str | None:
        """The counter has every addition that was acknowledged."""
        done = sum(one.value for node in view for one in node.history if one.type == "ok")
        return "lost" if view["s"] and int(view["s"].value or 0) < done else None

    return target.target


@pytest.fixture
def world() -> Iterator[ProcessWorld]:
    target = counter()
    made = target.make(configure(target))
    yield made
    made.close()


def ask(world: ProcessWorld, *externals: demi.External) -> list[str]:
    """Both requests are on their way, then what else is given happens; what the server says from then on."""
    world.reset(0)
    while world.enabled():
        world.take(world.enabled()[0])
    world.take(world.offer([demi.input("c1", "add")])[0])
    said: list[str] = []
    for event in world.offer(externals):
        world.take(event)
    while events := world.enabled():
        said += world.take(events[0]).log
    return [line for line in said if line.startswith((WAITS, "value"))]


WAITS = "a thread waits before "
SAID = {
    1: [WAITS + "openat n", "value 1", "value 2"],
    2: [WAITS + "read n", "value 1", "value 2"],
    3: [WAITS + "read n", "value 1", "value 1"],  # the end of the file
    4: [WAITS + "openat n", "value 1", "value 1"],
    5: [WAITS + "write n", "value 1"],  # the file is empty then, and the other thread fails
    6: [WAITS + "write", "value 1", "value 2"],
    7: ["value 1", WAITS + "sendto", "value 2"],
    8: ["value 1", "value 2"],
}
"""Before which call a request is interrupted, and what the server says."""


@pytest.mark.slow
def test_an_update_is_lost_where_another_request_comes_between_read_and_write(
    world: ProcessWorld,
) -> None:
    for turns, wanted in SAID.items():
        interrupt = demi.input("s", "interrupt", {"turns": turns})
        assert (turns, ask(world, interrupt)) == (turns, wanted)
    assert ask(world) == ["value 1", "value 2"]


def test_a_crash_takes_a_thread_that_was_set_aside(world: ProcessWorld) -> None:
    world.reset(0)
    while world.enabled():
        world.take(world.enabled()[0])
    world.take(world.offer([demi.input("c1", "add")])[0])
    world.take(world.offer([demi.input("s", "interrupt", {"turns": 1})])[0])
    step = world.take(world.enabled()[0])
    (goes_on,) = step.armed
    assert step.stopped and world.label(goes_on) == "next turn" and world.allowed(goes_on)
    crash = world.take(world.offer([demi.crash("s")])[0])
    assert goes_on in crash.cancelled and not world.allowed(goes_on)
    world.take(world.offer([demi.restart("s")])[0])
    assert all(world.label(one) != "next turn" for one in world.enabled() if one[0] == Kind.TIMER)


def test_a_crash_that_is_aimed_inside_a_request_waits_for_it(world: ProcessWorld) -> None:
    world.reset(0)
    while world.enabled():
        world.take(world.enabled()[0])
    pair = [replace(one, group="g") for one in (demi.interrupt("s", turns=5), demi.crash("s"))]
    interrupt, crash = world.offer(pair)
    assert not world.allowed(crash)
    world.take(interrupt)
    assert not world.allowed(crash), "no request has come"
    world.take(world.offer([demi.input("c1", "add")])[0])
    assert world.take(world.enabled()[0]).log == (WAITS + "write n",)
    assert world.allowed(crash)


@pytest.mark.slow
def test_a_hunt_interrupts_requests_by_itself_and_an_exploration_when_it_is_asked_to() -> None:
    target = counter()
    subject = Subject(target, configure(target))
    try:
        plan = FuzzPlan(target.profile({}), "deviate", seed=7, steps=60)
        violation = next(
            filter(None, (one_run(subject, plan, n).violation for n in range(40))), None
        )
        assert violation is not None and violation.fingerprint == "no_update_lost"
        program = Program((demi.input("c1", "add"),))
        ((found, _),) = explore(
            subject, program, bounds=Bounds(interruptions=1), share=(1, 0)
        ).violations
        assert found.fingerprint == "no_update_lost"
        with pytest.raises(TargetError, match="turns"):
            subject.world.reset(0)
            subject.world.offer([demi.input("s", "interrupt", {"turns": 0})])
    finally:
        subject.world.close()


@pytest.mark.parametrize(("paused", "seconds"), [(False, 0.2), (True, 2.0)])
def test_a_thread_is_set_aside_for_a_moment_and_no_timeout_ends_meanwhile(
    paused: bool, seconds: float
) -> None:
    ticks = f"{PYTHON} -c 'import time\nwhile 1: time.sleep(0.1); print(1, flush=True)'"
    nodes = {
        "s": demi.Server(f"{PYTHON} overlap.py"),
        "c1": demi.Server(f"{PYTHON} ask_twice.py {{s}}"),
        "clock": demi.Server(ticks),
    }
    made = ProcessWorld(
        nodes, inputs={"add": lambda args: {"add": 1}}, beside=Path(__file__).parent
    )
    made.reset(0)
    while (first := made.enabled()[0])[0] == Kind.DELIVER:
        made.take(first)
    for one in demi.input("c1", "add"), demi.interrupt("s"):
        made.take(made.offer([one])[0])
    (goes_on,) = made.take(made.enabled()[0]).armed
    if paused:
        made.take(made.offer([demi.pause("s")])[0])
    while made.now < 2 and (others := [one for one in made.enabled() if one != goes_on]):
        made.take(others[0])
    assert round(made.now, 1) == seconds
    made.close()


YIELDS = """
import os, threading, time
done = []
def wait():
    while not done:
        os.sched_yield()
    print("went on", flush=True)
for _ in range(2):
    threading.Thread(target=wait).start()
time.sleep(0.1)
done.append(1)
"""


@pytest.mark.slow
def test_threads_that_only_yield_wait_for_an_event() -> None:
    made = ProcessWorld({"s": demi.Server([*PYTHON.split(), "-c", YIELDS], ends=True)})
    said = [*made.reset(0).log]
    while events := made.enabled():
        said += made.take(events[0]).log
    assert "".join(said).count("went on") == 2 and 0.1 <= made.now < 0.12
    made.close()
