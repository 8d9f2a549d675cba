"""Choose where to stop a request, so that the other one overtakes it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from demi.databases.statements import Statement

Stop = tuple[int, int]
"""A request, and the ordinal of the step before which it is stopped."""


class Schedule(NamedTuple):
    """The request that starts, and the stops in their order. Without any, a request runs until it waits."""

    first: int
    stops: tuple[Stop, ...] = ()


class Step(NamedTuple):
    """Something that a request sends when it runs alone, and before which it can be stopped."""

    ordinal: int
    statement: Statement | None = None
    """None if the backend does not read it. It may then conflict with anything."""
    held_locks: frozenset[str] = frozenset()
    """The tables that its transaction had written or locked before."""
    excludes_writers: bool = False
    """The request holds a lock on the whole database, as in SQLite, so the other one could only read."""
    site: str = ""
    """The line that sends it."""


def rank_stops(own: Sequence[Step], others: Collection[Statement]) -> list[int]:
    """Return the ordinals of the steps before which a stop may expose a race, the most promising first.

    A stop matters only between two statements that both conflict with one of `others`. The likeliest
    place is the first write to a table that the request has read before. If the request holds a lock on the
    whole database by then, the stop moves up to the statement that takes this lock, whatever its table.
    """
    ranked: dict[object, tuple[int, int]] = {}
    read: set[str] = set()
    written: set[str] = set()
    has_conflicted = False
    stop: Step | None = None
    for step in own:
        statement = step.statement
        if not step.excludes_writers:
            stop = step if has_conflicted else None
        if statement is None:
            ranked[step.ordinal] = 1, step.ordinal
        elif any(_conflict(_effect(statement, step.held_locks), other) for other in others):
            if stop is not None and stop.statement is not None:
                rank = _rank(statement, read, written)
                ranked.setdefault((stop.statement.text, stop.site), (rank, stop.ordinal))
            has_conflicted = True
            read |= statement.reads
            written |= statement.locks
    return [ordinal for _, ordinal in sorted(ranked.values())]


def _rank(statement: Statement, read: set[str], written: set[str]) -> int:
    """Rank the stop before a statement, given the tables that its request has used so far."""
    if statement.locks - written and (statement.locks & read or not written):
        return 0
    if statement.locks:
        return 1
    return 2 if written else 3


def _effect(statement: Statement, held_locks: frozenset[str]) -> Statement:
    """Return a statement, treating a COMMIT as a write to every table that its transaction locked."""
    return Statement("COMMIT", "", locks=held_locks) if statement.verb == "COMMIT" else statement


def _conflict(own: Statement, other: Statement) -> bool:
    """Return whether the order of two statements matters. Two plain INSERTs are taken to commute."""
    are_blind_inserts = own.verb == other.verb == "INSERT" and not own.reads | other.reads
    return own.conflicts_with(other) and not are_blind_inserts
