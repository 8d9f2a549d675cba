"""Check a growing list-append history after every transaction, in time linear in its size.

The oldest transactions are *settled* once no dependency leads to them from a later one, since no new cycle
can then pass through them. Only the others are checked, with the settled beginning cut from each list that
they have read. A read that lacks this beginning, as a very stale one does, unsettles everything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from demi.history.invariants import LIST_APPEND, find_anomalies
from demi.history.operations import INFO, INVOKE, OK, ClientEvent, Operation
from demi.history.transactions import APPEND, READ, Anomaly, has_result, steps_of

RECENT = 8
"""So many transactions are never settled, so that a slightly stale read costs nothing."""


class ListMonitor:
    """Finds the first anomaly that `find_anomalies` would find in the events so far."""

    def __init__(self, level: str) -> None:
        self._level = level
        self._position = 0
        self.history: list[Operation] = []
        self._pending: dict[str, int] = {}
        self._writers: dict[tuple[Any, Any], int] = {}
        self._effective: dict[int, None] = {}
        """Those that have committed, or one of whose values was read. The others have no dependencies."""
        self._unsettled: list[int] = []
        self._longest: dict[Any, tuple[Any, ...]] = {}
        self._settled: dict[Any, tuple[Any, ...]] = {}

    def add(self, event: ClientEvent) -> None:
        """Note that a transaction has begun or ended."""
        self._position += 1
        if event.type == INVOKE:
            index = self._pending[event.process] = len(self.history)
            begun = Operation(event.process, event.f, event.value, None, INFO, self._position, None)
            self.history.append(begun)
            self._writers.update(dict.fromkeys(self._appends(index), index))
            return
        index = self._pending.pop(event.process)
        self.history[index] = replace(
            self.history[index],
            status=event.type,
            result=event.value if event.type == OK else None,
            back=None if event.type == INFO else self._position,
        )
        for key, values in self._reads(index):
            self._note_read(key, values)
        if event.type == OK:
            self._take_effect(index)

    def find_anomaly(self) -> Anomaly | None:
        """Return the first anomaly that the level forbids, or None."""
        recent = [self._without_settled_values(index) for index in sorted(self._unsettled)]
        if find_anomalies(recent, self._level, LIST_APPEND):
            return next(iter(find_anomalies(self.history, self._level, LIST_APPEND)), None)
        self._settle()
        return None

    def _appends(self, index: int) -> list[tuple[Any, Any]]:
        return [(key, value) for f, key, value in steps_of(self.history[index]) if f == APPEND]

    def _reads(self, index: int) -> list[tuple[Any, tuple[Any, ...]]]:
        steps = steps_of(self.history[index]) if has_result(self.history[index]) else ()
        return [(key, values or ()) for f, key, values in steps if f == READ]

    def _note_read(self, key: object, values: tuple[Any, ...]) -> None:
        settled = self._settled.get(key, ())
        if values[: len(settled)] != settled:
            self._settled, self._unsettled, settled = {}, [*self._effective], ()
        for value in values[len(settled) :]:
            if (key, value) in self._writers:
                self._take_effect(self._writers[key, value])
        self._longest[key] = max(self._longest.get(key, ()), values, key=len)

    def _take_effect(self, index: int) -> None:
        if index not in self._effective:
            self._effective[index] = None
            self._unsettled.append(index)

    def _without_settled_values(self, index: int) -> Operation:
        whole = self.history[index]
        if not has_result(whole):
            return whole
        steps = [
            (f, key, value[len(self._settled.get(key, ())) :] if f == READ and value else value)
            for f, key, value in steps_of(whole)
        ]
        return replace(whole, result=tuple(steps))

    def _settle(self) -> None:
        """Settle as many transactions as possible, such that the others have seen all their values."""
        for count, lengths in reversed([*self._find_closed_beginnings()]):
            later = (read for index in self._unsettled[count:] for read in self._reads(index))
            if all(len(values) >= lengths[key] for key, values in later):
                del self._unsettled[:count]
                self._settled = {key: self._longest[key][:size] for key, size in lengths.items()}
                return

    def _find_closed_beginnings(self) -> Iterator[tuple[int, Counter[Any]]]:
        """Yield each number of oldest transactions that have appended exactly the beginning of every list
        and have read no more than that, with the lengths of these beginnings.
        """
        lengths = Counter({key: len(values) for key, values in self._settled.items()})
        reached = lengths.copy()
        for count, index in enumerate(self._unsettled[:-RECENT], 1):
            if index in self._pending.values():
                return
            previous: dict[Any, int] = {}
            for key, value in self._appends(index):
                try:  # A transaction's values must have been read, and in their order.
                    start = previous.get(key, len(self._settled.get(key, ())))
                    previous[key] = self._longest.get(key, ()).index(value, start) + 1
                except ValueError:
                    return
                lengths[key] += 1
                reached[key] = max(reached[key], previous[key])
            for key, values in self._reads(index):
                reached[key] = max(reached[key], len(values))
            if reached == lengths:
                yield count, lengths.copy()
