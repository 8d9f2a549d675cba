"""Manage pending external events, and apply crashes, partitions and pauses to connected nodes.

An offered external is an ordinary event that is enabled while its precondition holds; for example, a
restart needs a node that is down. The strategy therefore decides when it happens, and a replay that has
removed its cause finds it disabled instead of failing.

A two-way partition resets the connections, and each end is notified by a separate message. A one-way
partition only stalls that direction, because TCP never loses the middle of a stream. A silent partition
stalls both directions, as a firewall does that drops packets.

A pause stands for a suspended machine, a long garbage collection or a late message: in each case the
node's clock advances while the node does nothing. `ext:pause(n1)` holds a node until `ext:resume(n1)`.
Under `free` timers, where each node has its own clock, `ext:pause(n1)` with the args `{"seconds": 10}`
is a whole pause in one event.

`demi/fuzzer` generates externals, and each runtime's `faults.py` applies them to its nodes.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar, Protocol

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind, remove_sorted
from demi.core.world import Step, with_resolved_name
from demi.faults import kinds
from demi.faults.arguments import seconds_of
from demi.faults.recognize import kind_of, stops_node
from demi.interpose.payload import to_json


class FaultyHost(Protocol):
    """The interface that `ExternalEvents` needs from a world."""

    @property
    def names(self) -> Sequence[str]:
        """The node names, by index."""
        ...

    @property
    def index(self) -> Mapping[str, int]:
        """The index of each node name."""
        ...

    @property
    def events(self) -> list[Event]:
        """The world's sorted list of enabled events."""
        ...

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return the sorted (receiver, sender) pairs of the channels with a message in flight."""

    def input(self, external: External) -> Any:
        """Build the message that an INJECT external delivers; raise TargetError for an unknown input."""


def _number(event: Event) -> int:
    """Return the position of an external's event in the order of offers."""
    return event[2]


class ExternalEvents:
    """The pending external events ("externals") of a world: the inputs and faults that have been offered
    to the scheduler and have not happened yet.

    Attributes:
        watching: True while a pending external depends on the messages in flight, so that the world
            must call `refresh` after every step.
    """

    __slots__ = ("_all", "_nodes", "_open", "_world", "watching")

    def __init__(self, world: FaultyHost) -> None:
        self._world = world
        self._all: list[External] = []
        self._nodes: list[tuple[int, ...]] = []
        self._open: dict[Event, bool] = {}  # offered, not taken -> listed as enabled
        self.watching = False

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Validate and add externals, and return their events."""
        first = len(self._all)
        for offered in externals:
            external = with_resolved_name(self._world, offered)
            nodes = tuple(self._resolve(external))
            if external.kind == Kind.INJECT:
                if to_json(external.args) != external.args:
                    raise TargetError(
                        "the args of an input must be plain JSON, so that a trace can store "
                        "them unchanged",
                        where=external.id,
                        remedy=(
                            "use lists instead of tuples and strings as keys; `inputs=` can "
                            "build any message from them"
                        ),
                    )
                self._world.input(external)  # an unknown input is refused now
            event = (int(external.kind), nodes[0], len(self._all), 0)
            self._all.append(external)
            self._nodes.append(nodes)
            self._open[event] = False
        self.refresh()
        return sorted([event for event in self._open if event[2] >= first], key=_number)

    def _resolve(self, external: External) -> list[int]:
        """Return the indexes of an external's nodes; raise TargetError if they are invalid."""
        want = 2 if external.kind in (Kind.CUT, Kind.HEAL, Kind.DROP, Kind.DUPLICATE) else 1
        if len(external.nodes) != want:
            raise TargetError(
                f"{external.kind.name.lower()} needs {want} node(s)", where=external.id
            )
        for name in external.nodes:
            if name not in self._world.index:
                raise TargetError(
                    f"the target has no node called {name!r}",
                    where=external.id,
                    remedy="nodes: " + ", ".join(self._world.names),
                )
        return [self._world.index[name] for name in external.nodes]

    def withdraw(self, event: Event) -> None:
        """Remove a pending external."""
        if self._open.pop(event, False):
            remove_sorted(self._world.events, event)

    def external(self, event: Event) -> External:
        """Return the external that an event stands for."""
        found = self._all[event[2]]
        return replace(found, among=()) if found.among else found  # who repeats it means this link

    def waiting(self) -> list[str]:
        """Return the sorted ids of the pending externals."""
        return sorted([self._all[event[2]].id for event in self._open]) if self._open else []

    def open(self) -> list[External]:
        """Return the pending externals in the order they were offered."""
        return [self._all[event[2]] for event in self._open]

    def refresh(self) -> None:
        """Enable or disable each pending external according to its precondition."""
        enabled = self._world.events
        self.watching = False
        astray = []
        for event, listed in self._open.items():
            self.watching |= event[0] in (Kind.DROP, Kind.DUPLICATE)
            holds = self._holds(event)
            if holds and not listed:
                insort(enabled, event)
            elif listed and not holds:
                remove_sorted(enabled, event)
            self._open[event] = holds
            if not holds and self._all[event[2]].among:
                astray.append(event)
        for event in astray:
            self._follow(event)

    def _follow(self, event: Event) -> None:
        """Move a fault that may apply to any link to the next link where its precondition holds."""
        kind, _, number, _ = event
        external = self._all[number]
        here = self._nodes[number]
        names = self._world.names
        among = {self._world.index[name] for name in external.among}
        ways = sorted(
            {
                way
                for dst, src in self._world.channels()
                for way in ((src, dst), (dst, src))
                if among.issuperset(way)
            }
        )
        first = bisect_right(ways, here)
        for nodes in (*ways[first:], *ways[:first]):
            self._all[number] = replace(external, nodes=tuple([names[node] for node in nodes]))
            self._nodes[number] = nodes
            there = (kind, nodes[0], number, 0)
            if self._holds(there):
                del self._open[event]
                self._open[there] = True
                insort(self._world.events, there)
                return
        self._all[number] = external
        self._nodes[number] = here

    def _links(self, event: Event) -> frozenset[tuple[int, int]]:
        """Return the (source, destination) directions that a cut or heal applies to."""
        first, second = self._nodes[event[2]]
        both = not self._all[event[2]].one_way
        return frozenset([(first, second), (second, first)] if both else [(first, second)])

    def _holds(self, event: Event) -> bool:
        """Return whether the precondition of a pending external holds."""
        raise NotImplementedError

    def take(self, event: Event) -> None:
        """Execute an enabled external."""
        raise NotImplementedError

    def save(self) -> object:
        """Return a snapshot of the pending externals for a checkpoint."""
        return tuple(self._all), tuple(self._nodes), dict(self._open), self.watching

    def load(self, saved: Any) -> None:
        """Restore a snapshot from `save`; the world restores its enabled events itself."""
        every, nodes, opened, self.watching = saved
        self._all = list(every)
        self._nodes = list(nodes)
        self._open = dict(opened)


