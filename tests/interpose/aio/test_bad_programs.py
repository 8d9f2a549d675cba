"""Programs that cannot be intercepted: each ends in an error with its place and what to do."""

from __future__ import annotations

import asyncio
import atexit
import contextvars
import importlib
import mmap
import os
import selectors
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from aio_programs import do, ext, run
from systems import hunt

import demi
from demi.core.errors import ContractError, TargetError
from demi.core.events import External, Kind
from demi.core.target import Choice, Config, Profile, Target
from demi.core.world import World
from demi.fuzzer.plan import FuzzPlan
from demi.interpose.asyncio import watchdog
from demi.interpose.asyncio.host import Host, Service, Stuck
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.notices import take_notices
from demi.interpose.python.call_sites import EscapeError
from demi.scheduler.execute import Subject

CLOCK = time.monotonic


async def blocks(host: Host) -> None:
    while True:
        pass


async def spins(host: Host) -> None:
    until = time.monotonic() + 1
    while time.monotonic() < until:
        pass


async def never_rests(host: Host) -> None:
    while True:
        await asyncio.sleep(0)


async def leaks(host: Host) -> None:
    while True:
        asyncio.get_running_loop().create_task(asyncio.sleep(1000))


async def leaves(host: Host) -> None:
    os._exit(3)


async def sleeps(host: Host) -> None:
    while True:
        time.sleep(1)


async def floods(host: Host) -> None:
    await asyncio.start_server(lambda reader, writer: None, "0.0.0.0", 7)
    _, writer = await asyncio.open_connection("localhost", 7)
    while True:
        writer.write(b"more")


async def wraps(host: Host) -> None:
    try:
        await blocks(host)
    except BaseException as error:
        raise RuntimeError("the simulation has failed") from error


async def swallows(host: Host) -> None:
    with suppress(BaseException):
        await blocks(host)


async def raises(host: Host) -> None:
    raise ValueError("no")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("main", "error", "place", "said"),
    [
        (blocks, "Blocks", "blocks", "await, or run it in an executor"),
        (wraps, "Blocks", "blocks", "await"),
        (swallows, "Blocks", "blocks", "await"),
        (spins, "SpinsOnClock", "spins", "await instead"),
        (sleeps, "SpinsOnClock", "sleeps", "await instead"),
        (floods, "Floods", "floods", "wait for sends to complete"),
        (leaks, "LeaksTasks", "leaks", "await or cancel them"),
        (leaves, "OsExit", "leaves", "os._exit(3)"),
        (raises, "ValueError", "raises", "no"),
    ],
)
def test_a_program_that_cannot_go_on_is_a_failure_with_its_place(
    main: Any, error: str, place: str, said: str
) -> None:
    world = AsyncioWorld({"a": Service(main)}, step_seconds=0.2 if error == "Blocks" else 30.0)
    try:
        failure = world.reset(1).failure
        assert failure is not None
        assert (failure.node, failure.error) == ("a", error)
        assert place in failure.where
        assert said in failure.message
        assert not world.alive(0)
    finally:
        world.close()


def count_up(number: int) -> int:
    for _ in range(20):
        number += 1
    return number


async def loops_through_calls(host: Host) -> None:
    number = 0
    while number >= 0:
        number = count_up(number)
        number = count_up(number)


def test_an_endless_loop_is_named_by_its_first_line_wherever_the_alarm_meets_it() -> None:
    world = AsyncioWorld({"a": Service(loops_through_calls)}, step_seconds=0.03)
    try:
        failures = [world.reset(seed).failure for seed in range(4)]
    finally:
        world.close()
    line = loops_through_calls.__code__.co_firstlineno + 2
    places = {failure.where.rpartition(".")[2] for failure in failures if failure}
    assert all(failures)
    assert places == {f"loops_through_calls:{line}"}


@pytest.mark.slow
def test_an_alarm_that_interrupts_the_watchdog_does_not_rename_the_loop() -> None:
    start_tracing = watchdog._LoopFinder

    def interrupted(*arguments):
        finder = start_tracing(*arguments)
        with patch.object(watchdog, "_LoopFinder", start_tracing):
            watchdog._alarm(signal.SIGALRM, sys._getframe())
        return finder

    world = AsyncioWorld({"a": Service(loops_through_calls)}, step_seconds=0.2)
    # On a busy machine, the tracing is ended by an alarm and not by its number of lines.
    busy = patch.multiple(watchdog, _LoopFinder=interrupted, MAX_TRACED_LINES=sys.maxsize)
    with closing(world), busy:
        failure = world.reset(0).failure
    line = loops_through_calls.__code__.co_firstlineno + 2
    assert failure.where.rpartition(".")[2] == f"loops_through_calls:{line}"


