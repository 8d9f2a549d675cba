"""A step that is known does what running it would have done."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, cast

import pytest

from demi.core.events import External, Kind, number
from demi.core.target import configure
from demi.core.world import Step
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.step_cache import KnownSteps, known_steps
from demi.interpose.actors.world import ActorWorld
from demi.targets.raft import TARGET as RAFT


class Gambler(Node):
    """Draws, keeps something on disk, arms and disarms timers, logs, and sometimes fails."""

    def on_start(self, ctx: Context) -> None:
        self.seen: tuple[int, ...] = ()
        ctx.set_timer("again", 1.0)
        ctx.send(ctx.peers[0], ("roll", 1))

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        drawn = ctx.random.randrange(4) if msg[0] == "roll" else 0
        self.seen = (*self.seen[-2:], drawn)
        ctx.durable["sum"] = (ctx.durable.get("sum", 0) + drawn) % 3
        if drawn == 3:
            ctx.set_timer("again", 0.5)
            ctx.set_timer("never", 2.0)
            ctx.cancel_timer("never")
            ctx.log(f"drew {drawn}")
        elif len(self.seen) > 2:
            ctx.cancel_timer("again")
        if self.seen == (0, 0, 0):
            raise ValueError("unlucky")
        ctx.send(sender if sender in ctx.peers else ctx.peers[-1], ("roll", drawn))

    def on_timer(self, ctx: Context, name: str) -> None:
        ctx.send(ctx.peers[0], ["list", len(self.seen)])


def gamblers(observe: Callable[[Any], Any] | None = None, **rest: Any) -> ActorWorld:
    return ActorWorld(dict.fromkeys("abc", Gambler), observe=observe, **rest)


def raft() -> ActorWorld:
    return cast(ActorWorld, RAFT.make(configure(RAFT, "raft-45", {"nodes": 3})))


WORLDS: dict[str, Callable[[], ActorWorld]] = {
    "raft": raft,
    "observed as a tuple": lambda: gamblers(lambda node: node.seen),
    "observed as fields": gamblers,
    "lossy": lambda: gamblers(lambda node: node.seen, lossy=True),
    "bag, one clock": lambda: gamblers(network="bag", timers="ordered"),
}


def did(world: ActorWorld, step: Step) -> tuple[object, ...]:
    """All that can be seen of a step and of where it led."""
    view = world.observe()
    return (
        step.sent,
        step.armed,
        step.cancelled,
        step.lost,
        step.received,
        step.failure,
        tuple(step.log),
        list(view.touched),
        [view.state(n) for n in range(len(world.names))],
        list(world.enabled()),
        world.digest(),
    )


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("name", WORLDS)
def test_a_walk_with_returns_is_the_same(name: str) -> None:
    plain, quick = WORLDS[name](), WORLDS[name]()
    label = "bootstrap" if name == "raft" else "roll"
    inputs = number([External(Kind.INJECT, (one,), label) for one in plain.names])
    faults = number([External(Kind.CRASH, ("a" if name != "raft" else "n1",))])
    draw = random.Random(3)
    with known_steps(quick) as steps:
        assert isinstance(steps, KnownSteps)
        for world in (plain, quick):
            world.reset(1)
            world.offer((*inputs, *faults))
        saved = [(plain.checkpoint(), quick.checkpoint())]
        for _ in range(1_500):
            events = plain.enabled()
            if not events or draw.random() < 0.3:
                one, other = draw.choice(saved[-12:])
                plain.restore(one)
                steps.restore(other)
                continue
            event = draw.choice(events)
            assert did(plain, plain.take(event)) == did(quick, steps.take(event))
            saved.append((plain.checkpoint(), quick.checkpoint()))
    assert [plain.node_text(n) for n in range(3)] == [quick.node_text(n) for n in range(3)]
    assert len(steps._effects) < 1_000  # the others were known


def test_a_node_that_reads_its_clock_runs_each_step() -> None:
    class Late(Node):
        def on_start(self, ctx: Context) -> None:
            self.at = 0.0
            ctx.set_timer("tick", 1.0)

        def on_timer(self, ctx: Context, name: str) -> None:
            self.at = ctx.now
            ctx.set_timer("tick", 1.0)

    world = ActorWorld({"a": Late})
    with known_steps(world) as steps:
        start = world.checkpoint()
        seen = []
        for _ in range(2):
            steps.take(world.enabled()[0])
            steps.take(world.enabled()[0])
            seen.append(world.observe().state(0)["at"])
            steps.restore(start)
    assert seen == [2.0, 2.0]
