"""Hunts: one answer whatever the number of workers, budgets, and nothing found is ever lost."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from systems import LOCK, LOCK_PROFILE, hunt, lock, subject_of

from demi.core.errors import DivergenceError, TargetError
from demi.core.invariant import Detail, StateInvariant, View
from demi.core.target import Profile
from demi.fuzzer import run as making
from demi.fuzzer.plan import FuzzPlan, matches
from demi.fuzzer.record import record_found, record_run
from demi.fuzzer.results import FoundRun, HuntProgress, HuntResult
from demi.fuzzer.run import drain_events, one_run, search
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.scheduler.workers import Workers

PLAN = FuzzPlan(LOCK_PROFILE, "random", seed=1000, steps=60)


def stalls(view: View) -> Detail | None:
    """A second, frequent violation: somebody waits."""
    server = view.state(0)
    waits = server is not None and len(server["queue"]) >= 2
    return Detail((), "two wait", "two") if waits else None


BOTH = replace(
    LOCK, invariants=lambda config: (*LOCK.invariants(config), StateInvariant("Stall", "", stalls))
)


def both() -> Subject:
    return Subject(BOTH, dict(LOCK.defaults))


def sequential(plan: FuzzPlan, runs: int) -> list[tuple[int, Any]]:
    """The reference: every run one after the other, as (number, outcome)."""
    return list(hunt(both(), plan, iter(range(runs))))


WANTED = replace(PLAN, wanted="OneHolder")
RUNS = 160


@pytest.fixture(scope="module")
def reference() -> list[tuple[int, Any]]:
    outcomes = sequential(WANTED, RUNS)
    assert 3 <= sum(matches(WANTED, o) for _, o in outcomes) <= RUNS // 4, "neither rare nor always"
    return outcomes


def expected(reference: list[tuple[int, Any]], keep: int) -> HuntResult:
    """The answer, computed from the definition."""
    numbers = [number for number, outcome in reference if matches(WANTED, outcome)][:keep]
    limit = numbers[-1] + 1 if len(numbers) == keep else RUNS
    others: dict[str, int] = {}
    for _, outcome in reference[:limit]:
        if outcome.violation is not None and not matches(WANTED, outcome):
            others[outcome.violation.fingerprint] = others.get(outcome.violation.fingerprint, 0) + 1
    found = tuple(
        FoundRun(n, WANTED.seed + n, reference[n][1].violation, reference[n][1].steps)
        for n in numbers
    )
    return HuntResult(limit, sum(o.steps for _, o in reference[:limit]), found, others)


@pytest.fixture(params=["whole blocks", "torn blocks"])
def blocks(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Blocks that come back unfinished after every run are the slowest machine there is."""
    monkeypatch.setattr(making, "BLOCK_RUNS", 20)
    if request.param == "torn blocks":
        monkeypatch.setattr(Workers, "task_seconds", 0.0)
    yield


@pytest.mark.slow_after(2)
@pytest.mark.parametrize("keep", [1, 2, 1000])
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.slow), 3])
def test_the_answer_does_not_depend_on_workers_or_timing(
    workers: int, keep: int, reference: list[tuple[int, Any]], blocks: None
) -> None:
    got = drain_events(search(both, WANTED, runs=RUNS, seconds=0, keep=keep, workers=workers))
    assert got == expected(reference, keep)
    assert got.found[0] == min(got.found, key=lambda one: one.number)


def test_runs_depend_on_their_number_only(reference: list[tuple[int, Any]]) -> None:
    subject = both()
    for number in (7, 0, 33, 7):
        assert one_run(subject, WANTED, number) == reference[number][1]


def test_wanted_is_a_prefix_and_short_runs_may_be_passed_over(
    reference: list[tuple[int, Any]],
) -> None:
    number, outcome = next((n, o) for n, o in reference if matches(WANTED, o))
    assert matches(replace(WANTED, wanted=""), outcome) and matches(
        replace(WANTED, wanted="One"), outcome
    )
    assert not matches(replace(WANTED, wanted="Stall"), outcome)
    assert matches(replace(WANTED, events_min=outcome.steps), outcome)
    assert not matches(replace(WANTED, events_min=outcome.steps + 1), outcome)
    assert number < RUNS