NO_START = {
    Kind.START: "nodes start automatically; use a restart instead",
}


class Connected(FaultyHost, Protocol):
    """The interface that `Faults` needs from a world: its nodes and their links, by index."""

    @property
    def held(self) -> set[tuple[int, int]]:
        """The directions (a, b) whose messages are held back by a one-way partition."""
        ...

    @property
    def cut(self) -> set[tuple[int, int]]:
        """The partitioned pairs of nodes, lower index first."""
        ...

    def alive(self, node: int) -> bool:
        """Return whether the node is up."""

    def inject(self, node: int, external: External) -> None:
        """Deliver an input to a node that is up."""

    def stop(self, node: int) -> None:
        """Crash a node."""

    def boot(self, node: int) -> None:
        """Start a node again with the durable state that it left."""

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes: reset their connections, or if `one_way`, hold messages from a to b."""

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Heal a partition: allow connections again, or release the messages that were held."""


class Faults(ExternalEvents):
    """The crashes, restarts, partitions and inputs of nodes that use connections.

    `what` names the kind of system in error messages.
    """

    __slots__ = ("_system", "_what")

    refused: ClassVar[Mapping[Kind, str]] = {
        **NO_START,
        Kind.DROP: "a connection cannot lose a single message; use a cut instead",
    }

    def __init__(self, world: Connected, what: str) -> None:
        """Take the world to act on, and a phrase such as "a process" that names its kind of node in error
        messages.
        """
        super().__init__(world)
        self._system = world
        self._what = what

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Add external events, and return their events.

        Raise TargetError for a kind that this world refuses, or for a link from a node to itself.
        """
        later = getattr(self._system, "starts_later", ())
        for external in externals:
            is_awaited = external.kind == Kind.START and external.nodes[0] in later
            if external.kind in self.refused and not is_awaited:
                raise TargetError(
                    f"{self._what} does not support the fault {external.kind.name.lower()}",
                    where=external.id,
                    remedy=self.refused[external.kind],
                )
            if len(set(external.nodes)) < len(external.nodes):
                raise TargetError(
                    "the two ends of a link must be different nodes", where=external.id
                )
        return super().offer(externals)

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is possible now, given which nodes are up and links are cut."""
        kind = event[0]
        world = self._system
        if kind not in (Kind.CUT, Kind.HEAL):
            return world.alive(event[1]) == (kind not in (Kind.START, Kind.RESTART))
        a, b = self._nodes[event[2]]
        if self._all[event[2]].one_way:
            return ((a, b) in world.held) == (kind == Kind.HEAL)
        cut = (min(a, b), max(a, b)) in world.cut
        if self._all[event[2]].is_silent:
            return not (cut or world.held.issuperset([(a, b), (b, a)]))
        if kind == Kind.CUT:
            return not cut
        return cut or (a, b) in world.held or (b, a) in world.held

    def take(self, event: Event) -> None:
        """Execute an enabled input, crash, start, restart, cut or heal."""
        world = self._system
        kind = event[0]
        external = self._all[event[2]]
        nodes = self._nodes[event[2]]
        self.withdraw(event)
        if kind == Kind.INJECT:
            world.inject(nodes[0], external)
            return
        if kind == Kind.CRASH:
            self._kill(nodes[0])
        elif kind in (Kind.START, Kind.RESTART):
            world.boot(nodes[0])
        elif external.is_silent:
            world.sever(nodes[0], nodes[1], True)
            world.sever(nodes[1], nodes[0], True)
        elif kind == Kind.CUT:
            world.sever(nodes[0], nodes[1], external.one_way)
        else:
            world.mend(nodes[0], nodes[1], external.one_way)
        self.refresh()

    def _kill(self, node: int) -> None:
        """Crash a node."""
        self._system.stop(node)


