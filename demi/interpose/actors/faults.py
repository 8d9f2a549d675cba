"""Inject crashes, restarts, partitions and message faults into a world of actors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind
from demi.core.invariant import Duty
from demi.core.world import Step
from demi.faults import kinds
from demi.faults.arguments import seconds_of
from demi.faults.recognize import kind_of
from demi.interpose.network.faults import ExternalEvents, FaultyHost
from demi.interpose.network.model import Network
from demi.interpose.payload import Freezer, serialize

OUTSIDE = "ext"
"""The sender of injected inputs."""


class Actors(FaultyHost, Protocol):
    """The operations that faults need from a world of actors.

    Attributes:
        cut: The (sender, receiver) directions that lose all messages.
        promised: The restarts and heals that are still due.
        current: The step being executed.
    """

    cut: frozenset[tuple[int, int]]
    promised: frozenset[Duty]
    network: Network
    freezer: Freezer
    current: Step

    def alive(self, node: int) -> bool:
        """Return whether a node is up."""

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the undelivered messages of one channel, oldest first."""

    def run(self, node: int, handler: str, *args: object) -> None:
        """Run one handler of a node that is up."""

    def start(self, node: int, handler: str) -> None:
        """Create a new node object, and call its `on_start` or `on_restart` handler."""

    def stop(self, node: int) -> None:
        """Crash a node, which loses its volatile state and its timers."""

    def delay(self, src: int, dst: int, seconds: float) -> None:
        """Hold back all messages from `src` to `dst` for some time."""

    def delayed(self, src: int, dst: int) -> bool:
        """Return whether messages from `src` to `dst` are being held back."""


def is_delay(external: External) -> bool:
    """Return whether an external event slows a link, and is not a target's input of the same name."""
    return kind_of(external) is kinds.DELAY and len(external.nodes) == 2


class ActorFaults(ExternalEvents):
    """The external events that have been offered to a world of actors."""

    __slots__ = ("_actors",)

    def __init__(self, world: Actors) -> None:
        super().__init__(world)
        self._actors = world

    def _resolve(self, external: External) -> list[int]:
        """Return the indexes of an external event's nodes, validating a delay's two ends."""
        if not is_delay(external):
            return super()._resolve(external)
        index = self._world.index
        if len(set(external.nodes)) < 2 or not set(external.nodes) <= set(index):
            raise TargetError(
                "a delay needs the two nodes of a link, the sender first",
                where=external.id,
                remedy="nodes: " + ", ".join(index),
            )
        seconds_of(external)
        return [index[name] for name in external.nodes]

    def refresh(self) -> None:
        """Update which offered inputs and faults are enabled, and request further updates for as long as
        a link delay is among them.
        """
        super().refresh()
        self.watching = self.watching or any(
            is_delay(self._all[offered[2]]) for offered in self._open
        )

    def _holds(self, event: Event) -> bool:
        """Return whether an offered input or fault is possible in the current state."""
        world = self._actors
        kind = event[0]
        nodes = self._nodes[event[2]]
        if is_delay(self._all[event[2]]):
            return bool(world.in_flight(nodes[1], nodes[0])) and not world.delayed(*nodes)
        if kind in (Kind.INJECT, Kind.CRASH):
            return world.alive(nodes[0])
        if kind in (Kind.START, Kind.RESTART):
            return not world.alive(nodes[0])
        if kind == Kind.CUT:
            return not self._links(event) <= world.cut
        if kind == Kind.HEAL:
            return bool(self._links(event) & world.cut)
        return bool(world.in_flight(nodes[1], nodes[0]))

    def take(self, event: Event) -> None:
        """Execute an enabled external event."""
        world = self._actors
        kind = event[0]
        external = self._all[event[2]]
        nodes = self._nodes[event[2]]
        self.withdraw(event)
        if is_delay(external):
            world.delay(nodes[0], nodes[1], seconds_of(external))
            self.refresh()
        elif kind == Kind.INJECT:
            message = world.input(external)
            if not world.freezer.immutable(message):  # copy it, as the node may change it
                message = serialize(message, external.id).open()
            world.run(nodes[0], "on_message", OUTSIDE, message)
        elif kind == Kind.CRASH:
            world.stop(nodes[0])
        elif kind == Kind.START:
            world.start(nodes[0], "on_start")
        elif kind == Kind.RESTART:
            world.start(nodes[0], "on_restart")
        elif kind == Kind.CUT:
            world.cut = world.cut | self._links(event)
        elif kind == Kind.HEAL:
            world.cut = world.cut - self._links(event)
        else:
            self._drop_or_duplicate(kind, nodes)
        if kind != Kind.INJECT:
            if external.group:  # a fault with a group is repaired by another event of that group
                self._track_repair(kind, nodes)
            self.refresh()

    def _track_repair(self, kind: int, nodes: tuple[int, ...]) -> None:
        """Update the repairs that fairness requires: a crash or cut adds the matching restart or heal,
        which is removed when it happens.
        """
        promised = self._actors.promised
        ends = (nodes[0], nodes[-1], "")
        if kind in (Kind.CRASH, Kind.CUT):
            repair = int(Kind.RESTART if kind == Kind.CRASH else Kind.HEAL)
            self._actors.promised = promised | {(repair, *ends)}
        else:
            self._actors.promised = promised - {(int(kind), *ends)}

    def _drop_or_duplicate(self, kind: int, nodes: tuple[int, ...]) -> None:
        """Drop or duplicate the oldest message of a channel."""
        oldest = self._actors.in_flight(nodes[1], nodes[0])[0]
        step = self._actors.current
        if kind == Kind.DROP:
            self._actors.network.drop(oldest)
            step.lost = [oldest]
        else:
            step.sent = [self._actors.network.duplicate(oldest)]
