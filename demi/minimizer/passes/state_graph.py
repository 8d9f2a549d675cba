"""Cache the states that a minimization's forward searches visit, and the transitions between them.

Different orders often reach the same state, so each event is executed once per state and then stored as
an edge. The world is moved only to a state with an unknown edge, by restoring a checkpoint or by
starting again. A state includes the memories of the invariants. A message is identified by its position
in its channel, because its sequence number depends on the path.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from hashlib import blake2b
from math import isqrt

from demi.core.events import Event, External, Kind
from demi.core.invariant import Violation
from demi.core.world import World
from demi.interpose.actors.step_cache import Steps
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken

Class = tuple[int, int, int, str]
DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
RESTART = 20  # steps that beginning again counts for, apart from the way
INPUT = -1
Move = tuple[int, int, int, int]
"""An `Event` whose number is its position in the channel (0 for a timer), or `(INPUT, index, 0, 0)`."""


class GraphState:
    """A node of the state graph.

    Attributes:
        memory: The memories of the invariants.
        texts: The digests of those memories.
        moves: The enabled internal events, each with its class number; None until they are computed.
        edges: The state or violation that each event leads to; None if the event cannot happen.
    """

    __slots__ = ("edges", "memory", "moves", "texts")

    def __init__(self, memory: Sequence[object], texts: Sequence[bytes]) -> None:
        self.memory = memory
        self.texts = texts
        self.moves: Sequence[tuple[Move, int]] | None = None
        self.edges: dict[Move, Edge] = {}


UNKNOWN = object()
Edge = GraphState | Violation | None


class RunNotRepeated(Exception):
    """The system did not repeat its own run, so the search cannot continue."""


class StateGraph:
    """The explored states of one system, and the current path through them.

    Attributes:
        classes: The number of each class of events that the search may use.
        path: The events since the start state.
        again: The number of steps re-executed because the world had to start again.
    """

    def __init__(self, subject: Subject, seed: int, classes: Sequence[Class]) -> None:
        """Open a session of `subject` with this seed, for a graph whose internal moves are limited to the
        event `classes`.
        """
        self.subject = subject
        self.classes = {event_class: number for number, event_class in enumerate(classes)}
        self.path: list[Move] = []
        self.again = 0
        self._known = frozenset(classes)
        self._inputs: list[External] = []
        self._session = subject.session(seed)
        self._states: dict[tuple[bytes, ...], GraphState] = {}
        self._start: Sequence[Taken] = ()
        self._run: Sequence[Taken] = ()  # whose beginnings the starts are
        self._kept: dict[int, tuple[object, Sequence[object]]] = {}
        self._marks: list[object] = []  # checkpoint of each state on the path; None: none was made
        self._at = 0  # the world is where the path was so long, and then took `_ahead`
        self._ahead: Move | None = None

    def start(self, steps: Steps, run: Sequence[Taken], count: int) -> GraphState:
        """Execute the first `count` events of a run and return that state as the start of a new path.

        `steps` executes the events. Raises Lost if the run does not repeat.
        """
        self._steps = steps
        self._start = run[:count]
        self.path.clear()
        checkpoints = self.subject.world.capabilities.checkpoint
        memory = self._reach_from_checkpoints(run, count) if checkpoints else self._begin()
        self._marks = [self.subject.world.checkpoint() if checkpoints else None]
        return self._state(memory, [_digest_memory(remembered) for remembered in memory])

    def _reach_from_checkpoints(self, run: Sequence[Taken], count: int) -> list[object]:
        """Reach the state after `count` events from cached checkpoints; return the invariants' memories.

        Checkpoints are kept at intervals and at each of the last events, so all anchors of a run cost
        about twice its length in total instead of its square.
        """
        if run is not self._run:
            self._run = run
            self._kept = {}
        self._kept = {length: kept for length, kept in self._kept.items() if length <= count}
        session = self._session
        world = self.subject.world
        width = isqrt(len(run)) + 1
        near = max(self._kept, default=-1)
        if near < 0:
            session.start()
            near = 0
        else:
            state, memory = self._kept[near]
            self._steps.restore(state)
            session.memory = list(memory)
        for position in range(near, count + 1):
            if position > near:
                event = session.offered(run[position - 1])
                if event is None:
                    raise RunNotRepeated
                session.judge(self._steps.take(event))
            if position not in self._kept and (position % width == 0 or count - position < width):
                self._kept[position] = world.checkpoint(), tuple(session.memory)
        self._at = 0
        self._ahead = None
        return list(session.memory)

    def _begin(self) -> list[object]:
        """Reset the world, execute the starting events, and return the invariants' memories."""
        session = self._session
        session.start()
        for choice in self._start:
            event = session.offered(choice)
            if event is None:
                raise RunNotRepeated
            session.take(event)
        self._at = 0
        self._ahead = None
        return list(session.memory)

    def _state(self, memory: Sequence[object], texts: Sequence[bytes]) -> GraphState:
        """Return the graph node for the world's current state, creating it if it is new."""
        key = (self.subject.world.digest(), *texts)
        found = self._states.get(key)
        if found is None:
            found = self._states[key] = GraphState(memory, texts)
        return found

    def input(self, external: External) -> Move:
        if external not in self._inputs:
            self._inputs.append(external)
        return INPUT, self._inputs.index(external), 0, 0

    def moves(self, state: GraphState) -> Sequence[tuple[Move, int]]:
        """Return the enabled internal events of known classes in the state at the end of the path."""
        if state.moves is None:
            self._move_world_to_path_end()
            world = self.subject.world
            classes = self.classes
            state.moves = [
                (self._event_to_move(event), classes[class_of(world, event)])
                for event in offers(world, world.enabled(), self._known)
            ]
        return state.moves

    def follow(self, state: GraphState, move: Move) -> Edge:
        """Return the state or violation that a move leads to from the end of the path, or None if disabled.

        Exceptions of the system are passed on.
        """
        found = state.edges.get(move, UNKNOWN)
        if found is not UNKNOWN:
            return found  # type: ignore[return-value]
        self._move_world_to_path_end()
        if self._marks[-1] is None and self.subject.world.capabilities.checkpoint:
            self._marks[-1] = self.subject.world.checkpoint()
        edge = state.edges[move] = self._execute_move(state, move)
        return edge

    def enter(self, move: Move) -> None:
        if self._at == len(self.path) and self._ahead == move:
            self._at = self._at + 1
            self._ahead = None
        self.path.append(move)
        self._marks.append(None)

    def leave(self) -> None:
        self.path.pop()
        self._marks.pop()
        if self._at > len(self.path):
            self._at = -1

    def _execute_move(self, state: GraphState, move: Move) -> Edge:
        """Execute a move that has no edge yet, and return the state or violation that it leads to."""
        self._at = -1
        event = self._move_to_event(move)
        if event is None:
            return None
        memory = self._session.memory = list(state.memory)
        broken = self._session.judge(self._steps.take(event))
        if broken is not None:
            return broken
        self._at = len(self.path)
        self._ahead = move
        known = zip(memory, state.memory, state.texts, strict=True)
        return self._state(
            memory, [text if new is old else _digest_memory(new) for new, old, text in known]
        )

    def _move_world_to_path_end(self) -> None:
        """Bring the world to the state at the end of the path."""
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
            event = self._move_to_event(move)
            assert event is not None  # it was possible before
            self._steps.take(event)
        self._at = end
        self._ahead = None

    def _event_to_move(self, event: Event) -> Move:
        kind, node, peer, _ = event
        if kind == TIMER:
            return kind, node, peer, 0
        return kind, node, peer, self.subject.world.in_flight(node, peer).index(event)

    def _move_to_event(self, move: Move) -> Event | None:
        """Convert a move to an event of the world's current state, or None if it is not enabled."""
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
        """Return the schedule that consists of the starting events followed by `path`."""
        self._begin()
        found = list(self._start)
        for move in path:
            event = self._move_to_event(move)
            assert event is not None  # the path was taken
            found.append(self._inputs[move[1]] if move[0] == INPUT else event)
            self.subject.world.take(event)
        self._at = -1
        return found


def _digest_memory(memory: object) -> bytes:
    return blake2b(repr(memory).encode(), digest_size=16).digest()


def class_of(world: World, event: Event) -> Class:
    """Return the class of an event: its kind, node, sender or timer slot, and label."""
    return event[0], event[1], event[2], world.label(event)


def offers(world: World, enabled: Sequence[Event], known: frozenset[Class]) -> list[Event]:
    """Return the enabled internal events of known classes, including those a lossy channel allows."""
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