DURATIONS_MAX = 64  # that one run remembers


class Pausing(Protocol):
    """The interface that `Pauses` needs from a world.

    Attributes:
        current: The step being executed.
        paused: The nodes that currently take no steps.
    """

    current: Step
    paused: set[int]

    def alive(self, node: int) -> bool:
        """Return whether the node is up."""

    def late(self, node: int, seconds: float | None) -> None:
        """Advance a node's clock by `seconds`, or with None, catch it up with the other nodes."""


class Pauses(ExternalEvents):
    """A mixin that adds pausing and resuming nodes; list it before the other `ExternalEvents` bases."""

    __slots__ = ()
    _world: Any

    def _resolve(self, external: External) -> list[int]:
        """Return the indexes of an event's nodes. A timed pause needs the timer policy `free`."""
        timers = self._world.capabilities.timers
        if kind_of(external) is kinds.PAUSE and seconds_of(external) and timers != "free":
            raise TargetError(
                f"a pause with a duration needs the `free` timer policy, not {timers}",
                where=external.id,
                remedy="leave the seconds out, and end the pause with demi.resume(...)",
            )
        return super()._resolve(external)

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is possible now. A paused node takes no ordinary inputs."""
        world: Pausing = self._world
        node = event[1]
        external = self._all[event[2]]
        paused = node in world.paused
        if event[0] == Kind.INJECT:
            if (kind := kind_of(external)) in (kinds.PAUSE, kinds.RESUME):
                return world.alive(node) and paused == (kind is kinds.RESUME)
            if paused and not (stops_node(external) or kind is kinds.FAST_DISK):
                return False
        return super()._holds(event)

    def take(self, event: Event) -> None:
        """Execute an enabled pause or resume, and pass any other external event on."""
        world: Pausing = self._world
        external = self._all[event[2]]
        node = event[1]
        kind = kind_of(external)
        if kind not in (kinds.PAUSE, kinds.RESUME):
            super().take(event)
            return
        self.withdraw(event)
        seconds = seconds_of(external) if kind is kinds.PAUSE else 0.0
        if kind is kinds.RESUME:
            world.paused.discard(node)
            world.late(node, None)
        elif seconds:
            world.late(node, seconds)
        else:
            world.paused.add(node)
        world.current.wide = not seconds
        self.refresh()


def without_paused_nodes(events: Sequence[Event], paused: set[int]) -> list[Event]:
    """Filter out the deliveries and timers of paused nodes; external events always remain."""
    return [event for event in events if event[1] not in paused or event[0] > Kind.TIMER]
