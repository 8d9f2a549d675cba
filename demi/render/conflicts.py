"""Find the steps of a run that conflict on shared data, and the requests and jobs that they belong to.

An *activity* is what a node does for one request or job: it begins with a message or an input, and goes
on with each reply. Two activities conflict if one writes a SQL table or Redis key that the other uses.
This only chooses what a view shows first; no verdict depends on it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import permutations
from typing import NamedTuple

from demi.core.events import Kind
from demi.databases.statements import read_tables, written_tables
from demi.render.payloads import sql_of
from demi.trace.model import Entry, Trace

ACTIVITIES_MAX = 50
"""Of the activities that use one table or key, only so many of the last are compared."""
NEIGHBOURS = 2
_TRANSACTION_ENDS = ("COMMIT", "ROLLBACK")
_REDIS_READ = re.compile(
    r"M?GET|EXISTS|TTL|TYPE|WATCH|H(M?GET|GETALL|EXISTS)|[LX]LEN|[LXZ]RANGE\w*|LINDEX|SMEMBERS"
    r"|SISMEMBER|[SZ]CARD|ZSCORE",
    re.I,
)
_REDIS_WRITE = re.compile(
    r"(HM?)?SET(EX|NX)?|GET(SET|DEL)|H?DEL|UNLINK|H?(IN|DE)CR(BY)?|EXPIRE|[LR]PUSH|B?[LR]POP|B?LMOVE"
    r"|[LSZ]REM|[SZX]ADD",
    re.I,
)


class DataAccess(NamedTuple):
    """The tables or keys that a message reads and writes."""

    reads: set[str]
    writes: set[str]


def data_access(entry: Entry) -> DataAccess:
    """Return what the SQL statement or Redis command of a step touches."""
    if sql := sql_of(entry.msg):
        return DataAccess(read_tables(sql), written_tables(sql))
    match entry.msg:
        case [str(command), str(key), *_] if _REDIS_READ.fullmatch(command):
            return DataAccess({key}, set())
        case [str(command), str(key), *_] if _REDIS_WRITE.fullmatch(command):
            return DataAccess(set(), {key})
    return DataAccess(set(), set())


def _ends_transaction(entry: Entry) -> bool:
    """Return whether a step delivers a SQL statement that ends a transaction."""
    return sql_of(entry.msg).strip().upper() in _TRANSACTION_ENDS


def is_http(entry: Entry, key: str) -> bool:
    """Return whether a step delivers an HTTP request (`key` is "method") or response ("status")."""
    return isinstance(entry.msg, dict) and key in entry.msg and "call" in entry.msg


class Conversations:
    """An index of a run's steps, counted from 1, that links requests to replies and groups steps into
    activities. An activity is one thread of work, which continues through its replies and timers.
    """

    def __init__(self, entries: Sequence[Entry]) -> None:
        """Find the cause, the replies and the activity of every step."""
        self._entries = dict(enumerate(entries, 1))
        self._causes: dict[int, int] = {}
        self._replies: defaultdict[int, list[int]] = defaultdict(list)
        self._activities: dict[
            int, int
        ] = {}  # the first step of the activity that a step continues
        steps: dict[str, int] = {}
        requests: dict[str, int] = {}
        for step, entry in self._entries.items():
            cause = self._causes[step] = steps.get(entry.cause, 0)
            steps[entry.id] = step
            request = 0
            if is_http(entry, "method"):
                requests[str(entry.msg["call"])] = step
            elif is_http(entry, "status"):
                request = requests.get(str(entry.msg["call"]), 0)
            elif cause and self._is_reply(entry, self._entries[cause]):
                request = cause
            if request:
                self._replies[request].append(step)
            continued = self._causes[request] if request else cause if entry.is_timer else 0
            self._activities[step] = self._activities.get(continued, step)

    @staticmethod
    def _is_reply(entry: Entry, request: Entry) -> bool:
        """Return whether a step delivers a message in the opposite direction to `request`."""
        ours = entry.name
        theirs = request.name
        is_opposite = (ours.peer, ours.node) == (theirs.node, theirs.peer)
        return ours.kind == theirs.kind == Kind.DELIVER and is_opposite

    def sender(self, step: int) -> int:
        """Return the activity that has sent the message of a step."""
        return self._activities.get(self._causes[step], 0)

    def with_replies(self, step: int) -> list[int]:
        """Return a step and the replies to its message."""
        return [step, *self._replies.get(step, ())]

    def neighbours(self, step: int) -> list[int]:
        """Return the data accesses just before and after `step` between the same two nodes, with their
        replies.
        """
        name = self._entries[step].name
        on_link = [
            other
            for other, entry in self._entries.items()
            if {entry.name.peer, entry.name.node} == {name.peer, name.node}
            and any(data_access(entry))
        ]
        before = [other for other in on_link if other < step][-NEIGHBOURS:]
        after = [other for other in on_link if other > step][:NEIGHBOURS]
        return [shown for other in before + after for shown in self.with_replies(other)]

    def conflicting(self) -> list[int]:
        """Return the accesses on which activities conflict while they overlap in time."""
        users: defaultdict[tuple[str, str], dict[int, list[int]]] = defaultdict(dict)
        writers: set[tuple[tuple[str, str], int]] = set()
        ends: dict[int, int] = {}
        for step, entry in self._entries.items():
            activity = self.sender(step)
            reads, writes = data_access(entry)
            ends[self._activities[step]] = max(step, ends.get(self._activities[step], 0))
            if is_http(entry, "method") and step not in self._replies:
                ends[activity] = len(self._entries)  # it still waits for the response
            for name in sorted(reads | writes):
                users[entry.name.node, name].setdefault(activity, []).append(step)
                if name in writes:
                    writers.add(((entry.name.node, name), activity))
        found: set[int] = set()
        for data, steps in users.items():
            for writer, other in permutations([*steps][-ACTIVITIES_MAX:], 2):
                writer_end = max(ends.get(writer, 0), steps[writer][-1])
                other_end = max(ends.get(other, 0), steps[other][-1])
                if (data, writer) in writers and writer <= other_end and other <= writer_end:
                    found.update(steps[writer], steps[other])
        return sorted(found)

    def context(self, accesses: Sequence[int]) -> list[int]:
        """Return the steps that give context to some data accesses: the start of each activity that made
        them, its HTTP requests with their replies, and the ends of its transactions.
        """
        first_access: dict[int, int] = {}
        for step in accesses:
            first_access.setdefault(self.sender(step), step)
        found = []
        for step, entry in self._entries.items():
            activity = self.sender(step)
            if step in first_access or (activity in first_access and is_http(entry, "method")):
                found += self.with_replies(step)
            elif _ends_transaction(entry) and step > first_access.get(activity, step):
                found.append(step)
        return found


def unrelated_statements(trace: Trace, racing: Iterable[str]) -> set[int]:
    """Return the statements, with their replies, on tables that the `racing` SQL does not use."""
    tables = {name for sql in racing for name in read_tables(sql) | written_tables(sql)}
    if not tables:
        return set()
    conversations = Conversations(trace.entries)
    return {
        hidden
        for step, entry in enumerate(trace.entries, 1)
        if sql_of(entry.msg)
        and not _ends_transaction(entry)
        and tables.isdisjoint(set().union(*data_access(entry)))
        for hidden in conversations.with_replies(step)
        if not (trace.entries[hidden - 1].also or trace.entries[hidden - 1].fail)
    }
