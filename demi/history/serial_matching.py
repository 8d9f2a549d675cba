"""Compare the values of two runs, allowing for generated values and renumbered rows."""

from __future__ import annotations

import re
from collections.abc import Hashable
from http import HTTPStatus
from typing import Any

from demi.history.serial import (
    TABLE,
    HttpResult,
)

TRIES_MAX = 50_000  # values that are compared for one order; more is an answer with too many ways
_TIME = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?")
_NUMBERED = re.compile(r"(^|_)(id|pk)s?$|[a-z]I[dD]$")
_LINK = re.compile(r"(https?://[^/\s]+)?(/[\w.~%-]*)+(\?\S*)?")


def find_differences(value: object, other: object, place: str, found: set[str]) -> None:
    """Add to `found` the paths at which two JSON values differ. Differing keys are recorded as `PATH{}`."""
    if isinstance(value, dict) and isinstance(other, dict):
        if value.keys() != other.keys():
            found.add(place + "{}")
        for name in value.keys() & other.keys():
            find_differences(value[name], other[name], f"{place}.{name}", found)
    elif isinstance(value, list) and isinstance(other, list):
        for x, y in zip(value, other, strict=False):
            find_differences(x, y, place + "[]", found)
    elif value != other or type(value) is not type(other):
        found.add(place)


Goals = tuple[Any, ...]
"""The comparisons still to do, as a linked list (seen, sequential, path, rest), or ().

A path that ends in `*` denotes two lists whose elements may be in any order.
"""


