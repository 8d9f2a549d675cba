"""An input may have the name of a fault, and nothing takes it for one."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

import demi
from demi.core.errors import TargetError, UsageError
from demi.export.native.faults import require_native_faults
from demi.export.page_data import one_run
from demi.export.steps import steps
from demi.faults import kinds
from demi.faults.kinds import BY_LABEL, BY_NAME
from demi.faults.recognize import kind_of_entry
from demi.render.client_story import describe_fault
from demi.render.explanation import Explanation
from demi.render.timeline import story_of
from demi.scheduler.execute import Subject
from demi.trace.codec import encode, loads
from demi.trace.model import IS_INPUT, Entry

RESERVED = "start", "crash", "restart", "cut", "heal", "drop", "duplicate"
"""Every release has refused these."""
NAMES = sorted(
    {*BY_LABEL, *(name for name, kind in BY_NAME.items() if kind.effect), "hold"} - {*RESERVED}
)


def named(name, function):
    function.__name__ = name
    return function


def without_marks(trace):
    """Return a trace as releases up to 0.5.0 wrote it."""
    entries = (
        msgspec.structs.replace(one, extra={k: v for k, v in one.extra.items() if k != IS_INPUT})
        for one in trace
    )
    return replace(trace, entries=tuple(entries))


def assert_shows_no_fault(trace):
    assert not any(map(kind_of_entry, trace))
    assert not any(describe_fault(trace.entries, step) for step in range(1, len(trace) + 1))
    state = story_of(trace).state_after(len(trace))
    assert not (state.paused or state.down)


class Player(demi.Node):
    """Once its user has halted it, it polls for ever and never confirms."""

    def on_start(self, ctx):
        self.unconfirmed = False

    def on_message(self, ctx, sender, msg):
        if msg == "halt":
            self.unconfirmed = True
            ctx.set_timer("poll", 1.0)

    def on_timer(self, ctx, name):
        self.polled_at = ctx.now
        ctx.set_timer("poll", 1.0)


def player(name, **options):
    target = demi.actors("player", {"player": Player}, timers="ordered", **options)
    target.input(named("play", lambda: "track"))
    target.input(named(name, lambda: "halt"))

    @target.eventually(within=5)
    def is_confirmed(view):
        return "the halt is not confirmed" if view["player"].unconfirmed else None

    return target


@pytest.mark.parametrize("name", NAMES)
def test_an_input_of_an_actor_hides_no_hang(name):
    hunt = demi.fuzz(player(name), runs=10, seed=1)
    (found,) = hunt.violations
    assert (found.violation.invariant, hunt.exit_code) == ("is_confirmed", 1)
    assert hunt.activity.faults() == 0 and not hunt.activity.injected
    stored = loads(encode(found.best.trace))
    assert [entry.name.label for entry in stored if entry.is_external] == [name]
    assert_shows_no_fault(stored)
    assert not any(
        "fault" in row["words"].split()
        for row in one_run(Explanation(stored), steps(stored))["steps"]
    )
    with pytest.raises(UsageError, match="cannot be made on the real kernel"):
        require_native_faults(stored)


@pytest.mark.parametrize("name", ["pause", "power_loss", "disk_full", "damage_file", "refuse"])
def test_an_older_trace_of_such_an_input_replays_and_shows_no_fault(name):
    target = player(name, prefix=[demi.input("player", name)], items=(0, 0))
    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    old = without_marks(found.run.trace)
    assert_shows_no_fault(old)
    assert demi.replay(replace(found.run, trace=old)).divergence == ""


def test_an_input_counts_as_one_in_a_target_that_is_written_by_hand():
    choice = demi.Choice("halt", 1.0, lambda draw, names, at: [demi.input("player", "pause")])
    target = player("pause").target
    profile = replace(target.profile({}), choices=(choice,))
    hunt = demi.fuzz(replace(target, profile=lambda config: profile), runs=10, minimize=False)
    assert hunt.exit_code == 1 and hunt.activity.faults() == 0


async def idle():
    pass


def make_target(runtime, folder):
    if runtime == "asyncio":
        return demi.services("tool", {"operator": idle})
    if runtime == "processes":
        return demi.processes("tool", {"operator": None})
    (folder / "idle.py").write_text("def main():\n    pass\n")
    return demi.programs("tool", {"operator": f"{folder / 'idle.py'}:main"})


@pytest.mark.slow
@pytest.mark.parametrize(
    "runtime", ["asyncio", "threads", pytest.param("processes", marks=pytest.mark.needs("ptrace"))]
)
def test_the_input_runs_and_not_the_fault(runtime, tmp_path):
    target, called = make_target(runtime, tmp_path), []

    def declare(name):
        def run():
            called.append(name)
            return "true"

        async def run_async():
            called.append(name)

        target.input("operator")(named(name, run_async if runtime == "asyncio" else run))

    for name in NAMES:
        declare(name)
    with Subject(target.target, {}) as subject:
        world = subject.world
        world.reset(0)
        for name in NAMES:
            (event,) = world.offer([demi.input("operator", name)])
            assert world.step(event).enabled and world.observe().state(0) is not None
    assert called == NAMES


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_an_input_and_a_fault_of_one_name_happen_in_one_run():
    prefix = [demi.input("n1", "damage_file"), demi.Wait(), demi.damage_file("n1", "remove")]
    target = demi.processes("tool", {"n1": None}, prefix=prefix, items=(0, 0))
    target.input("n1")(named("damage_file", lambda: "sh -c 'echo x > data'"))
    target.invariant(named("is_up", lambda view: None if view.state(0) else "n1 is down"))
    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    stored = loads(encode(found.run.trace))
    externals = [entry for entry in stored if entry.is_external]
    assert [kind_of_entry(entry) for entry in externals] == [None, kinds.DAMAGE_FILE]
    assert "data" in externals[1].log[-1]
    assert demi.replay(replace(found.run, trace=stored)).divergence == ""


def test_an_older_trace_of_a_fault_still_shows_it():
    pause = Entry("ext:pause(n1)#1")
    loss = Entry("ext:power_loss(n1)#1", delta={"up": False}, out=("n1>n2:reset#1",))
    assert [*map(kind_of_entry, (pause, loss))] == [kinds.PAUSE, kinds.POWER_LOSS]


@pytest.mark.parametrize("name", RESERVED)
def test_the_words_of_event_ids_are_refused(name):
    with pytest.raises(TargetError, match=f"an input may not be called '{name}'"):
        player(name)