def test_only_a_known_endless_loop_is_stopped_after_a_twentieth_of_the_limit() -> None:
    def alarms_until_stopped(loop: str) -> int:
        watch.running, watch.ticks = True, watch.ticks + 1
        with patch.object(watch, "_end_tracing", return_value=loop):
            for alarms in range(1, 50):
                try:
                    watch.alarm(watch.interval(), None)
                    if watch._finder is not None:
                        watch._finder.close()
                        watch._finder = None
                        watch._stop(None)
                except Stuck:
                    return alarms
        return 0

    watch = watchdog.Watchdog(1000.0, 1e9, print)
    watch._own_time.count = float  # No real time passes between these alarms.
    with patch.object(watchdog, "_set_timer"), patch.object(watchdog, "_endless_loops", set()):
        assert (watch.interval(), alarms_until_stopped("app.spin:1")) == (1000.0, 2)
        assert (watch.interval(), alarms_until_stopped("app.spin:1")) == (50.0, 2)
        assert alarms_until_stopped("app.other:7") == 21


def opens_a_socket() -> None:
    socket.socket().connect(("127.0.0.1", 1))


def starts_a_process() -> None:
    subprocess.run(["true"], check=False)


def starts_a_thread() -> None:
    threading.Thread(target=print).start()


def opens_a_database() -> None:
    sqlite3.connect("/tmp/real.db")


def adds_a_reader() -> None:
    asyncio.get_running_loop().add_reader(0, print)


def runs_a_loop() -> None:
    asyncio.run(asyncio.sleep(0))


def makes_a_loop() -> None:
    asyncio.new_event_loop()


def reads_a_socket() -> None:
    socket.create_connection(("localhost", 7))


def watches_a_socket() -> None:
    selectors.DefaultSelector().register(socket.socket(), selectors.EVENT_READ)


def maps_a_file() -> None:
    with open("/tmp/mapped", "w+b") as file:
        mmap.mmap(file.fileno(), 1)


def changes_its_folder() -> None:
    os.chdir("/")


def signals_itself() -> None:
    signal.raise_signal(signal.SIGTERM)


def kills_itself() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


def sets_an_alarm() -> None:
    signal.alarm(0)
    signal.setitimer(signal.ITIMER_REAL, 1.5)


@pytest.mark.slow_after(2)
@pytest.mark.parametrize(
    ("does", "said"),
    [
        (sets_an_alarm, "set an alarm, but hosts cannot receive signals"),
        (opens_a_socket, "a blocking socket call"),
        (starts_a_process, "a real subprocess escaped"),
        (starts_a_thread, "a real thread escaped"),
        (opens_a_database, r"a real file escaped: sqlite3.connect\('/tmp/real.db'\)"),
        (adds_a_reader, r"loop.add_reader\(\) supports only sockets"),
        (runs_a_loop, r"asyncio.run\(\) was called inside a host"),
        (makes_a_loop, "cannot create another event loop"),
        (reads_a_socket, "a blocking socket call"),
        (watches_a_socket, "a selector in an asyncio host"),
        (maps_a_file, r"a real file escaped: mmap.mmap\(\)"),
        (changes_its_folder, r"a real file escaped: os.chdir\('/'\)"),
        (signals_itself, "signal 15 to itself, but hosts cannot"),
        (kills_itself, "signal 15 to itself, but hosts cannot"),
    ],
)
def test_what_would_escape_is_refused_where_it_happens(does: Callable[[], None], said: str) -> None:
    async def main(host: Host) -> None:
        does()

    with pytest.raises(ContractError, match=said) as caught:
        AsyncioWorld({"a": Service(main)})
    assert does.__name__ in caught.value.where
    assert caught.value.remedy
    assert time.monotonic is CLOCK


def test_the_last_words_of_a_run_make_no_real_event_loop() -> None:
    loops: list[Any] = []

    async def main(host: Host) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            loops.append(asyncio.get_event_loop() is host.loop)

    world = AsyncioWorld({"a": Service(main)})
    world.reset(1)
    world.close()
    assert loops == [True, True]


def test_what_a_real_process_would_run_at_its_end_or_on_a_signal_is_left_out() -> None:
    ran: list[str] = []
    before = signal.getsignal(signal.SIGTERM)

    async def main(host: Host) -> None:
        signal.signal(signal.SIGTERM, lambda number, frame: ran.append("signal"))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ran.append, "signal")
        atexit.register(ran.append, "exit")

    world = AsyncioWorld({"a": Service(main)})
    try:
        assert signal.getsignal(signal.SIGTERM) is before
        atexit.unregister(ran.append)
        assert ran == []
    finally:
        world.close()


def test_a_context_made_anew_belongs_to_the_host_that_makes_it() -> None:
    async def main(host: Host) -> None:
        async def look() -> None:
            await asyncio.sleep(1)
            host.state = (time.monotonic(), socket.gethostname())

        task = asyncio.get_running_loop().create_task(look(), context=contextvars.Context())
        await task

    world = AsyncioWorld({"a": Service(main)})
    try:
        run(world)
        assert world.observe().state(0) == (1.0, "a")
    finally:
        world.close()


