"""The plain search of asyncio services: meetings, late messages, latency and lost errors."""

import asyncio
import logging
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

import demi
from demi.core.events import External, Kind
from demi.core.invariant import Severity
from demi.fuzzer.instrumentation import drawn
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.fuzzer.survey import prepare_run, shape_of
from demi.scheduler.execute import Choices, Subject
from demi.scheduler.strategies.meetings import LAST_INPUT_SECONDS


def severities(target, runs=100, **options):
    hunt = demi.fuzz(target, seed=1, runs=runs, strict=True, **options)
    return [found.best.violation.severity for found in hunt.violations]


def watching_log(target, text):
    @target.invariant
    def log_is_clean(view):
        return next((line for line in view.printed("app") if text in line), None)

    return target


async def echo():
    async def session(reader, writer):
        while line := await reader.readline():
            writer.write(line)

    await asyncio.start_server(session, "0.0.0.0", 700)


@pytest.mark.slow
def test_timers_with_one_deadline_expire_in_one_turn():
    async def app():
        woken = asyncio.get_running_loop().create_future()

        async def wait():
            with suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    await woken
            timer.cancel()

        task = asyncio.create_task(wait())
        await asyncio.sleep(0)
        timer = asyncio.get_running_loop().call_later(0.1, woken.set_result, None)
        await task

    target = watching_log(demi.services("together", {"app": app}), "Exception in callback")
    assert severities(target, runs=29) == [Severity.FAILURE]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("seconds", "options", "expected"),
    [
        (0.5, {}, [Severity.FAILURE]),
        (10, {}, [Severity.POSSIBLE]),
        (10, {"timers": "bounded(1)"}, []),
    ],
)
def test_a_response_arrives_just_after_its_timeout_has_cancelled_the_future(
    seconds, options, expected
):
    async def app():
        loop, waiting = asyncio.get_running_loop(), [asyncio.Future()]

        class Client(asyncio.Protocol):
            def data_received(self, data):
                waiting and waiting[0].set_result(data)

        transport, _ = await loop.create_connection(Client, "echo", 700)
        transport.write(b"hello\n")
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await waiting[0]
        await asyncio.sleep(0)
        waiting.clear()

    target = demi.services("late", {"echo": echo, "app": app}, **options)
    assert severities(watching_log(target, "InvalidStateError"), runs=29) == expected


@pytest.mark.parametrize(
    ("seconds", "expected"), [(0.005, Severity.FAILURE), (0.5, Severity.POSSIBLE)]
)
def test_a_timeout_expires_inside_the_step_that_has_set_it(seconds, expected):
    async def app(host):
        await asyncio.sleep(1)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.sleep(0)
                print("locked")
                await asyncio.sleep(0)
                return
        print("left open")

    target = watching_log(demi.services("inside", {"app": app}), "left open")
    assert severities(target, runs=29) == [expected]


@pytest.mark.slow
def test_an_input_follows_a_timer_in_one_turn_and_overtakes_a_woken_waiter():
    async def app(host):
        host.state = SimpleNamespace(holders=0, _waiters=[])

    target = demi.services("barging", {"app": app})

    @target.input("app")
    async def work(host):
        lock = host.state
        if lock.holders:
            lock._waiters.append(asyncio.Future())
            await lock._waiters[-1]
        lock.holders += 1
        print(f"{lock.holders} inside")
        await asyncio.sleep(0.1)
        lock.holders -= 1
        if lock._waiters:
            lock._waiters.pop(0).set_result(None)

    assert severities(watching_log(target, "2 inside"), runs=200) == [Severity.POSSIBLE]


@pytest.mark.slow
def test_the_input_that_is_kept_for_the_end_does_not_wait_for_all_heartbeats():
    async def app(host):
        host.state = SimpleNamespace(last=0.0)
        while True:
            await asyncio.sleep(1)

    target = demi.services("beating", {"app": app}, items=(3, 3), spacing=(0, 0))
    arrivals = []

    @target.input("app")
    async def note():
        arrivals.append(asyncio.get_running_loop().time())
        await asyncio.sleep(0)

    plan, last = make_plan(target.target, {}, (), "", 3, 0), []
    with Subject(target.target, {}) as subject:
        for seed in range(1, 30):
            if "meeting" in prepare_run(subject, plan, seed)[0].tactics:
                one_run(subject, plan, seed)
                last.append(arrivals[-1])
    assert LAST_INPUT_SECONDS - 1 in last


