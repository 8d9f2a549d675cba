"""The default search preempts threads by place, and lets timeouts race with responses."""

from __future__ import annotations

import asyncio
import sqlite3
import sys
from types import SimpleNamespace

import pytest

import demi
from demi.core.errors import TargetError
from demi.core.exercise import Exercise
from demi.core.invariant import Severity
from demi.fuzzer.bounds import missing_settings
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject

needs_processes = pytest.mark.needs("ptrace")

TOGETHER = """
import threading
def together(*jobs):
    threads = [threading.Thread(target=job) for job in jobs]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""
BEHIND_A_LOOP = """
stock, sold = {"lamp": 1}, []
def order():
    for price in range(200):
        total = price
    if stock["lamp"] > 0:
        stock["lamp"] = stock["lamp"] - 1
        sold.append(total)
def main():
    together(order, order)
    assert len(sold) == 1
"""
FIVE_WRITERS = """
width = height = 0
def resize():
    global width, height
    width = 640
    height = 480
def draw():
    assert (width, height) in ((0, 0), (640, 480))
def main():
    together(*[resize] * 5, draw)
"""
BEHIND_A_RELEASE = """
lock, current = threading.Lock(), [{"open": True}]
def write():
    with lock:
        file = current[0]
    assert file["open"]
def rotate():
    with lock:
        current[0]["open"], current[0] = False, {"open": True}
def main():
    together(write, rotate)
"""
AUGMENTED = """
class Counter:
    hits = 0
    def hit(self):
        self.hits += 1
def main():
    counter = Counter()
    together(counter.hit, counter.hit)
    assert counter.hits == 2
"""


def program(folder, source, **options):
    (folder / "racing.py").write_text(TOGETHER + source)
    return demi.programs("race", {"app": demi.Program(f"{folder}/racing.py:main", **options)})


def interrupts(run):
    return [entry.msg for entry in run.trace if entry.id.startswith("ext:interrupt")]


@pytest.mark.slow
def test_a_race_behind_a_loop_is_found_at_its_place(tmp_path):
    target = program(tmp_path, BEHIND_A_LOOP, switches=("racing",))
    (found,) = demi.fuzz(target, runs=60).violations
    assert interrupts(found.best) == [{"at": "racing.order+4"}]
    assert any("racing.py:15" in line for entry in found.best.trace for line in entry.log)


@pytest.mark.slow
def test_any_number_of_threads_can_wait_at_one_place(tmp_path):
    target = program(tmp_path, FIVE_WRITERS, switches=("racing",))
    (found,) = demi.fuzz(target, runs=100).violations
    assert len(interrupts(found.best)) >= 5


@pytest.mark.slow
def test_a_thread_is_preempted_after_releasing_a_lock_without_switches(tmp_path):
    (found,) = demi.fuzz(program(tmp_path, BEHIND_A_RELEASE), runs=100).violations
    assert interrupts(found.best) == [{"at": "racing.write+1 release"}]


@pytest.mark.slow
def test_an_augmented_assignment_is_divided_only_on_request(tmp_path):
    target = program(tmp_path, AUGMENTED)
    assert not demi.fuzz(target, runs=60, settings={"switches": "racing"})
    settings = {"switches": "racing", "free_threaded": "true"}
    (found,) = demi.fuzz(target, runs=60, settings=settings).violations
    assert "GIL" in found.best.violation.detail.text
    with pytest.raises(TargetError, match="switches"):
        demi.Program("racing.py:main", free_threaded=True)


@pytest.mark.slow
def test_one_seed_finds_the_same_run_with_any_number_of_workers_and_on_its_own(tmp_path):
    target = program(tmp_path, FIVE_WRITERS, switches=("racing",))
    (alone,), (shared,) = (
        demi.fuzz(target, runs=200, seed=5, workers=count, minimize=False).violations
        for count in (1, 2)
    )
    (again,) = demi.fuzz(target, runs=1, seed=alone.seed, minimize=False).violations
    assert alone.run.events == shared.run.events == again.run.events


ECHO = """
import contextlib, socket, sys
def serve():
    peer = socket.create_server(("", 700)).accept()[0]
    with contextlib.suppress(OSError):
        for line in peer.makefile("rb"):
            peer.sendall(line)
