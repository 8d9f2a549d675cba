"""Find the statements by which two activities have raced on a SQL table or a Redis key.

The typical race is a stale read: one activity reads, another one writes the same data, and the first
then acts on what it has read. `conflicts.py` defines activities.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from demi.render.conflicts import ACTIVITIES_MAX, Conversations, data_access, is_http
from demi.render.payloads import sql_of
from demi.trace.model import Entry

STATEMENTS_PER_PART = 3
"""The most statements that are shown of the reads, the other activity's writes, and what follows."""


class _Window(NamedTuple):
    """The steps from `start` to `end`, in which `reader` accesses no data and `writer` overtakes it."""

    start: int
    end: int
    reader: int
    writer: int


class RaceFinder:
    """Selects the racing statements among the steps of a run, which are counted from 1."""

    def __init__(self, entries: Sequence[Entry], conversations: Conversations) -> None:
        """Index the tables and keys that each step reads and writes, and group those steps by the
        activity that sent them.
        """
        self._entries = entries
        self._conversations = conversations
        self._reads: dict[int, set[tuple[str, str]]] = {}
        self._writes: dict[int, set[tuple[str, str]]] = {}
        self._accesses: defaultdict[int, list[int]] = defaultdict(list)  # by activity
        for step, entry in enumerate(entries, 1):
            reads, writes = data_access(entry)
            if reads or writes:
                self._reads[step] = {(entry.name.node, name) for name in reads}
                self._writes[step] = {(entry.name.node, name) for name in writes}
                self._accesses[conversations.sender(step)].append(step)

    def racing_steps(self, delayed: Sequence[int]) -> list[int]:
        """Return the steps of the likeliest race: one around a `delayed` message, or else the last."""
        conflicting = self._conversations.conflicting()
        activities = dict.fromkeys(map(self._conversations.sender, conflicting))
        windows = [
            window
            for reader, writer in permutations([*activities][-ACTIVITIES_MAX:], 2)
            for window in self._find_windows(reader, writer)
        ]
        if not windows:  # Writes alone conflict, as in a deadlock.
            statements = [step for step in conflicting if sql_of(self._entries[step - 1].msg)]
            return statements[-2 * STATEMENTS_PER_PART :]

        def rank(window: _Window) -> tuple[bool, bool, int]:
            """Rank a race window: prefer a reader that acts on stale data, then a delay, then the latest."""
            holds_delay = any(window.start < step <= window.end for step in delayed)
            later = [step for step in self._accesses[window.reader] if step >= window.end]
            acts = bool(self._calls(window) or self._written_data(later))
            return acts, holds_delay, window.start

        return self._steps_of(max(windows, key=rank))

    def _written_data(self, steps: Iterable[int]) -> set[tuple[str, str]]:
        """Return the tables and keys that the given steps write."""
        return {data for step in steps for data in self._writes[step]}

    def _find_windows(self, reader: int, writer: int) -> Iterator[_Window]:
        """Yield the gaps between the reader's accesses in which the writer changes data that it has read."""
        read: set[tuple[str, str]] = set()
        own = self._accesses[reader]
        for start, end in zip(own, [*own[1:], len(self._entries) + 1], strict=True):
            read |= self._reads[start]
            if read & self._written_data(
                step for step in self._accesses[writer] if start < step < end
            ):
                yield _Window(start, end, reader, writer)

    def _calls(self, window: _Window) -> list[int]:
        """Return the HTTP requests that the reader sends while it is preempted."""
        return self._requests(window.reader, window.start, window.end)

    def _requests(self, activity: int, start: int, end: int) -> list[int]:
        """Return the HTTP requests of an activity in some steps, except those that only open a tunnel."""
        return [
            step
            for step in range(start, end)
            if is_http(self._entries[step - 1], "method")
            and self._entries[step - 1].msg["method"] != "CONNECT"
            and self._conversations.sender(step) == activity
        ]

    def _steps_of(self, window: _Window) -> list[int]:
        """Return the steps that show one race.

        These are the stale reads, the other activity's accesses in between, the HTTP requests of both,
        and the reader's later writes.
        """
        own = self._accesses[window.reader]
        others = self._accesses[window.writer]
        before = [step for step in own if step <= window.start and self._reads[step]]
        after = [step for step in own if step >= window.end]
        meanwhile = [step for step in others if window.start < step < window.end]
        stale = {data for step in before for data in self._reads[step]} & self._written_data(
            meanwhile
        )
        reads = self._last_for_each(before, self._reads, stale)
        # A WATCH of the wrong key conflicts with nothing, and is the fault all the same.
        reads += [step for step in before if self._entries[step - 1].name.label == "WATCH"][-1:]
        earlier = [step for step in others if step < window.end]
        overtaking = self._last_for_each(meanwhile, self._writes, stale)
        overtaking += self._last_for_each(earlier, self._reads, self._written_data(after) or stale)
        shared = {data for step in earlier for data in self._reads[step] | self._writes[step]}
        late = [step for step in after if self._writes[step] & shared]
        late = late or [step for step in after if self._writes[step]][:1]
        their_calls = self._requests(window.writer, meanwhile[0], meanwhile[-1])
        parts = reads, overtaking, self._calls(window), their_calls, late
        return sorted({step for part in parts for step in part[:STATEMENTS_PER_PART]})

    def _last_for_each(
        self,
        steps: Sequence[int],
        touched: dict[int, set[tuple[str, str]]],
        wanted: set[tuple[str, str]],
    ) -> list[int]:
        """Return the last of the steps that touches each wanted table or key, latest first.

        Of the commands that were sent together, as in a pipeline, the first is taken.
        """
        last: dict[tuple[str, str], int] = {}
        for step in steps:
            cause = self._entries[step - 1].cause
            for data in touched[step] & wanted:
                if data not in last or not cause or self._entries[last[data] - 1].cause != cause:
                    last[data] = step
        return sorted(set(last.values()), reverse=True)