def test_a_notice_overtakes_an_earlier_reply_of_the_same_service(monkeypatch):
    async def tell(host, text):
        reader, writer = await asyncio.open_connection(host, 700)
        writer.write(text + b"\n")
        return (await reader.readline()).strip()

    async def store(host):
        host.state = state = SimpleNamespace(reads=0)

        async def session(reader, writer):
            if await reader.readline() == b"get\n":
                state.reads += 1
                writer.write(b"value\n")
            else:
                await tell("cache", b"outdated" if state.reads else b"nothing was read")

        await asyncio.start_server(session, "0.0.0.0", 700)

    async def cache(host):
        host.state = state = SimpleNamespace(heard=[])

        async def session(reader, writer):
            state.heard.append((await reader.readline()).strip())

        await asyncio.start_server(session, "0.0.0.0", 700)

    target = demi.services("aside", {"store": store, "cache": cache, "user": None}, items=(2, 2))

    @target.input("cache")
    async def read(host):
        host.state.heard.append(await tell("store", b"get"))

    @target.input("user")
    async def write():
        await tell("store", b"put")

    @target.invariant
    def in_order(view):
        return "overtaken" if [*view["cache"].heard[:1]] == [b"outdated"] else None

    def finds(tactic):
        monkeypatch.setenv("DEMI_TACTICS", tactic)
        plan = make_plan(target.target, {}, (), "", 3, 0)
        with Subject(target.target, {}) as subject:
            return sum(bool(one_run(subject, plan, seed).violation) for seed in range(1, 101))

    assert finds("overtake") > 3 * max(finds("delay"), 1)


@pytest.mark.slow
@pytest.mark.parametrize("tactic", ["overtake", "meeting", "blind"])
def test_no_request_overtakes_an_input_of_the_prefix(tactic, monkeypatch):
    async def app(host):
        host.state = SimpleNamespace(began=[])

    async def call(host, text):
        host.state.began.append(text)
        _, writer = await asyncio.open_connection("echo", 700)
        writer.write(f"{text}\n".encode())

    prefix = [demi.input("app", "greet"), demi.input("app", "register"), demi.Wait(steps=1)]
    target = demi.services("set-up", {"echo": echo, "app": app}, prefix=prefix)

    @target.input("app", weight=0)
    async def greet(host):
        await call(host, "greet")

    @target.input("app", weight=0)
    async def register(host):
        await call(host, "register")

    @target.input("app")
    async def order(host):
        await call(host, "order")

    @target.invariant
    def registered_first(view):
        began = view["app"].began
        return "too early" if "order" in began and "register" not in began else None

    monkeypatch.setenv("DEMI_TACTICS", tactic)
    plan = make_plan(target.target, {}, (), "", 3, 0)
    with Subject(target.target, {}) as subject:
        assert prepare_run(subject, plan, 1)[0].disturbance.tactic.name == tactic
        assert not any(one_run(subject, plan, seed).violation for seed in range(1, 301))


def test_most_runs_of_a_target_without_inputs_have_a_single_fault():
    target = demi.services("faulty", {"echo": echo, "app": None}, faults=["crash"], items=(1, 8))
    plan = make_plan(target.target, {}, (), "", 3, 0)
    with Subject(target.target, {}) as subject:
        recipes = [prepare_run(subject, plan, seed)[0] for seed in range(36)]
    crashes = {
        recipe.seed: sum(event.kind == Kind.CRASH for event in recipe.program.externals())
        for recipe in recipes
    }
    single = [crashes[one.seed] for one in recipes if "single_fault" in one.tactics]
    assert {*single} == {1} and len(single) > len(recipes) / 2
    assert [crashes[one.seed] for one in recipes if "second_fault" in one.tactics] == [2] * 12
    assert max(crashes.values()) > 1


