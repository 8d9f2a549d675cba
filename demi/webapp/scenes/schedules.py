"""Choose where to preempt a request, and run the schedule that does so."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event
from demi.core.world import Step, World
from demi.databases.model import SQLITE
from demi.databases.statements import Statement
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.world import SceneWorld

Preemption = tuple[int, int]
"""A request, and the ordinal of the statement before which it is stopped."""


class Preemptions:
    """A strategy that stays with one request until it is preempted, blocks, ends, or polls for a lock."""

    name = "preemptions"
    offers = False

    def __init__(self, first: int, preemptions: Sequence[Preemption]) -> None:
        """Begin with the request that has the index `first`, and switch at the given preemptions."""
        self._first, self._preemptions = first, preemptions

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run with the first request and all preemptions still to come."""
        assert isinstance(world, SceneWorld)
        self._world, self._current, self._remaining = world, self._first, list(self._preemptions)
        self._sent: set[tuple[int, str]] = set()
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Continue the current request, or switch to the other at a preemption or if it polls."""
        by_request = {event[2]: event for event in enabled}
        event = by_request.get(self._current, enabled[0])
        access = self._world.access_of(event)
        due = [
            stop
            for stop in self._remaining[:1]
            if stop[0] == access.request and stop[1] <= access.ordinal
        ]
        is_polling = access.call.has_slept and (access.request, access.statement.text) in self._sent
        if due or is_polling:
            del self._remaining[: len(due)]
            event = by_request.get(1 - access.request, event)
        self._current = event[2]
        self._sent.add((self._current, self._world.access_of(event).statement.text))
        return event

    def draw(self, kind: str, bound: int) -> int:
        """Return 0 for every random choice."""
        return 0


def find_preemptions(world: SceneWorld, events: Sequence[Event]) -> list[Preemption]:
    """Run a schedule, and return the places at which it leaves a request that could have gone on."""
    world.reset(0)
    found, current = [], events[0][2]
    for event in events:
        left = [other for other in world.enabled() if other[2] == current != event[2]]
        found += [(current, world.access_of(other).ordinal) for other in left]
        current = event[2]
        world.take(event)
    return found


def _effect(access: Access) -> Statement:
    """Return an access's statement, treating a COMMIT as a write to every table that its
    transaction locked.
    """
    statement = access.statement
    return (
        Statement("COMMIT", "", locks=access.held_locks)
        if statement.verb == "COMMIT"
        else statement
    )


def _conflict(own: Statement, other: Statement) -> bool:
    """Return whether the order of two statements matters. Two plain INSERTs are taken to commute."""
    are_blind_inserts = own.verb == other.verb == "INSERT" and not own.reads | other.reads
    return own.conflicts_with(other) and not are_blind_inserts


def rank_preemption_points(own: Sequence[Access], other: Sequence[Access]) -> list[int]:
    """Return the ordinals of the statements in `own` before which a switch to the other request may
    expose a race, the most promising first.

    A stop matters only between two statements that both conflict with the other request. The likeliest
    place is the first write to a table that the request has read before.
    """
    theirs = {access.statement for access in other}
    conflicting = [
        access
        for access in own
        if any(_conflict(_effect(access), statement) for statement in theirs)
    ]
    ranked: dict[tuple[str, str], tuple[int, int]] = {}
    read: set[str] = set()
    written: set[str] = set()
    for position, access in enumerate(conflicting):
        statement = access.statement
        # While a request holds SQLite's write lock, the other can only read: that is its own preemption.
        is_exclusive = access.link.database.address.engine == SQLITE and access.held_locks
        if position and not is_exclusive:
            if statement.locks - written and (statement.locks & read or not written):
                rank = 0
            elif statement.locks:
                rank = 1
            else:
                rank = 2 if written else 3
            ranked.setdefault((statement.text, str(access.call.frames[:1])), (rank, access.ordinal))
        read |= statement.reads
        written |= statement.locks
    return [ordinal for _, ordinal in sorted(ranked.values())]
