"""Skip actor steps whose result is known, for searches that meet the same steps again and again.

A handler sees only its node and one message, so an equal state and an equal message give the same
result. The cache applies that result (the next state, the messages and the timers) without calling
the handler, and creates the node object only when a handler has to run. Runs that users see are
always executed in full.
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

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
INJECT = int(Kind.INJECT)
MAX_CACHED_STEPS = 50_000  # a few hundred MB for large nodes
_NOT_CREATED = Node()  # a placeholder for a node whose object has not been created


class Steps(Protocol):
    """The two operations by which a search moves a world."""

    def take(self, event: Event) -> Step:
        """Execute an enabled event, and return its effects."""

    def restore(self, saved: Any) -> None:
        """Return the world to a checkpoint."""


@contextmanager
def known_steps(world: World) -> Iterator[Steps]:
    """Yield an object that steps an actor world and caches the results of its steps. For any other world,
    yield the world itself.

    Nothing else may step the world inside this context, unless it has reset the world first.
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
    """The cached result of one actor step, from which the step can be repeated without running it.

    Attributes:
        kept: The saved state of the node after the step.
        mark: The digest of that state.
        seen: What invariants observe of it.
        sent: The (sender, receiver, message) of each message.
        timers: The handler's timer calls, in order.
        external: The input that was consumed, which keeps the id in the cache key valid.
    """

    kept: NodeSaved
    mark: bytes
    seen: object
    sent: tuple[tuple[int, int, object], ...]
    timers: tuple[TimerCall, ...]
    log: tuple[str, ...]
    external: External | None


class KnownSteps:
    """Steps a world of actors, reusing the results of earlier steps."""

    __slots__ = ("_effects", "_world")

    def __init__(self, world: ActorWorld) -> None:
        self._world = world
        self._effects: dict[tuple[object, ...], Effect] = {}

    def take(self, event: Event) -> Step:
        """Take an enabled event, reusing its cached result if the same step has run before."""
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
        """Restore a checkpoint, without creating node objects until they are needed."""
        world = self._world
        current_states = world._saved
        view = world._view
        immutable = world.freezer.immutable
        seed, nodes, *_, seen = saved
        for node, kept in enumerate(nodes if seed == world.seed else ()):
            if kept is current_states[node] or kept[0] is None:
                continue
            known = world._known_marks.get(id(kept))
            if known is not None and seen[node] is not UNREAD and immutable(seen[node]):
                world._nodes[node] = _NOT_CREATED
                current_states[node], world._marks[node] = kept, known[1]
                view._cache[node] = seen[node]
        world.restore(saved)

    def wake(self, *nodes: int) -> None:
        """Create the objects of these nodes, if they exist only as saved states."""
        world = self._world
        for node in nodes:
            if world._nodes[node] is _NOT_CREATED:
                kept = world._saved[node]
                assert kept is not None  # a placeholder always has a saved state
                world._load_node(node, kept)

    def _key(self, event: Event) -> tuple[object, ...] | None:
        """Return everything that determines a step, or None if the step must always be executed."""
        world = self._world
        kind, node, peer, _ = event
        if world.reads_clock or world.cut or world._late or world._outside.watching:
            return None
        if (kind > TIMER and kind != INJECT) or world._nodes[node] is None:
            return None
        content: object = None
        if kind == DELIVER:
            content = world._mark_packet(world.network.peek(event))
        elif kind == INJECT:
            content = id(world.external(event))
            peer = -1
        return node, world._marks[node] or world._mark_node(node), kind, peer, content

    def _learn(self, key: tuple[object, ...], step: Step, timers: tuple[TimerCall, ...]) -> None:
        """Cache the result of a step, if it is repeatable."""
        world = self._world
        node = step.event[1]
        if step.failure is not None or world.reads_clock:
            return
        if len(self._effects) >= MAX_CACHED_STEPS:
            self._effects.clear()
        kept = world._saved[node] = world._save_node(node)
        seen = world._view.state(node)
        self._effects[key] = Effect(
            kept,
            world._mark_node(node),
            seen if world.freezer.immutable(seen) else UNREAD,
            tuple(
                [
                    (src, dst, world.network.peek((kind, dst, src, k)))
                    for kind, dst, src, k in step.sent
                ]
            ),
            timers,
            tuple(step.log),
            world.external(step.event) if step.event[0] == INJECT else None,
        )

    def _repeat(self, event: Event, known: Effect) -> Step:
        """Apply the cached result of a step instead of executing it."""
        world = self._world
        kind, node, _, _ = event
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
        world._nodes[node] = _NOT_CREATED
        world._saved[node] = known.kept
        world._marks[node] = known.mark
        if known.seen is UNREAD:
            self.wake(node)
        world._view.shows(node, known.seen, kind == INJECT)
        return step