@pytest.mark.slow
@pytest.mark.parametrize(("tactics", "is_found"), [("none", True), ("none,-second_fault", False)])
def test_a_second_fault_hits_the_handshake_of_a_new_connection(tactics, is_found, monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", tactics)

    async def app():
        is_again, requests = False, 0
        while requests < 30:
            is_greeted = False
            with suppress(OSError, EOFError):
                reader, writer = await asyncio.open_connection("echo", 700)
                try:
                    for _ in range(31 - requests):
                        writer.write(b"request\n")
                        await reader.readuntil()
                        is_greeted, requests = True, requests + 1
                finally:
                    if is_again and not is_greeted:
                        print("the handshake was lost")
                    is_again = is_greeted
            await asyncio.sleep(1)

    target = demi.services("again", {"echo": echo, "app": app}, faults={"crash": ["echo"]})
    assert bool(severities(watching_log(target, "handshake was lost"), runs=60)) == is_found


@pytest.mark.slow
def test_a_short_timeout_expires_while_a_service_starts():
    async def app():
        async with asyncio.timeout(0.001):
            await asyncio.sleep(0)
            await asyncio.sleep(0)

    assert severities(demi.services("start", {"app": app})) == [Severity.POSSIBLE]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, [Severity.POSSIBLE]),
        ({"latency": "true"}, [Severity.FAILURE]),
        ({"latency": "false"}, []),
    ],
)
@pytest.mark.parametrize("waits_for", ["connection", "name", "executor"])
def test_other_tasks_run_to_their_end_while_one_waits_for(waits_for, settings, expected):
    async def app():
        async def close():
            for _ in range(20):
                await asyncio.sleep(0)

        closing = asyncio.create_task(close())
        if waits_for == "connection":
            await asyncio.open_connection("echo", 700)
        elif waits_for == "name":
            await asyncio.get_running_loop().getaddrinfo("echo", 700)
        else:
            await asyncio.to_thread(int)
        assert not closing.done()

    target = demi.services("slow", {"echo": echo, "app": app})
    assert severities(target, runs=40, settings=settings) == expected


@pytest.mark.slow
def test_an_invariant_that_relies_on_an_instant_start_is_not_broken_by_latency():
    async def app(host):
        await asyncio.open_connection("echo", 700)
        host.state = SimpleNamespace(errors=0)

    target = demi.services("instant", {"echo": echo, "app": app})

    @target.invariant
    def has_no_errors(view):
        return "errors" if view["app"].errors else None

    assert severities(target, runs=70) == []


def failing(what, is_kept):
    async def fail():
        raise KeyError("lost")

    async def app(host):
        owner = SimpleNamespace()
        owner.cycle = owner
        if what == "Task":
            owner.task = asyncio.create_task(fail())
        else:
            owner.future = asyncio.get_running_loop().create_future()
            owner.future.set_exception(KeyError("lost"))
        if is_kept:
            host.state = SimpleNamespace(_owner=owner)

    return demi.services("lost", {"app": app})


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("what", ["Task", "Future"])
@pytest.mark.parametrize("is_kept", [False, True])
def test_an_error_that_nobody_can_await_is_logged(what, is_kept):
    target = watching_log(failing(what, is_kept), f"{what} exception was never retrieved: KeyError")
    assert severities(target, runs=2) == ([] if is_kept else [Severity.FAILURE])


@pytest.mark.slow
def test_without_invariants_a_lost_error_is_a_possible_crash():
    (found,) = demi.fuzz(failing("Task", False), runs=2, strict=True).violations
    assert found.best.violation.fingerprint.startswith("crash/KeyError@fail")
    assert found.best.violation.severity is Severity.POSSIBLE


def test_errors_reach_only_the_handlers_of_their_own_service():
    async def app(host):
        host.state = state = SimpleNamespace(errors=[])
        asyncio.get_running_loop().set_exception_handler(lambda _, report: state.errors.append(1))

    async def other():
        asyncio.get_running_loop().call_later(1, int, "x")

    target = demi.services("handlers", {"app": app, "other": other})

    @target.invariant
    def sees_no_error(view):
        return "error" if view["app"].errors else None

    assert severities(target, runs=2) == []


def test_a_logged_record_shows_its_exception():
    async def app():
        logging.getLogger("pool").error("failed", exc_info=KeyError("gone"))

    target = watching_log(demi.services("record", {"app": app}), "pool: failed: KeyError: 'gone'")
    assert severities(target, runs=1) == [Severity.FAILURE]


