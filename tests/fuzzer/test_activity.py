"""What a hunt says of its runs: inputs, messages, timers and invariants that never came to anything."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

import pytest
from systems import subject_of

import demi
from demi.console.activity import _describe_inputs, _notable_log_lines, first_run_lines
from demi.core.events import External, Kind
from demi.core.exercise import SPARSE_BITS, Exercise
from demi.core.invariant import StateInvariant
from demi.core.log_lines import LINES_MAX, LogLineCounter
from demi.core.target import Choice, Profile
from demi.fuzzer import run as making
from demi.fuzzer.diagnostics import in_sample
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import Block, BlockTally, HuntResult
from demi.fuzzer.run import drain_events, fill_block, search
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.scheduler.execute import Subject

RUNS = 100


class Worker(Node):
    """Cancels its lease as soon as it has work, which it always refuses."""

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("lease", 9.0)
        ctx.cancel_timer("lease")
        ctx.set_timer("tick", 1.0)

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        ctx.log(f"job {ctx.random.randrange(1000)}: function not found")

    def on_timer(self, ctx: Context, name: str) -> None:
        """Once."""


def make() -> Subject:
    asks = StateInvariant("Done", "", lambda view: None, premise=lambda view: False)
    ticks = StateInvariant("Known", "", lambda view: None, premise=lambda view: True)
    subject = subject_of(lambda: ActorWorld({"a": Worker, "b": Worker}))
    subject.invariants = (asks, ticks)
    return subject


def job(draw: Any, names: Any, i: int) -> list[External]:
    return [External(Kind.INJECT, ("a",), "job")]


def restart(draw: Any, names: Any, i: int) -> list[External]:
    return [External(Kind.RESTART, ("b",))]  # of a node that never crashed


PROFILE = Profile(choices=(Choice("job", 1.0, job), Choice("restart", 1.0, restart)), items=(4, 4))


def test_the_first_run_tells_how_far_it_came_when_the_time_is_up() -> None:
    block, tally = Block(0, 1, 0), BlockTally(1, 1)
    with make() as subject:
        fill_block(subject, FuzzPlan(PROFILE, "random"), block, 1, None, 60.0, longest=-1.0)
    tally.add(block)
    result = tally.result(interrupted=False, timed_out=True)
    assert block.unfinished is not None
    assert (result.runs, result.activity) == (0, block.unfinished)


def hunt(workers: int) -> HuntResult:
    plan = FuzzPlan(PROFILE, "random", seed=3, steps=20)
    return drain_events(search(make, plan, runs=RUNS, seconds=0, workers=workers))


def test_what_never_happened_is_named() -> None:
    result = hunt(1)
    seen = result.activity
    assert seen.runs == sum(map(in_sample, range(RUNS))) == 37
    assert seen.never == ("fault restart", "timer lease")
    assert seen.never_applied == ("Done",)
    assert seen.happened["timer", "tick"] == seen.possible["timer", "tick"] == 2 * seen.runs
    assert seen.inputs == seen.happened["input", "job"] == seen.possible["input", "job"]
    ((line, times),) = seen.logged.items()
    assert line.endswith("function not found")
    assert times == seen.inputs
    assert result.ends == {"quiescence": RUNS}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("workers", [2, 3])
def test_it_is_the_same_for_any_number_of_workers(
    workers: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    alone = hunt(1)
    monkeypatch.setattr(making, "BLOCK_RUNS", 7)
    several = hunt(workers)
    assert (several.activity, several.ends) == (alone.activity, alone.ends)


def test_the_sample_begins_with_all_runs_and_thins_out() -> None:
    assert all(map(in_sample, range(16)))
    for runs in (1, 5, 6, 97, 1000):
        counted = [number for number in range(runs) if in_sample(number, SPARSE_BITS)]
        late = Exercise(states={1: counted[-1], 2: 0})  # the last one alone has a new kind
        assert late.recent_new_states(runs) == (len(counted), 1 + (1 < len(counted) <= 5))
    for low in (16, 64, 512, 65536):
        assert sum(map(in_sample, range(low, 2 * low))) == 8


def test_a_task_that_ends_in_an_error_unseen_is_told() -> None:
    async def server(host: Any) -> None:
        async def broken() -> None:
            await asyncio.sleep(1)
            raise ValueError("no such user")

        async def awaited() -> None:
            raise KeyError("seen")

        host.state = [asyncio.create_task(broken())]
        with contextlib.suppress(KeyError):
            await awaited()
        await asyncio.Event().wait()

    target = demi.services("unseen", {"server": server}).target
    plan = FuzzPlan(target.profile({}), "random", steps=20)
    found = drain_events(search(lambda: Subject(target, {}), plan, runs=3, seconds=0))
    line = "a task ended with ValueError: no such user; nothing awaits it"
    assert found.activity.logged == {line: 3}


def test_a_message_is_not_named_for_a_value_that_it_carries() -> None:
    labels = ["PUB s.700001", "PUB s.700006", "DEL s.700006", "200 GET /", "503 GET /"]
    seen = Exercise(
        possible={("message", label): 1 for label in labels},
        happened={("message", "PUB s.700001"): 1, ("message", "200 GET /"): 1},
    )
    assert seen.never == ("message 503 GET /", "message DEL s.700006")


def test_copies_of_a_thread_are_not_named_beside_the_first() -> None:
    timers = ["work", "work.2", "work.3:resume", "lone.2"]
    seen = Exercise(possible={("timer", name): 1 for name in timers}, happened={})
    assert seen.never == ("timer lone.2", "timer work", "timer work.3:resume")
    seen.happened["timer", "work"] = 1
    assert seen.never == ("timer lone.2", "timer work.3:resume")


def test_lines_that_differ_in_numbers_count_as_one() -> None:
    counts: dict[str, int] = {}
    said = LogLineCounter(counts)
    for number in range(5):
        said.add(f"job {number}", 2)
        said.add("other")
    for number in range(2 * LINES_MAX):
        said.add("x" * number)
    said.add("job 17")
    assert counts["job #"] == 11 and counts["other"] == 5 and len(counts) == LINES_MAX
    whole = Exercise(logged=dict(counts))
    whole.add(Exercise(logged={"job 99": 4, "one line more": 1}))
    assert whole.logged["job #"] == 15 and len(whole.logged) == LINES_MAX


def test_a_program_that_logs_costs_what_it_says(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each line is looked at when it comes, and not again with each later one."""
    from demi.core import log_lines

    class Counting:
        lines = 0

        def sub(self, by: str, line: str) -> str:
            Counting.lines += 1
            return line

    monkeypatch.setattr(log_lines, "_NUMBER", Counting())
    said = LogLineCounter({})
    for number in range(500):
        said.add(f"line {number}")
    assert Counting.lines == 500