class RunMatcher:
    """Matches a run against one sequential run, response by response, with one consistent renaming of ids.

    Unordered lists can match in several ways, so after a mismatch all responses are matched again
    together.
    """

    def __init__(self, generated: set[str]) -> None:
        """Start with no ids renamed. `generated` holds the paths whose values vary between equal
        sequential runs.
        """
        self._generated = generated
        self._goals: list[tuple[object, object, str]] = []
        self._there: dict[tuple[str, Hashable], object] = {}
        self._back: dict[tuple[str, Hashable], object] = {}
        self._bound: list[tuple[tuple[str, object], tuple[str, object]]] = []
        self._tries = 0

    def add_pair(self, seen: HttpResult, serial: HttpResult) -> bool:
        """Return whether one more pair of responses also matches. Too costly a search counts as a match."""
        # A user who has deleted their own account gets 401 for the second DELETE.
        if _is_deleted(seen) and (_is_deleted(serial) or serial.status == HTTPStatus.UNAUTHORIZED):
            return True
        if seen.status != serial.status:
            return False
        goal = seen.body, serial.body, seen.operation
        self._goals.append(goal)
        self._tries = 0
        try:
            if self._solve((*goal, ())):
                return True
            if not self._matches_alone(*goal):
                return False
            self._undo(0)
            goals: Goals = ()
            for earlier in reversed(self._goals):
                goals = (*earlier, goals)
            return self._solve(goals)
        except _TooManyWaysError:
            return True

    def _matches_alone(self, seen: object, serial: object, place: str) -> bool:
        """Return whether two values match when no other renamings constrain them."""
        other = RunMatcher(self._generated)
        other._tries = self._tries
        try:
            return other._solve((seen, serial, place, ()))
        finally:
            self._tries = other._tries

    def _solve(self, goals: Goals) -> bool:
        """Return whether all goals match, by backtracking. New renamings are kept only on success."""
        begin = len(self._bound)
        while goals:
            self._tries += 1
            if self._tries > TRIES_MAX:
                raise _TooManyWaysError
            seen, serial, place, goals = goals
            if place[-1:] == "*":
                if self._match_unordered(seen, serial, place, goals):
                    return True
            elif isinstance(seen, dict) and isinstance(serial, dict):
                if seen.keys() == serial.keys():
                    for name, value in seen.items():
                        goals = (value, serial[name], f"{place}.{name}", goals)
                    continue
                if place + "{}" in self._generated:  # its keys are
                    both = [
                        [[name, mapping[name]] for name in mapping] for mapping in (seen, serial)
                    ]
                    goals = (*both, place + "*", goals)
                    continue
            elif isinstance(seen, list | tuple) and isinstance(serial, list | tuple):
                goals = (list(seen), list(serial), place + "*", goals)
                continue
            elif self._same(seen, serial, place):
                continue
            self._undo(begin)
            return False
        return True

    def _match_unordered(
        self, seen: list[object], serial: list[object], place: str, goals: Goals
    ) -> bool:
        """Return whether two lists match in some order, such that the remaining goals also match."""
        if len(seen) != len(serial):
            return False
        left = list(serial)
        unlike = []
        for index, item in enumerate(seen):
            if item in left:
                left.remove(item)
            else:
                unlike.append(index)
        if not unlike and self._solve(goals):
            return True
        inside = place[:-1] + "[]"
        fits: dict[int, list[int]] = {}  # what has few ways to fit comes first
        for index in unlike:
            fits[index] = [
                n
                for n, candidate in enumerate(serial)
                if self._matches_alone(seen[index], candidate, inside)
            ]
            if not fits[index]:
                return False
        index = min(fits, key=lambda position: len(fits[position]), default=0)
        rest = seen[:index] + seen[index + 1 :]
        for n in fits.get(index, range(len(serial))):
            others = serial[:n] + serial[n + 1 :]
            if self._solve((seen[index], serial[n], inside, (rest, others, place, goals))):
                return True
        return False

    def _undo(self, begin: int) -> None:
        """Remove all renamings made after the first `begin`."""
        for there, back in self._bound[begin:]:
            del self._there[there], self._back[back]
        del self._bound[begin:]

    def _bind(self, kind: str, seen: object, serial: object) -> bool:
        """Map an id of one run to an id of the other, and return whether that is consistent."""
        there = (kind, seen)
        back = (kind, serial)
        if there in self._there or back in self._back:
            return bool(self._there.get(there) == serial and self._back.get(back) == seen)
        self._there[there] = serial
        self._back[back] = seen
        self._bound.append((there, back))
        return True

    def _same(self, seen: object, serial: object, place: str) -> bool:
        """Return whether two scalar values match, allowing for generated values and renumbered rows."""
        field = place.rpartition(".")[2]
        if place in self._generated:
            if isinstance(seen, str) and isinstance(serial, str):
                return self._same_text(seen, serial)
            return (seen is None) == (serial is None)
        if isinstance(seen, bool) or isinstance(serial, bool):
            return seen is serial
        if isinstance(seen, int) and isinstance(serial, int) and _NUMBERED.search(field):
            return self._bind(_id_namespace(place, field), seen, serial)
        if isinstance(seen, str) and isinstance(serial, str) and _LINK.fullmatch(seen):
            pieces = re.split(r"(\d+)", seen)
            other = re.split(r"(\d+)", serial)
            return pieces[::2] == other[::2] and all(
                self._bind(place, x, y) for x, y in zip(pieces[1::2], other[1::2], strict=True)
            )
        return bool(seen == serial)

    def _same_text(self, seen: str, serial: str) -> bool:
        """Return whether two generated strings match, ignoring timestamps and renaming long tokens."""
        seen, serial = (_TIME.sub("TIME", original) for original in (seen, serial))
        if seen == serial:
            return True
        if not re.search(r"\s\S+\s|<\w", seen):
            return self._bind("", seen, serial)
        pieces, other = (re.findall(r"\w+|[^\w\s]", text) for text in (seen, serial))
        return len(pieces) == len(other) and all(
            x == y or (min(len(x), len(y)) > SHORT_WORD and self._bind("", x, y))
            for x, y in zip(pieces, other, strict=True)
        )


def _is_deleted(answer: HttpResult) -> bool:
    """Return whether a DELETE response means that the object is gone, whoever deleted it."""
    return answer.operation.startswith("DELETE ") and (
        200 <= answer.status < 300 or answer.status in (404, 410)
    )


SHORT_WORD = 4  # letters: too short to be a token


class _TooManyWaysError(Exception):
    """Matching is abandoned, because unordered lists can be paired in too many ways."""


def _id_namespace(place: str, field: str) -> str:
    """Return the namespace of an id: the table that its column refers to, or else its path."""
    if not place.startswith(TABLE):
        return place
    word = re.sub(r"_?(ids?|pk|Id|ID)$", "", field)
    table = place[len(TABLE) :].partition("[")[0]
    return TABLE + (word or table).lower().rstrip("s")