def ask():
    link = socket.create_connection(("server", 700))
    link.settimeout(2)
    for word in (b"one\\n", b"two\\n"):
        link.sendall(word)
        try:
            assert link.recv(4) == word, "the answer to another question"
        except TimeoutError:
            pass
if __name__ == "__main__":
    globals()[sys.argv[1]]()
"""


def echo(runtime, folder, **options):
    (folder / "echo.py").write_text(ECHO)
    if runtime == "programs":
        nodes = {"server": f"{folder}/echo.py:serve", "client": f"{folder}/echo.py:ask"}
        return demi.programs("echo", nodes, **options)
    command = f"{sys.executable} -S {folder}/echo.py"
    nodes = {
        "server": demi.Server(f"{command} serve", ends=True),
        "client": demi.Server(f"{command} ask", ends=True),
    }
    return demi.processes("echo", nodes, **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    "runtime", ["programs", pytest.param("processes", marks=[needs_processes, pytest.mark.slow])]
)
def test_a_timeout_races_with_a_response_as_far_as_the_target_allows(runtime, tmp_path):
    def search(runs=30, **options):
        hunt = demi.fuzz(echo(runtime, tmp_path, **options), runs=runs, strict=True)
        return [found.best.violation.severity for found in hunt.violations]

    assert search() == [Severity.POSSIBLE]
    assert search(timers="bounded(3)") == [Severity.FAILURE]
    assert search(runs=13, timers="ordered") == []


POLLERS = """
import os, signal, time
time.sleep(0.1 if os.fork() else 0.15)
for job in range(3):
    time.sleep(1)
    if not os.path.exists(f"taken{job}"):
        with open(f"taken{job}", "a") as file:
            file.write("x")
        if os.path.getsize(f"taken{job}") > 1:
            print("twice", flush=True)
signal.pause()
"""


@needs_processes
@pytest.mark.slow
def test_a_step_that_a_timer_begins_is_preempted():
    server = demi.Server(f"{sys.executable} -S poll.py", files={"poll.py": POLLERS}, fatal="twice")
    target = demi.processes("jobs", {"box": server}, timers="ordered", steps=12)
    (found,) = demi.fuzz(target, runs=30).violations
    assert len(interrupts(found.best)) == 1
    assert any("openat taken" in line for entry in found.best.trace for line in entry.log)


HANDOVER = """
import asyncio
async def main():
    reader, writer = await asyncio.open_connection("server", 700)
    writer.write(b"one\\n")
    reading = asyncio.create_task(reader.readline())
    try:
        async with asyncio.timeout(0.5):
            await asyncio.shield(reading)
    except TimeoutError:
        print("lost" if reading.done() else "late", flush=True)
    await asyncio.Event().wait()
asyncio.run(main())
"""


@needs_processes
@pytest.mark.slow
def test_a_timeout_expires_between_two_turns_of_the_event_loop_of_a_process(tmp_path):
    (tmp_path / "echo.py").write_text(ECHO)
    nodes = {
        "server": f"{sys.executable} -S {tmp_path}/echo.py serve",
        "client": demi.Server([sys.executable, "-S", "-c", HANDOVER], fatal="lost"),
    }
    (found,) = demi.fuzz(demi.processes("turns", nodes), runs=60, strict=True).violations
    assert found.best.violation.severity is Severity.POSSIBLE
    assert [set(args) for args in interrupts(found.best)] == [{"turns", "seconds"}]


@pytest.mark.slow
def test_an_in_memory_file_in_a_global_variable_is_reset_between_runs(tmp_path):
    source = """
import io
log = io.StringIO("old")
def main():
    assert log.read() == "old"
    log.write("new")
    log.close()
