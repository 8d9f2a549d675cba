"""Externals that were offered and are not yet taken, and the faults of nodes that talk over connections.

An external that was offered is an ordinary event, enabled while its precondition holds
(a restart needs a node that is down), so the strategy decides when it happens and a replay that removed
its cause finds it not enabled instead of failing.

A cut of both ways ends the connections (each end is told by its own notice), while a cut of one way only
stalls that direction: TCP does not lose the middle of a stream.

Pauses: a machine that is suspended, a program that collects garbage for ten seconds and a message that
arrives late are the same to the node, whose clock has moved and which has done nothing; so one input is
enough for all of them.  `ext:pause(n1)` holds a node back until `ext:resume(n1)`.  Where each node has a
clock of its own (`free` timers), `ext:pause(n1)` with args `{"seconds": 10}` is the whole pause in one event:
what the others do meanwhile are the events before and after it.

Not here: generating externals (`demi/fuzzer`), what each does to the nodes of a world (its own `faults.py`).
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar, Protocol

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind, remove_sorted
from demi.core.world import Step
from demi.interpose.payload import to_json
from demi.machine.disk import CRASHES


class FaultyHost(Protocol):
    """What offering needs of a world.  events: its sorted list of enabled events."""

    @property
    def names(self) -> Sequence[str]: ...
    @property
    def index(self) -> Mapping[str, int]: ...
    @property
    def events(self) -> list[Event]: ...

    def channels(self) -> Sequence[tuple[int, int]]:
        """(receiver, sender) of every channel with a message in flight, sorted."""

    def input(self, external: External) -> Any:
        """The message of an INJECT.  Raises TargetError for an unknown input."""


def _number(event: Event) -> int:
    return event[2]


class ExternalEvents:
    """The externals offered to one world and not yet taken.

    watching: True while some offered external depends on what is in flight, so that the world
    refreshes after every step.
    """

    __slots__ = ("_all", "_nodes", "_open", "_world", "watching")

    def __init__(self, world: FaultyHost) -> None:
        self._world = world
        self._all: list[External] = []
        self._nodes: list[tuple[int, ...]] = []
        self._open: dict[Event, bool] = {}  # offered, not taken -> listed as enabled
        self.watching = False

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Add externals; returns their events."""
        first = len(self._all)
        for external in externals:
            nodes = tuple(self._resolve(external))
            if external.kind == Kind.INJECT:
                if to_json(external.args) != external.args:
                    raise TargetError(
                        "the args of an input must be plain JSON, to be the same after a trace",
                        where=external.id,
                        remedy="lists instead of tuples, text as keys; inputs= may build any message",
                    )
                self._world.input(external)  # an unknown input is refused now
            event = (int(external.kind), nodes[0], len(self._all), 0)
            self._all.append(external)
            self._nodes.append(nodes)
            self._open[event] = False
        self.refresh()
        return sorted([event for event in self._open if event[2] >= first], key=_number)

    def _resolve(self, external: External) -> list[int]:
        want = 2 if external.kind in (Kind.CUT, Kind.HEAL, Kind.DROP, Kind.DUPLICATE) else 1
        if len(external.nodes) != want:
            raise TargetError(
                f"{external.kind.name.lower()} needs {want} node(s)", where=external.id
            )
        for name in external.nodes:
            if name not in self._world.index:
                raise TargetError(
                    f"no node {name!r}",
                    where=external.id,
                    remedy="nodes: " + ", ".join(self._world.names),
                )
        return [self._world.index[name] for name in external.nodes]

    def withdraw(self, event: Event) -> None:
        """Take an offered external back."""
        if self._open.pop(event, False):
            remove_sorted(self._world.events, event)

    def external(self, event: Event) -> External:
        found = self._all[event[2]]
        return replace(found, among=()) if found.among else found  # who repeats it means this link

    def waiting(self) -> list[str]:
        """Ids of what is offered and not taken, sorted."""
        return sorted([self._all[event[2]].id for event in self._open]) if self._open else []

    def open(self) -> list[External]:
        """What is offered and not taken, in the order of the offers."""
        return [self._all[event[2]] for event in self._open]

    def refresh(self) -> None:
        """Bring the enabled list up to date with the preconditions."""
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
        """A fault that may happen at any link goes to the next one where it can."""
        kind, _, number, _ = event
        external, here = self._all[number], self._nodes[number]
        names, among = self._world.names, {self._world.index[name] for name in external.among}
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
        self._all[number], self._nodes[number] = external, here

    def _links(self, event: Event) -> frozenset[tuple[int, int]]:
        """The directions that a cut or its end names."""
        first, second = self._nodes[event[2]]
        both = not self._all[event[2]].one_way
        return frozenset([(first, second), (second, first)] if both else [(first, second)])

    def _holds(self, event: Event) -> bool:
        """Does the precondition of an offered event hold?"""
        raise NotImplementedError

    def take(self, event: Event) -> None:
        """Run an enabled external."""
        raise NotImplementedError

    def save(self) -> object:
        """Immutable copy."""
        return tuple(self._all), tuple(self._nodes), dict(self._open), self.watching

    def load(self, saved: Any) -> None:
        """Return to a copy; the world restores its enabled list."""
        every, nodes, opened, self.watching = saved
        self._all, self._nodes, self._open = list(every), list(nodes), dict(opened)


NO_START = {
    Kind.START: "nodes start by themselves; use a restart",
}