def test_an_allowed_escape_is_listed() -> None:
    async def main(host: Host) -> None:
        starts_a_process()

    world = AsyncioWorld({"a": Service(main)}, escapes=["subprocess"])
    try:
        (told,) = world.reset(1).log
        assert told.startswith("a real subprocess, allowed: subprocess.Popen true at ")
        assert starts_a_process.__name__ in told
        assert take_notices(world) == (told,)
        assert take_notices(world) == ()
    finally:
        world.close()


def test_a_missing_package_says_what_to_install() -> None:
    async def main(host: Host) -> None:
        import no_such_package  # noqa: F401

    with pytest.raises(TargetError, match="not installed") as caught:
        AsyncioWorld({"a": Service(main)})
    assert caught.value.remedy == "pip install no_such_package"


def test_an_input_that_wants_a_missing_package_says_so_too() -> None:
    async def idle(host: Host) -> None:
        """Waits for inputs."""

    def at_once(host: Host, args: Any) -> None:
        import no_such_package  # noqa: F401

    async def later(host: Host, args: Any) -> None:
        at_once(host, args)

    for does in (at_once, later):
        world = AsyncioWorld({"a": Service(idle)}, inputs={"go": does})
        try:
            with pytest.raises(TargetError, match="not installed"):
                do(world, ext(Kind.INJECT, "a", label="go"))
        finally:
            world.close()


EARLY = """
import time

class Stamp:
    now = time.monotonic

async def main(host):
    host.state = Stamp.now()

def late(clock=time.time):
    return clock()
"""


def test_clocks_bound_too_deep_are_named_and_come_right_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "early_program.py").write_text(EARLY)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "early_program", raising=False)
    by_name = AsyncioWorld({"a": Service("early_program:main")})
    try:
        assert by_name.observe().state(0) == 0.0  # imported with the substitutes in place
    finally:
        by_name.close()
    del sys.modules["early_program"]
    early = importlib.import_module("early_program")
    with pytest.raises(
        EscapeError, match=r"Stamp\.now refers to a real clock.*and 1 more"
    ) as caught:
        AsyncioWorld({"a": Service(early.main)})
    assert caught.value.where == "early_program"
    assert "module:main" in caught.value.remedy


def target_of(main: Any) -> Target:
    def make(config: Config) -> World:
        async def idle(host: Host) -> None:
            """Waits for inputs."""

        async def go(host: Host, args: Any) -> None:
            if args["n"] == 2:
                await main(host)

        world: World = AsyncioWorld({"a": Service(idle)}, inputs={"go": go}, step_seconds=0.2)
        return world

    def choice(draw: Callable[[int], int], names: Any, i: int) -> list[External]:
        return [External(Kind.INJECT, ("a",), "go", {"n": draw(3)})]

    profile = Profile(choices=(Choice("go", 1.0, choice),), items=(1, 3), steps=20)
    return Target("bad", "a program", make, lambda config: (), lambda config: profile)


@pytest.mark.slow
def test_a_campaign_goes_on_after_a_program_that_blocks() -> None:
    subject = Subject(target_of(blocks), {})
    try:
        plan = FuzzPlan(subject.target.profile({}), "random", seed=1, steps=20)
        outcomes = [outcome for _, outcome in hunt(subject, plan, iter(range(8)))]
    finally:
        subject.world.close()
    kinds = [o.violation.fingerprint if o.violation else "" for o in outcomes]
    assert "" in kinds
    found = [kind for kind in kinds if kind]
    assert found
    assert all(kind.startswith("crash/Blocks") for kind in found), found


@pytest.fixture(autouse=True)
def everything_is_put_back() -> Iterator[None]:
    yield
    assert time.monotonic is CLOCK
    assert asyncio._get_running_loop() is None


@pytest.mark.slow
def test_never_resting_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("demi.interpose.asyncio.loop.CALLBACKS_MAX", 1000)
    world = AsyncioWorld({"a": Service(never_rests)})
    try:
        failure = world.reset(1).failure
        while failure is None:  # Time passes, in case it waits for something.
            failure = world.take(world.enabled()[0]).failure
        assert failure.error == "NeverRests"
        assert 10 <= world.node_time(0) < 12
        assert run(world) == []
    finally:
        world.close()


@pytest.mark.parametrize("make", [partial(demi.services, "a"), AsyncioWorld])
def test_a_codec_that_is_a_function_is_refused_before_any_run(make: Any) -> None:
    with pytest.raises(TargetError, match=r"framing 80: 'lines'"):
        make({"a": None}, framing={80: "lines"})
    with pytest.raises(TargetError, match=r"codec is a function, not a demi\.Codec") as caught:
        make({"a": None}, codec=lambda data: "")
    assert "demi.Codec(label)" in caught.value.remedy