"""
    assert not demi.fuzz(program(tmp_path, source), runs=3)


@pytest.mark.slow
def test_a_process_that_dies_during_the_survey_is_reported_with_a_trace(tmp_path):
    source = "import ctypes\ndef main():\n    together(lambda: None)\n    ctypes.string_at(0)\n"
    (found,) = demi.fuzz(program(tmp_path, source), runs=2, workers=2).violations
    assert found.violation.fingerprint == "crash/ProcessDied"


@pytest.mark.slow
def test_switches_are_advised_only_for_what_is_too_large_to_try(tmp_path, monkeypatch):
    def missing_in(**options):
        target = program(tmp_path, AUGMENTED, **options).target
        with Subject(target, {}) as subject:
            return missing_settings(subject, make_plan(target, {}, (), "", 3, 0), Exercise())

    assert missing_in() == missing_in(switches=("racing",)) == {}
    monkeypatch.setattr("demi.fuzzer.instrumentation.SOURCE_BYTES_MAX", 10)
    assert missing_in() == {"switches": "racing"}


IN_A_COMPREHENSION = """
sessions = {1: "ann", 2: "bob"}
def names():
    return [name for name in sessions.values()]
def add():
    sessions[3] = "eve"
def main():
    together(names, add)
"""


@pytest.mark.slow
def test_a_race_without_a_lock_is_possible_without_switches_and_certain_with_them(tmp_path):
    target = program(tmp_path, IN_A_COMPREHENSION)
    assert not demi.fuzz(target, runs=64, seed=0, minimize=False)
    (found,) = demi.fuzz(target, runs=64, seed=0, strict=True).violations
    assert found.best.violation.severity is Severity.POSSIBLE
    assert "racing.names+1 loop" in [args["at"] for args in interrupts(found.best)]
    (certain,) = demi.fuzz(target, runs=64, settings={"switches": "racing"}).violations
    assert certain.violation.severity is Severity.FAILURE


@pytest.mark.slow
def test_a_cancellation_meets_a_waiter_that_has_just_been_woken():
    async def app(host):
        host.state = SimpleNamespace(waiters=[], tasks=[], is_taken=False, open=0)

    target = demi.services("gate", {"app": app}, items=(3, 6))

    async def use(me):
        me.open += 1
        try:
            if me.is_taken:
                me.waiters.append(woken := asyncio.Event())
                try:
                    await woken.wait()
                except asyncio.CancelledError:  # One that was woken must pass its turn on.
                    me.waiters = [other for other in me.waiters if other is not woken]
                    me.is_taken &= not woken.is_set()
                    raise
            me.is_taken = True
            try:
                await asyncio.sleep(0.1)
            finally:
                me.is_taken = bool(me.waiters)
                me.waiters and me.waiters.pop(0).set()
        finally:
            me.open -= 1

    @target.input("app", weight=2)
    def request(host):
        host.state.tasks.append(asyncio.create_task(use(host.state)))

    @target.input("app")
    def cancel(host):
        for task in [task for task in host.state.tasks if not task.done()][:1]:
            task.cancel()

    @target.eventually
    def requests_end(view):
        return "requests hang" if view["app"] and view["app"].open else None

    assert demi.fuzz(target, seed=1, runs=192, minimize=False)


@pytest.mark.slow
def test_a_hang_up_meets_the_timer_that_frees_a_waiter():
    async def server(host):
        host.state = state = SimpleNamespace(open=0)
        queue = []  # Its head holds the resource.

        async def handle():
            queue.append(woken := asyncio.Event())
            state.open += 1
            try:
                if len(queue) > 1:
                    await woken.wait()
            except asyncio.CancelledError:  # One that was woken must pass its turn on.
                queue.remove(woken)
                state.open -= 1
                raise
            try:
                await asyncio.sleep(0.1)
            finally:
                queue.pop(0)
                state.open -= 1
                queue and queue[0].set()

        async def session(reader, writer):
            await reader.readline()
            handler = asyncio.create_task(handle())
            await reader.read()
            handler.cancel()

        await asyncio.start_server(session, "0.0.0.0", 700)

    target = demi.services("queue", {"server": server, "client": None}, items=(3, 4))

    @target.input("client", waits=[False, True])
    async def request(waits):
        reader, writer = await asyncio.open_connection("server", 700)
        writer.write(b"hello\n")
        if waits:
            await reader.read()
        writer.close()

    @target.eventually
    def requests_end(view):
        return "requests hang" if view["server"] and view["server"].open else None

    with Subject(target.target, {}) as subject:
        plan = make_plan(target.target, {}, (), "", 3, 0)
        finds = sum(one_run(subject, plan, seed).violation is not None for seed in range(1800))
    assert finds >= 6  # Blind interruptions find it once in about 1,000 runs.


@pytest.mark.slow
def test_an_event_loop_is_also_interrupted_after_many_harmless_opportunities():
    async def server(host):
        host.state = state = SimpleNamespace(is_busy=False, overlaps=0)

        async def session(reader, writer):
            while line := await reader.readline():
                if line == b"work\n":
                    state.overlaps += state.is_busy
                    state.is_busy = True
                    await asyncio.sleep(0)
                    state.is_busy = False
                writer.write(b"ok\n")

        await asyncio.start_server(session, "0.0.0.0", 700)

    async def client():
        connections = [await asyncio.open_connection("server", 700) for _ in range(2)]
        for line in [b"hello\n"] * 6 + [b"work\n"]:
            for _, writer in connections:
                writer.write(line)
            for reader, _ in connections:
                await reader.readline()

    target = demi.services("late", {"server": server, "client": client})

    @target.invariant
    def work_does_not_overlap(view):
        return "overlap" if view["server"] and view["server"].overlaps else None

    assert demi.fuzz(target, seed=1, runs=1000, minimize=False)


def slow_job(timeout, **options):
    async def app(host):
        host.state = state = SimpleNamespace(timed_out=False)
        database = sqlite3.connect(":memory:", check_same_thread=False)
        rows = []
        job = asyncio.to_thread(lambda: rows.extend(database.execute("SELECT 1")))
        try:
            await asyncio.wait_for(job, timeout)
        except TimeoutError:
            state.timed_out = not rows  # Otherwise the loop was late, and not the thread.

    target = demi.services("slow_job", {"app": app}, threads=True, **options)

    @target.invariant
    def is_in_time(view):
        return "timed out" if view["app"] and view["app"].timed_out else None

    return target


@pytest.mark.slow
@pytest.mark.parametrize(
    ("timeout", "options", "expected"),
    [
        (0.1, {}, [Severity.FAILURE]),
        (0.5, {}, [Severity.POSSIBLE]),
        (0.5, {"timers": "ordered"}, []),
        (5, {}, [Severity.POSSIBLE]),
        (5, {"timers": "bounded(1)"}, []),
        (5, {"timers": "free"}, [Severity.POSSIBLE]),
    ],
)
def test_a_thread_of_a_service_can_be_as_late_as_a_message(timeout, options, expected):
    hunt = demi.fuzz(slow_job(timeout, **options), runs=100, strict=True)
    assert [found.best.violation.severity for found in hunt.violations] == expected


@needs_processes
def test_processes_with_ordered_timers_are_advised_a_policy_before_any_run_in_this_process():
    target = demi.processes("idle", {"a": "sleep 9"}, timers="ordered").target
    stats = Exercise(1, possible={("timer", "clock"): 1})
    with Subject(target, {}) as subject:
        settings = missing_settings(subject, make_plan(target, {}, (), "", 3, 0), stats)
    assert settings == {"timers": "bounded(60)"}


@pytest.mark.slow
def test_a_service_with_threads_and_ordered_timers_is_advised_free_ones():
    target = slow_job(0.5, timers="ordered").target
    with Subject(target, {}) as subject:
        settings = missing_settings(subject, make_plan(target, {}, (), "", 3, 0), Exercise(1))
    assert settings == {"timers": "free"}