class Connected(FaultyHost, Protocol):
    """What the faults need of a world: its nodes and the links between them, by index.

    held: directions (a, b) whose messages wait.  cut: pairs without a connection, lower index first.
    """

    @property
    def held(self) -> set[tuple[int, int]]: ...
    @property
    def cut(self) -> set[tuple[int, int]]: ...

    def alive(self, node: int) -> bool:
        """Is the node up?"""

    def inject(self, node: int, external: External) -> None:
        """Hand an input to a node that is up."""

    def stop(self, node: int) -> None:
        """The process is gone."""

    def boot(self, node: int) -> None:
        """A new process on what the old one left."""

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """End the connections of a pair, or hold the direction from a to b."""

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Let them connect again, or release the messages that waited."""


class Faults(ExternalEvents):
    """`ExternalEvents` for nodes that talk over connections.  what: the system, as an error names it."""

    __slots__ = ("_system", "_what")

    refused: ClassVar[Mapping[Kind, str]] = {
        **NO_START,
        Kind.DROP: "a connection does not lose single messages; use a cut",
    }

    def __init__(self, world: Connected, what: str) -> None:
        super().__init__(world)
        self._system, self._what = world, what

    def offer(self, externals: Sequence[External]) -> list[Event]:
        for external in externals:
            if external.kind in self.refused:
                raise TargetError(
                    f"{self._what} has no {external.kind.name.lower()}",
                    where=external.id,
                    remedy=self.refused[external.kind],
                )
            if len(set(external.nodes)) < len(external.nodes):
                raise TargetError("a link has two different ends", where=external.id)
        return super().offer(externals)

    def _holds(self, event: Event) -> bool:
        kind, world = event[0], self._system
        if kind not in (Kind.CUT, Kind.HEAL):
            return world.alive(event[1]) == (kind not in (Kind.START, Kind.RESTART))
        a, b = self._nodes[event[2]]
        if self._all[event[2]].one_way:
            return ((a, b) in world.held) == (kind == Kind.HEAL)
        cut = (min(a, b), max(a, b)) in world.cut
        if kind == Kind.CUT:
            return not cut
        return cut or (a, b) in world.held or (b, a) in world.held

    def take(self, event: Event) -> None:
        world, kind = self._system, event[0]
        external, nodes = self._all[event[2]], self._nodes[event[2]]
        self.withdraw(event)
        if kind == Kind.INJECT:
            world.inject(nodes[0], external)
            return
        if kind == Kind.CRASH:
            self._kill(nodes[0])
        elif kind in (Kind.START, Kind.RESTART):
            world.boot(nodes[0])
        elif kind == Kind.CUT:
            world.sever(nodes[0], nodes[1], external.one_way)
        else:
            world.mend(nodes[0], nodes[1], external.one_way)
        self.refresh()

    def _kill(self, node: int) -> None:
        self._system.stop(node)


WORKERS = "workers"  # in its args: so many of a server are passed over by the next connection
TURNS_MAX = 100_000  # of one event, after which it may be interrupted


def turns_of(external: External, key: str = "turns") -> int:
    """The `turns` of an interruption's args, or its `workers`.  Raises TargetError for what is no number."""
    given = external.args.get(key, 1) if isinstance(external.args, dict) else 1
    if type(given) is not int or not 0 < given <= TURNS_MAX:
        raise TargetError(
            f"interrupt needs {{{key!r}: a number from 1 to {TURNS_MAX}}}", where=external.id
        )
    return given


PAUSE, RESUME = "pause", "resume"
PAUSES = (PAUSE, RESUME)
DURATIONS_MAX = 64  # that one run remembers


class Pausing(Protocol):
    """What pauses need of a world.  paused: nodes that take no steps.  current: the step being taken."""

    current: Step
    paused: set[int]

    def alive(self, node: int) -> bool:
        """Is the node up?"""

    def late(self, node: int, seconds: float | None) -> None:
        """So much time has passed for a node, or None: as much as for the others."""


class Pauses(ExternalEvents):
    """The externals of a world whose nodes can be paused; put before the class that knows the others."""

    __slots__ = ()
    _world: Any

    def offer(self, externals: Sequence[External]) -> list[Event]:
        timers = self._world.capabilities.timers
        for external in externals:
            if external.label == PAUSE and seconds_of_pause(external) and timers != "free":
                raise TargetError(
                    f"a pause of so many seconds needs free timers, not {timers}",
                    where=external.id,
                    remedy="leave the seconds out, and end the pause with demi.resume(...)",
                )
        return super().offer(externals)

    def _holds(self, event: Event) -> bool:
        world: Pausing = self._world
        node, label = event[1], self._all[event[2]].label
        paused = node in world.paused
        if event[0] == Kind.INJECT:
            if label in PAUSES:
                return world.alive(node) and paused == (label == RESUME)
            if paused and label not in CRASHES:
                return False
        return super()._holds(event)

    def take(self, event: Event) -> None:
        world: Pausing = self._world
        external, node = self._all[event[2]], event[1]
        if event[0] != Kind.INJECT or external.label not in PAUSES:
            super().take(event)
            return
        self.withdraw(event)
        seconds = seconds_of_pause(external)
        if external.label == RESUME:
            world.paused.discard(node)
            world.late(node, None)
        elif seconds:
            world.late(node, seconds)
        else:
            world.paused.add(node)
        world.current.wide = not seconds
        self.refresh()


def seconds_of_pause(external: External) -> float:
    """How long a pause is; 0 for one that a `resume` ends.  Raises TargetError for anything but a number."""
    args = external.args or {}
    given = args.get("seconds", 0.0) if isinstance(args, dict) else None
    if isinstance(given, bool) or not isinstance(given, int | float) or given < 0:
        raise TargetError(f"{external.label} needs a number of seconds", where=external.id)
    return float(given)


def awake(events: Sequence[Event], paused: set[int]) -> list[Event]:
    """The events that may happen while some nodes are paused: what the outside does, and the others' own."""
    return [one for one in events if one[1] not in paused or one[0] > Kind.TIMER]
