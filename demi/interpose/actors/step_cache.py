"""Steps of a world of actors that need not be run again, for searches that meet the same ones over and over.

A handler sees its node and one message, so what it did the last time is what it will do
from an equal state with an equal message; a search over the orders of events meets few different pairs.  What
is known of a step is put in place of running it: the node's next state, what it sent, its timers.  The node
object itself is only made when a handler has to run.

Not here: which states a search visits (`demi/minimizer/passes/forward_search.py`).  Results that people see
are run from the beginning, with every handler.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple, Protocol

from demi.core.events import Event, External, Kind
from demi.core.world import Step, World
from demi.interpose.actors.node import Node
from demi.interpose.actors.state import NodeSaved
from demi.interpose.actors.world import ActorWorld, TimerCall
from demi.interpose.network.model import DELIVERY_SECONDS
from demi.interpose.node_view import UNREAD

DELIVER, TIMER, INJECT = int(Kind.DELIVER), int(Kind.TIMER), int(Kind.INJECT)
KNOWN_MAX = 50_000  # steps remembered: some hundred MB of large nodes
ASLEEP = Node()  # stands for a node whose object was not made


class Steps(Protocol):
    """What a search does to a world."""

    def take(self, event: Event) -> Step:
        """See `World`."""

    def restore(self, saved: Any) -> None:
        """See `World`."""


@contextmanager
def known_steps(world: World) -> Iterator[Steps]:
    """The world itself, or a quicker way to move it; until the end nobody else may take its steps.

    A world that was reset meanwhile may be used like any other.
    """
    if not isinstance(world, ActorWorld):
        yield world
        return
    steps = KnownSteps(world)
    try:
        yield steps
    finally:
        steps.wake(*range(len(world.names)))


class Effect(NamedTuple):
    """What a step did.  kept, mark, seen: of its node afterwards, as the world holds them.

    sent: (from, to, message).  timers: as the handler asked for them.  external: the input taken.
    """

    kept: NodeSaved
    mark: bytes
    seen: Any
    sent: tuple[tuple[int, int, Any], ...]
    timers: tuple[TimerCall, ...]
    log: tuple[str, ...]
    external: External | None


class KnownSteps:
    """See the module."""

    __slots__ = ("_effects", "_world")

    def __init__(self, world: ActorWorld) -> None:
        self._world = world
        self._effects: dict[tuple[object, ...], Effect] = {}

    def take(self, event: Event) -> Step:
        """See `World.take`."""
        key = self._key(event)
        known = None if key is None else self._effects.get(key)
        if known is not None:
            return self._repeat(event, known)
        if event[1] >= 0:
            self.wake(event[1])
        if key is None:
            return self._world.take(event)
        timers = self._world.timer_calls = []
        try:
            step = self._world.take(event)
        finally:
            self._world.timer_calls = None
        self._learn(key, step, tuple(timers))
        return step

    def restore(self, saved: Any) -> None:
        """See `World.restore`; the nodes are made when they are needed."""
        world = self._world
        mine, view, immutable = world._saved, world._view, world.freezer.immutable
        seed, nodes, *_, seen = saved
        for node, kept in enumerate(nodes if seed == world.seed else ()):
            if kept is mine[node] or kept[0] is None:
                continue
            known = world._known_marks.get(id(kept))
            if known is not None and seen[node] is not UNREAD and immutable(seen[node]):
                world._nodes[node] = ASLEEP
                mine[node], world._marks[node] = kept, known[1]
                view._cache[node] = seen[node]
        world.restore(saved)

    def wake(self, *nodes: int) -> None:
        """Make the objects of these nodes."""
        world = self._world
        for node in nodes:
            if world._nodes[node] is ASLEEP:
                kept = world._saved[node]
                assert kept is not None  # it sleeps in the state that a checkpoint holds
                world._load_node(node, kept)

    def _key(self, event: Event) -> tuple[object, ...] | None:
        """What decides a step; None for one that is always run."""
        world, (kind, node, peer, _) = self._world, event
        if world.reads_clock or world.cut or world._late or world._outside.watching:
            return None
        if (kind > TIMER and kind != INJECT) or world._nodes[node] is None:
            return None
        what: object = None
        if kind == DELIVER:
            what = world._mark_packet(world.network.peek(event))
        elif kind == INJECT:
            what, peer = id(world.external(event)), -1
        return node, world._marks[node] or world._mark_node(node), kind, peer, what

    def _learn(self, key: tuple[object, ...], step: Step, timers: tuple[TimerCall, ...]) -> None:
        """Remember what a step did, if it would do so again."""
        world, node = self._world, step.event[1]
        if step.failure is not None or world.reads_clock:
            return
        if len(self._effects) >= KNOWN_MAX:
            self._effects.clear()
        kept = world._saved[node] = world._save_node(node)
        seen = world._view.state(node)
        self._effects[key] = Effect(
            kept,
            world._mark_node(node),
            seen if world.freezer.immutable(seen) else UNREAD,
            tuple([(src, dst, world.network.peek((kind, dst, src, k))) for kind, dst, src, k in step.sent]),
            timers,
            tuple(step.log),
            world.external(step.event) if step.event[0] == INJECT else None,
        )  # fmt: skip

    def _repeat(self, event: Event, known: Effect) -> Step:
        """Put what the step does in place of running it."""
        world, (kind, node, _, _) = self._world, event
        world.current = step = Step(event)
        if kind == DELIVER:
            lost: list[Event] = []
            world.delivered = world.network.take(event, lost)
            world._clocks[node] += DELIVERY_SECONDS
            if lost:
                step.lost = lost
        elif kind == TIMER:
            world._unarm(event)
        else:
            world._outside.withdraw(event)
        if known.sent:
            push = world.push
            step.sent = [push(src, dst, packet) for src, dst, packet in known.sent]
        for name, after in known.timers:
            if after is None:
                world.disarm(node, name)
            else:
                world.arm(node, name, after)
        if known.log:
            step.log = known.log
        world._nodes[node] = ASLEEP
        world._saved[node], world._marks[node] = known.kept, known.mark
        if known.seen is UNREAD:
            self.wake(node)
        world._view.shows(node, known.seen, kind == INJECT)
        return step