@pytest.mark.slow
def test_inputs_wait_for_the_state_that_they_use():
    async def app(host):
        await asyncio.sleep(1)
        host.state = SimpleNamespace(count=0)

    target = demi.services("waits", {"app": app}, items=(8, 8), spacing=(0, 0))

    @target.input("app")
    def count(host):
        host.state.count += 1

    @target.invariant
    def is_below_eight(view):
        return "eight" if view["app"] and view["app"].count == 8 else None

    assert all(demi.fuzz(target, seed=seed, runs=1, minimize=False) for seed in (1, 2, 3, 5, 6, 7))


class OneLinePerRead(asyncio.Protocol):
    def data_received(self, data):
        if data.count(b"\n") != 1 or not data.endswith(b"\n"):
            print("joined" if data.count(b"\n") > 1 else "split")


@pytest.mark.slow
@pytest.mark.parametrize(("size", "symptom"), [(1, "split"), (0, "joined")])
def test_the_uneven_reads_of_stored_traces_still_have_their_effect(size, symptom):
    async def app():
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_connection(OneLinePerRead, "echo", 700)
        transport.write(b"one\n")
        transport.write(b"two\n")

    read = External(Kind.INJECT, ("app",), "interrupt", {"read": size})
    target = demi.services("reads", {"echo": echo, "app": app}, prefix=[read])
    assert severities(watching_log(target, symptom), runs=8) == [Severity.POSSIBLE]


@pytest.mark.slow
def test_a_thread_can_be_overtaken_before_it_calls_the_loop():
    async def app():
        loop = asyncio.get_running_loop()
        result = loop.create_future()

        def work():
            if not result.done():
                loop.call_soon_threadsafe(result.set_result, None)

        threading.Thread(target=work).start()
        await asyncio.sleep(0)
        result.cancel()

    target = watching_log(demi.services("bridge", {"app": app}, threads=True), "InvalidStateError")
    assert severities(target, runs=31) == [Severity.POSSIBLE]


LOOP_IN_THREAD = """
import asyncio

async def work():
    {first}
    async with asyncio.timeout(0.05):
        await asyncio.sleep(0)
        await asyncio.sleep(0)

def main():
    asyncio.run(work())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "options", "expected"),
    [
        ("await asyncio.sleep(1)", {}, [Severity.POSSIBLE]),
        ("pass", {}, [Severity.POSSIBLE]),
        ("await asyncio.sleep(1)", {"timers": "ordered"}, []),
    ],
)
def test_a_timeout_expires_between_two_turns_of_a_threaded_program(
    tmp_path, first, options, expected
):
    (tmp_path / "looping.py").write_text(LOOP_IN_THREAD.format(first=first))
    target = demi.programs("looping", {"app": f"{tmp_path}/looping.py:main"}, **options)
    assert severities(target, runs=128, minimize=False) == expected


@pytest.mark.slow
def test_the_error_of_a_timeout_that_the_search_has_forced_is_only_a_note():
    async def app():
        reader, writer = await asyncio.open_connection("echo", 700)
        writer.write(b"hello\n")
        await asyncio.wait_for(reader.readline(), 5)

    target = demi.services("impatient", {"echo": echo, "app": app})
    assert severities(target, runs=29) == [Severity.NOTE]


@pytest.mark.slow
def test_a_survey_sees_cancellations_after_a_run_was_recorded():
    async def app():
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), 1)
        print("cancelled")

    builder = demi.services("cancels", {"app": app})
    assert demi.fuzz(watching_log(builder, "cancelled"), runs=1, minimize=False)
    with Subject(builder.target, {}) as subject:
        shape = shape_of(subject, make_plan(builder.target, {}, (), "", 3, 0))
    assert any(stats.cancels for stats in shape.kinds.values())


@pytest.mark.slow
def test_a_run_does_not_depend_on_the_runs_that_its_worker_has_made_before():
    target = demi.services("orders", {"echo": echo, "app": None}, faults=["cut"])

    @target.input("app")
    async def ask():
        reader, writer = await asyncio.open_connection("echo", 700)
        writer.write(b"hello\n")
        await asyncio.wait_for(reader.readline(), 2)

    def schedules(seeds):
        plan, found = make_plan(target.target, {}, (), "", 3, 0), {}
        with Subject(target.target, {}) as subject:
            for seed in seeds:
                with drawn(subject, plan, seed) as (own, its):
                    choices = Choices(own.world)
                    one_run(own, its, seed, choices)
                    found[seed] = choices.taken
        return found

    assert schedules(range(15, 45)) == schedules(reversed(range(15, 45)))
