"""The states that searches of one minimization meet, and where each event leads from there.

Two orders of events meet again, and searches of runs that are made of the same events meet
everywhere, so an event is taken once in a state and then remembered as an edge; the world only goes to a
state where an event is not known.  From there it goes back to a checkpoint on the way, or begins again.

A state is that of the system with what the invariants remember.  An event is named by its place in the
channel, as its number differs from way to way.  Not here: which way a search goes (`forward_search.py`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from hashlib import blake2b
from math import isqrt
from typing import Any

from demi.core.events import Event, External, Kind
from demi.core.invariant import Violation
from demi.core.world import World
from demi.interpose.actors.step_cache import Steps
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken

Class = tuple[int, int, int, str]
DELIVER, TIMER = int(Kind.DELIVER), int(Kind.TIMER)
RESTART = 20  # steps that beginning again counts for, apart from the way
INPUT = -1
Move = tuple[int, int, int, int]
"""An `Event` with the place in its channel for its number, 0 for a timer's; `(INPUT, which, 0, 0)`."""


class GraphState:
    """One state.  memory: of the invariants.  texts: digests of it.

    moves: the internal events that may happen, each with the number of its class; None: not known yet.
    edges: where events lead, to a violation included; None: the event cannot happen.
    """

    __slots__ = ("edges", "memory", "moves", "texts")

    def __init__(self, memory: Sequence[Any], texts: Sequence[bytes]) -> None:
        self.memory = memory
        self.texts = texts
        self.moves: Sequence[tuple[Move, int]] | None = None
        self.edges: dict[Move, Edge] = {}


UNKNOWN = object()
Edge = GraphState | Violation | None


class Lost(Exception):
    """The system does not repeat its own run."""


