"""An obligation without progress is a verdict, also while something polls."""

from __future__ import annotations

import asyncio
import sys
from types import SimpleNamespace

import pytest
from needs import require

import demi
from demi.core.errors import TargetError
from demi.core.invariant import Severity


class Poller(demi.Node):
    """Ticks for ever, and is done after `done_after` ticks (never, if that is 0)."""

    def __init__(self, done_after):
        self.done_after, self.ticks, self.done = done_after, 0, False

    def on_start(self, ctx):
        ctx.log("hello")
        ctx.set_timer("tick", 1.0)

    def on_timer(self, ctx, name):
        self.ticks += 1
        self.done = self.done or self.ticks == self.done_after
        ctx.log(f"tick {self.ticks}")
        ctx.set_timer("tick", 1.0)


def pollers(done_after=0, limits=None, **options):
    target = demi.actors("poll", {"a": Poller}, settings={"done_after": done_after}, **options)

    @target.eventually(**limits or {})
    def finishes(view):
        return None if view["a"] and view["a"].done else "not done"

    return target


def test_a_stated_limit_is_a_violation_even_beyond_the_step_limit():
    (found,) = demi.fuzz(pollers(limits={"within": 20}, steps=5), runs=1, minimize=False).violations
    assert found.violation.fingerprint == "finishes/hang"
    assert found.violation.severity is Severity.FAILURE
    assert len(found.run) == 20


@pytest.mark.slow
def test_the_default_limit_is_only_possible_and_its_trace_replays():
    assert not demi.fuzz(pollers(), runs=2).violations
    (found,) = demi.fuzz(pollers(), runs=2, strict=True, minimize=False).violations
    assert found.violation.severity is Severity.POSSIBLE
    assert demi.replay(found.best).violation.fingerprint == "finishes/hang"


def test_the_default_limit_spares_a_wait_that_ends_within_the_run():
    assert not demi.fuzz(pollers(done_after=100), runs=2, strict=True).violations
    assert demi.fuzz(
        pollers(done_after=100), runs=1, strict=True, minimize=False, settings={"hang_limit": "50"}
    )
    assert not demi.fuzz(pollers(), runs=1, strict=True, settings={"hang_limit": "0"})


def test_a_new_description_is_progress():
    target = demi.actors("poll", {"a": Poller}, settings={"done_after": 40})

    @target.eventually(within=5)
    def finishes(view):
        return None if view["a"].done else f"{view['a'].ticks // 3} batches are done"

    assert not demi.fuzz(target, runs=2)


class Echo(demi.Node):
    def __init__(self):
        self.count = 0

    def on_start(self, ctx):
        ctx.send(ctx.peers[0], "ping")

    def on_message(self, ctx, sender, msg):
        self.count += 1
        ctx.send(sender, msg)


def test_a_loop_of_messages_exceeds_a_limit_in_events_but_none_in_seconds():
    def search(**limits):
        target = demi.actors("echo", {"a": Echo, "b": Echo}, steps=50)
        target.eventually(**limits, name="settles")(lambda view: "still talking")
        return demi.fuzz(target, runs=1, minimize=False)

    assert search(within=10).exit_code == 5
    assert search(events=200).violations[0].violation.fingerprint == "settles/hang"


class Waiter(Poller):
    """Is done when the message of its peer arrives, which free timers can overtake for ever."""

    def on_start(self, ctx):
        ctx.send(ctx.peers[0], "go")
        ctx.set_timer("tick", 1.0)

    def on_message(self, ctx, sender, msg):
        self.done = True


@pytest.mark.slow
def test_a_schedule_that_starves_a_message_is_no_hang():
    nodes, starving = {"a": Waiter, "b": Waiter}, {"!tick": 1000.0}
    target = demi.actors(
        "starve",
        nodes,
        settings={"done_after": 0},
        weights=starving,
        steps=150,
        escapes=["file", "socket"],  # The runs stay in this process, which notes their times.
    )
    seen = []

    @target.eventually(within=3, events=120)
    def finishes(view):
        if view["a"].done:
            return None
        seen.append(view.now)
        return "not done"

    assert not demi.fuzz(target, runs=14)
    assert max(seen) > 30


def test_the_limit_counts_from_the_end_of_the_last_fault():
    prefix = [demi.cut("a", "b"), demi.Wait(steps=60), demi.heal("a", "b")]
    nodes = {"a": Poller, "b": Poller}
    target = demi.actors("cut", nodes, settings={"done_after": 0}, prefix=prefix, timers="ordered")
    cut_until = []

    @target.eventually(within=20)
    def finishes(view):
        if [(fault.kind, fault.nodes) for fault in view.faults] == [("cut", ("a", "b"))]:
            cut_until.append(view.now)
        return "not done" if cut_until else None

    @target.invariant
    def ends_in_time(view):
        return "late" if cut_until and view.now > cut_until[-1] + 25 else None

    (found,) = demi.fuzz(target, runs=1, strategy="fifo", minimize=False).violations
    assert found.violation.fingerprint == "finishes/hang"
    assert found.violation.step > 60 + 2 * 19


@pytest.mark.parametrize(
    "seen", [(0, 0.0, ["hello"]), (3, 3.0, ["hello", "tick 1", "tick 2", "tick 3"])]
)
def test_the_view_knows_the_time_the_events_and_all_output(seen):
    target = demi.actors("poll", {"a": Poller}, settings={"done_after": 0}, steps=3)
    target.invariant(name="looks")(
        lambda view: "seen" if (view.events, view.now, view.printed("a")) == seen else None
    )
    assert demi.fuzz(target, runs=1, minimize=False)


@pytest.mark.parametrize("limits", [{"within": "30s"}, {"within": -1}, {"events": 1.5}])
def test_a_bad_limit_is_refused(limits):
    with pytest.raises(TargetError, match=next(iter(limits))):
        pollers(limits=limits)


async def beating(host):
    host.state = SimpleNamespace()
    while True:
        await asyncio.sleep(1)


SLEEPER = """
import time
def main():
    while True:
        print("beat", flush=True)
        time.sleep(1)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "runtime", ["services", "programs", pytest.param("processes", marks=pytest.mark.slow)]
)
def test_every_runtime_reports_a_hang_beside_a_heartbeat(runtime, tmp_path):
    if runtime == "processes":
        require("ptrace")
    (tmp_path / "sleeper.py").write_text(SLEEPER)
    node = {
        "services": beating,
        "programs": f"{tmp_path}/sleeper.py:main",
        "processes": [sys.executable, "-S", "-c", SLEEPER + "main()"],
    }[runtime]
    target = getattr(demi, runtime)("beat", {"a": node}, steps=10)
    target.eventually(name="finishes")(lambda view: "not done")
    (found,) = demi.fuzz(target, runs=1, strict=True).violations
    assert found.violation.fingerprint == "finishes/hang"
    if runtime != "processes":  # The row of timers is folded into one event.
        assert len(found.best) == 1


def test_an_exploration_applies_a_stated_limit_but_not_the_default_one():
    bounds = {"steps": 40}
    (found,) = demi.explore(pollers(limits={"within": 3}), bounds=bounds, minimize=False).violations
    assert found.violation.fingerprint == "finishes/hang"
    assert not demi.explore(pollers(), bounds=bounds).violations
