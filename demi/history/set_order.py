"""Check a set without any search, if nothing is removed from it.

Such a history is linearizable exactly if, of any two reads, one contains the other, and each read has only
elements whose add has begun, and all that were there before it or before one of its own elements.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Hashable, Iterable, Sequence
from math import inf

from demi.history.operations import Operation, brief, list_by_return
from demi.history.versions import Contradiction


class SetOrder:
    """The adds and reads of one set, in order of invocation and without those that have failed."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self._calls: dict[Hashable, int] = {}  # the first add of each element
        for operation in operations:
            if operation.f == "add":
                self._calls.setdefault(operation.argument, operation.call)
        self._present: set[Hashable] = set()
        self._arrivals: list[Hashable] = []  # in the order in which they were acknowledged or read
        self._deadlines: list[int] = []  # the positions of those returns
        self._sizes: list[int] = []  # ascending
        self._reads: list[Operation] = []  # one of each of those sizes

    def can_decide(self) -> bool:
        """Return whether the set only grows."""
        return all(operation.f != "remove" for operation in self._operations)

    def find_contradiction(self) -> Contradiction | None:
        """Return None if the history is linearizable. `can_decide` must have returned True."""
        for now, operation in list_by_return(self._operations):
            if operation.f == "add":
                self._note_present((operation.argument,), now)
            elif reason := self._check_read(operation, now):
                return Contradiction(operation, reason)
        return None

    def _note_present(self, elements: Iterable[Hashable], now: int) -> None:
        for element in elements:
            if element not in self._present:
                self._present.add(element)
                self._arrivals.append(element)
                self._deadlines.append(now)

    def _check_read(self, read: Operation, now: int) -> str:
        """Return why no order explains a read, or ""."""
        if not isinstance(read.result, tuple | frozenset | None):
            return "it is no list of elements"
        elements = frozenset(read.result or ())
        # The adds of the other elements began before this read did.
        recent = elements.difference(self._arrivals[: bisect_left(self._deadlines, read.call)])
        if unknown := [element for element in recent if self._calls.get(element, inf) > now]:
            return f"no client has added {_name_one(unknown)}"
        began = max([read.call, *(self._calls[element] for element in recent)])
        owed = self._arrivals[: bisect_left(self._deadlines, began)]
        if not elements.issuperset(owed):
            return f"it lacks {_name_one(set(owed) - elements)}, which was added before"
        self._note_present(recent, now)
        return self._compare_reads(read, elements)

    def _compare_reads(self, read: Operation, elements: frozenset[Hashable]) -> str:
        """Compare a read with the next smaller and the next larger one, and return what is wrong, or ""."""
        place = bisect_left(self._sizes, len(elements))
        for index in range(max(place - 1, 0), min(place + 1, len(self._reads))):
            other = self._reads[index]
            theirs = other.result or ()
            if not (elements.issuperset(theirs) if index < place else elements.issubset(theirs)):
                return (
                    f"it has {_name_one(elements.difference(theirs))} without"
                    f" {_name_one(set(theirs) - elements)}, and {other.process} has read the opposite"
                )
        if self._sizes[place : place + 1] != [len(elements)]:
            self._sizes.insert(place, len(elements))
            self._reads.insert(place, read)
        return ""


def _name_one(elements: Collection[Hashable]) -> str:
    return min(brief(element) for element in elements)