class StateGraph:
    """The states of one system.  classes: of the events that count, with their numbers.

    path: the events since the start.  again: steps taken again, where the world had to begin again.
    _kept: after so many events of `_run`, a checkpoint and what the invariants remember.
    """

    def __init__(self, subject: Subject, seed: int, classes: Sequence[Class]) -> None:
        self.subject = subject
        self.classes = {one: number for number, one in enumerate(classes)}
        self.path: list[Move] = []
        self.again = 0
        self._known = frozenset(classes)
        self._inputs: list[External] = []
        self._session = subject.session(seed)
        self._states: dict[tuple[bytes, ...], GraphState] = {}
        self._start: Sequence[Taken] = ()
        self._run: Sequence[Taken] = ()  # whose beginnings the starts are
        self._kept: dict[int, tuple[object, Sequence[Any]]] = {}
        self._marks: list[object] = []  # checkpoint of each state on the path; None: none was made
        self._at = 0  # the world is where the path was so long, and then took `_ahead`
        self._ahead: Move | None = None

    def start(self, steps: Steps, run: Sequence[Taken], count: int) -> GraphState:
        """The state after the first events of a run, where a path begins.  steps: takes the events.

        Raises Lost.
        """
        self._steps, self._start = steps, run[:count]
        self.path.clear()
        checkpoints = self.subject.world.capabilities.checkpoint
        memory = self._first(run, count) if checkpoints else self._begin()
        self._marks = [self.subject.world.checkpoint() if checkpoints else None]
        return self._state(memory, [_text(one) for one in memory])

    def _first(self, run: Sequence[Taken], count: int) -> list[Any]:
        """`_begin` for a search that asks for ever fewer events of one run.

        Checkpoints stay at every so many events and at each of the last ones, so that all starts of a run
        together take twice its events, and not their square.
        """
        if run is not self._run:
            self._run, self._kept = run, {}
        self._kept = {at: kept for at, kept in self._kept.items() if at <= count}
        session, world, width = self._session, self.subject.world, isqrt(len(run)) + 1
        near = max(self._kept, default=-1)
        if near < 0:
            session.start()
            near = 0
        else:
            state, memory = self._kept[near]
            self._steps.restore(state)
            session.memory = list(memory)
        for at in range(near, count + 1):
            if at > near:
                event = session.offered(run[at - 1])
                if event is None:
                    raise Lost
                session.judge(self._steps.take(event))
            if at not in self._kept and (at % width == 0 or count - at < width):
                self._kept[at] = world.checkpoint(), tuple(session.memory)
        self._at, self._ahead = 0, None
        return list(session.memory)

    def _begin(self) -> list[Any]:
        """Run the first events; returns what the invariants remember then."""
        session = self._session
        session.start()
        for choice in self._start:
            event = session.offered(choice)
            if event is None:
                raise Lost
            session.take(event)
        self._at, self._ahead = 0, None
        return list(session.memory)

    def _state(self, memory: Sequence[Any], texts: Sequence[bytes]) -> GraphState:
        key = (self.subject.world.digest(), *texts)
        found = self._states.get(key)
        if found is None:
            found = self._states[key] = GraphState(memory, texts)
        return found

    def input(self, external: External) -> Move:
        """How an input is named in a path."""
        if external not in self._inputs:
            self._inputs.append(external)
        return INPUT, self._inputs.index(external), 0, 0

    def moves(self, state: GraphState) -> Sequence[tuple[Move, int]]:
        """The internal events of known classes that may happen in the state at the end of the path."""
        if state.moves is None:
            self._go()
            world, classes = self.subject.world, self.classes
            state.moves = [
                (self._named(event), classes[class_of(world, event)])
                for event in offers(world, world.enabled(), self._known)
            ]
        return state.moves

    def follow(self, state: GraphState, move: Move) -> Edge:
        """Where an event leads from the state at the end of the path; None if it cannot happen there.

        Raises what the system raises.
        """
        found = state.edges.get(move, UNKNOWN)
        if found is not UNKNOWN:
            return found  # type: ignore[return-value]
        self._go()
        if self._marks[-1] is None and self.subject.world.capabilities.checkpoint:
            self._marks[-1] = self.subject.world.checkpoint()
        edge = state.edges[move] = self._taken(state, move)
        return edge

    def enter(self, move: Move) -> None:
        """The path goes on by this event."""
        if self._at == len(self.path) and self._ahead == move:
            self._at, self._ahead = self._at + 1, None
        self.path.append(move)
        self._marks.append(None)

    def leave(self) -> None:
        """The path goes back by one event."""
        self.path.pop()
        self._marks.pop()
        if self._at > len(self.path):
            self._at = -1

    def _taken(self, state: GraphState, move: Move) -> Edge:
        """Take an event where it was not taken before."""
        self._at = -1
        event = self._event(move)
        if event is None:
            return None
        memory = self._session.memory = list(state.memory)
        broken = self._session.judge(self._steps.take(event))
        if broken is not None:
            return broken
        self._at, self._ahead = len(self.path), move
        known = zip(memory, state.memory, state.texts, strict=True)
        return self._state(memory, [text if new is old else _text(new) for new, old, text in known])

    def _go(self) -> None:
        """Bring the world to the end of the path."""
        end = len(self.path)
        if self._at == end and self._ahead is None:
            return
        near = end
        while near and self._marks[near] is None:
            near -= 1
        if self._marks[near] is not None:
            self._steps.restore(self._marks[near])
        else:
            self._begin()
            self.again += RESTART + len(self._start) + end
        for move in self.path[near:]:
            event = self._event(move)
            assert event is not None  # it was possible before
            self._steps.take(event)
        self._at, self._ahead = end, None

    def _named(self, event: Event) -> Move:
        kind, node, peer, _ = event
        if kind == TIMER:
            return kind, node, peer, 0
        return kind, node, peer, self.subject.world.in_flight(node, peer).index(event)

    def _event(self, move: Move) -> Event | None:
        """The event in the state in which the world is."""
        world = self.subject.world
        if move[0] == INPUT:
            event = world.offer((self._inputs[move[1]],))[0]
        elif move[0] == TIMER:
            enabled = world.enabled()
            event = enabled[bisect_left(enabled, move)]
        else:
            event = world.in_flight(move[1], move[2])[move[3]]
        return event if world.allowed(event) else None

    def choices(self, path: Sequence[Move]) -> list[Taken]:
        """The start and these events, as a schedule."""
        self._begin()
        found = list(self._start)
        for move in path:
            event = self._event(move)
            assert event is not None  # the path was taken
            found.append(self._inputs[move[1]] if move[0] == INPUT else event)
            self.subject.world.take(event)
        self._at = -1
        return found


def _text(memory: Any) -> bytes:
    return blake2b(repr(memory).encode(), digest_size=16).digest()


def class_of(world: World, event: Event) -> Class:
    """Kind, node, peer or timer, type."""
    return event[0], event[1], event[2], world.label(event)


def offers(world: World, enabled: Sequence[Event], known: frozenset[Class]) -> list[Event]:
    """Internal events of known classes that may happen now, those behind a channel's head included."""
    links = {kind[:3] for kind in known}
    found = [e for e in enabled if e[0] == TIMER and e[:3] in links and class_of(world, e) in known]
    if not world.capabilities.lossy:  # nothing may happen that is not enabled
        flight = [event for event in enabled if event[0] == DELIVER]
    else:
        flight = [event for pair in world.channels() for event in world.in_flight(*pair)]
    for event in flight:
        if event[:3] in links and class_of(world, event) in known and world.allowed(event):
            found.append(event)
    return found