def test_nothing_found_says_how_far_it_looked() -> None:
    got = drain_events(search(lambda: lock(careful=True), PLAN, runs=30, seconds=0))
    assert (got.runs, got.found, got.others) == (30, (), {})
    assert not got.timed_out and not got.interrupted
    assert drain_events(search(lock, PLAN, runs=0, seconds=0)).runs == 0


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
def test_a_spent_time_budget_stops_and_says_so(workers: int) -> None:
    got = drain_events(
        search(lambda: lock(careful=True), PLAN, runs=10**9, seconds=workers * 0.5, workers=workers)
    )
    assert got.timed_out and not got.interrupted and got.found == ()
    assert got.runs > 0


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
def test_ctrl_c_keeps_what_was_found(workers: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 40)
    seen = []

    def progress(now: HuntProgress) -> None:
        seen.append((now.runs, now.steps))
        if now.runs >= 80:
            raise KeyboardInterrupt

    got = drain_events(
        search(both, WANTED, runs=RUNS, seconds=0, keep=1000, workers=workers), progress
    )
    assert got.interrupted and not got.timed_out
    assert seen[-1][0] >= 80
    numbers = [number for number, o in sequential(WANTED, 80) if matches(WANTED, o)]
    if workers == 1:
        assert [one.number for one in got.found] == numbers and got.runs == 80
    else:
        assert got.found, "blocks that came back count"


@pytest.mark.slow
def test_ctrl_c_inside_a_block_loses_nothing() -> None:
    """The run after the second wanted violation is interrupted, in the middle of a block."""
    subject = both()
    numbers = [number for number, o in sequential(WANTED, RUNS) if matches(WANTED, o)]
    stop_at = numbers[1] + 1
    runs_begun = [0]

    def look(view: View) -> Detail | None:
        if runs_begun[0] > stop_at:
            raise KeyboardInterrupt
        return None

    class Counting:
        name, doc = "Counting", ""

        def start(self) -> None:
            runs_begun[0] += 1

        def check(self, view: View, memory: None) -> tuple[None, Detail | None]:
            return None, look(view)

    subject.invariants = (Counting(), *subject.invariants)
    got = drain_events(search(lambda: subject, WANTED, runs=RUNS, seconds=0, keep=1000))
    assert got.interrupted
    assert [one.number for one in got.found] == numbers[:2]
    assert got.runs == stop_at


@pytest.mark.slow
def test_progress_counts_runs_and_steps(reference: list[tuple[int, Any]]) -> None:
    seen: list[tuple[int, int]] = []
    drain_events(
        search(both, WANTED, runs=RUNS, seconds=0, keep=1000),
        lambda now: seen.append((now.runs, now.steps)),
    )
    assert seen == sorted(seen) and seen[-1] == (RUNS, sum(o.steps for _, o in reference))


# ---- recording what was found


def test_a_found_run_is_recorded_and_replays() -> None:
    subject = lock()
    (found,) = drain_events(search(lock, PLAN, runs=RUNS, seconds=0)).found
    trace = record_run(subject, PLAN, found.number)
    assert trace.violation == found.violation and len(trace) == found.steps
    assert trace.header.seed == found.seed == PLAN.seed + found.number
    assert replay(subject, trace).divergence is None