def test_lines_that_differ_in_numbers_are_not_told_as_the_first_of_them() -> None:
    counts: dict[str, int] = {}
    said = LogLineCounter(counts)
    for line in ("POST /pay/1 HTTP/1.1 200", "POST /pay/1 HTTP/1.1 409", "up 7", "up 7"):
        said.add(line)
    assert counts == {"POST /pay/1 HTTP/1.1 #": 2, "up 7": 2}
    LogLineCounter(counts).add("POST /pay/2 HTTP/1.1 200", 3)
    assert counts == {"POST /pay/# HTTP/1.1 #": 5, "up 7": 2}


def test_a_crash_is_reported_although_a_property_could_not_read_the_crashed_node() -> None:
    async def app(host: Any) -> None:
        host.state = {"done": 0}
        await asyncio.sleep(1)
        raise KeyError("job")

    target = demi.services("crashing", {"app": app})

    @target.eventually
    def is_done(view: demi.View) -> str | None:
        return None if view["app"].done else "not done"

    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    assert found.best.violation.fingerprint.startswith("crash/KeyError")


def test_operations_that_went_well_are_not_among_the_notable_lines() -> None:
    lines = "n# read() begins", "n# add(#) ok", "n1 read() ok: [#]", "n# add(#) unknown: no answer"
    (notable,) = _notable_log_lines(Exercise(runs=1, logged=dict.fromkeys(lines, 2)))
    assert notable.endswith(lines[-1])


def test_a_repair_is_not_counted_as_a_fault() -> None:
    def outage(draw: Any, names: Any, i: int) -> list[External]:
        return [External(Kind.CRASH, ("b",)), External(Kind.RESTART, ("b",))]

    plan = FuzzPlan(Profile(choices=(Choice("outage", 1.0, outage),), items=(1, 1)), "random")
    result = drain_events(search(make, plan, runs=1, seconds=0, workers=1))
    assert result.activity.injected == {"crash": 1, "restart": 1}
    assert first_run_lines(result.activity)[0].text.startswith("1 fault;")
    assert _describe_inputs(result) == "1.0 faults per run"