@pytest.mark.slow
def test_a_run_that_does_not_repeat_is_refused() -> None:
    """It fails once and never again, so nobody may be shown a trace of it."""
    left = [1]

    class Once(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send(ctx.name, 1)

        def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
            if left:
                left.pop()
                raise ValueError("once")

    subject = subject_of(lambda: ActorWorld({"a": Once}))
    plan = FuzzPlan(Profile(), "random")
    with pytest.raises(
        DivergenceError, match=r"step 1, a>a:int#1: the exception differs"
    ) as caught:
        record_run(subject, plan, 0)
    assert "ValueError" in caught.value.what
    assert "iteration over a set" in caught.value.remedy


def test_a_run_that_does_not_repeat_says_which_step_and_what_led_to_it() -> None:
    """The third message is sent once and never again."""
    left = [1]

    class Once(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send(ctx.name, 1)

        def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
            if msg < 2 or left:
                ctx.send(ctx.name, msg + 1)
            if msg == 2 and left:
                left.pop()
            if msg == 3:
                raise ValueError

    with pytest.raises(DivergenceError) as caught:
        record_run(subject_of(lambda: ActorWorld({"a": Once})), FuzzPlan(Profile(), "random"), 0)
    assert "step 2, a>a:int#2: the list of sent messages differs" in caught.value.what
    assert "led by a>a:int#1" in caught.value.what


# ---- errors in workers


class Broken(Node):
    """Breaks its contract in one run of several."""

    def on_start(self, ctx: Context) -> None:
        ctx.send(ctx.name, ctx.random.randrange(40))

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if msg == 0:
            ctx.send("nobody", 1)
        if msg == 1:
            raise KeyError("found")


def broken() -> Subject:
    return subject_of(lambda: ActorWorld({"a": Broken}))


def what_happens(seed: int, workers: int, keep: int = 1) -> str:
    plan = FuzzPlan(Profile(), "random", seed=seed)
    result = drain_events(search(broken, plan, runs=100, seconds=0, keep=keep, workers=workers))
    refused = [f"{one.count} from {one.number}: {one.error.what}" for one in result.refused]
    return f"{[one.number for one in result.found]} of {result.runs}, {refused}"


@pytest.mark.slow
def test_errors_before_the_answer_are_counted_and_do_not_end_the_hunt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 5)
    alone = [what_happens(seed, 1) for seed in range(0, 600, 100)]
    assert {"nobody" in answer for answer in alone} == {True, False}, "both happen"
    for workers in (2, 3):
        assert [what_happens(seed, workers) for seed in range(0, 600, 100)] == alone


class Hopeless(Broken):
    """Breaks its contract in all runs but that of one seed in forty."""

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        ctx.send("nobody" if msg > 0 else ctx.name, 1)


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
def test_a_hunt_is_given_up_after_many_errors_in_a_row(workers: int) -> None:
    plan = FuzzPlan(
        Profile(), "random", seed=42, steps=1
    )  # whose run, and no other to 62, is without
    result = drain_events(
        search(
            lambda: subject_of(lambda: ActorWorld({"a": Hopeless})),
            plan,
            runs=10_000,
            seconds=0,
            workers=workers,
        )
    )
    assert result.gave_up
    assert result.runs == 21
    assert (result.lost, result.refused[0].number) == (20, 1)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("workers", [1, 2])
def test_an_error_loses_nothing_that_was_found_before_it(workers: int) -> None:
    plan = FuzzPlan(Profile(), "random", seed=0)
    result = drain_events(search(broken, plan, runs=1000, seconds=0, keep=1000, workers=workers))
    assert result.found
    assert result.error is None
    assert not result.gave_up
    assert result.runs == 1000
    (refused,) = result.refused
    assert "nobody" in refused.error.what
    assert refused.count == result.lost > 5
    assert [one.number for one in result.found] == sorted({one.number for one in result.found})
    assert result.found[-1].number > refused.number


@pytest.mark.parametrize("workers", [1, 2])
def test_a_world_that_cannot_be_built_is_told_as_itself(workers: int) -> None:
    def make() -> Subject:
        raise TargetError("no such world", remedy="build it")

    with pytest.raises(TargetError, match="no such world"):
        drain_events(search(make, PLAN, runs=10, seconds=0, workers=workers))


PARENT = os.getpid()


@pytest.mark.slow
def test_a_run_that_kills_its_process_each_time_is_found_with_its_seed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 7)

    class Deadly(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send(ctx.name, ctx.random.randrange(8))

        def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
            if msg == 3 and os.getpid() != PARENT:
                os.kill(os.getpid(), signal.SIGKILL)
            if msg in (3, 7):
                raise KeyError(msg)

    def make() -> Subject:
        return subject_of(lambda: ActorWorld({"a": Deadly}))

    plan = FuzzPlan(Profile(), "random", seed=5)
    subject = make()
    expected = [
        (
            number,
            5 + number,
            "ProcessDied" if found.detail.text.endswith(": 3") else found.detail.key,
        )
        for number in range(40)
        if (found := one_run(subject, plan, number).violation) is not None
    ]
    assert {key.partition(":")[0] for _, _, key in expected} == {
        "ProcessDied",
        "KeyError@on_message",
    }
    result = drain_events(search(make, plan, runs=40, seconds=0, keep=40, workers=2))
    assert [(one.number, one.seed, one.violation.detail.key) for one in result.found] == expected
    assert "SIGKILL" in " ".join(one.violation.detail.text for one in result.found)


@pytest.mark.slow
def test_a_run_that_ends_its_process_is_recorded_up_to_the_event_that_does_it() -> None:
    class Deadly(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send("b", 3)

        def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
            if msg == 0 and os.getpid() != PARENT:
                os._exit(7)
            ctx.send(sender, msg - 1)

    plan = FuzzPlan(Profile(), "random", steps=9)
    subject = subject_of(lambda: ActorWorld({"a": Deadly, "b": Deadly}))
    (found,) = drain_events(search(lambda: subject, plan, runs=5, seconds=0, workers=2)).found
    trace = record_found(subject, plan, found)
    assert found.number == 0
    assert trace.violation is not None
    assert trace.violation.fingerprint == "crash/ProcessDied"
    assert "exit code 7" in trace.violation.detail.text
    assert trace.entries[-1].msg == 0
    assert trace.violation.detail.nodes == (trace.entries[-1].name.node,)
    assert trace.violation.step == len(trace) - 1


def test_a_program_that_starts_slowly_has_its_whole_time_for_runs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock = [0.0]

    def make() -> Subject:
        clock[0] += 100
        return lock(careful=True)

    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    got = drain_events(search(make, PLAN, runs=3, seconds=10))
    assert (got.runs, got.timed_out) == (3, False)
