"""Compare the values of two runs, allowing for generated values and renumbered rows."""

from __future__ import annotations

import re
from typing import Any

from demi.history.serial import (
    TABLE,
    HttpResult,
)

TRIES_MAX = 50_000  # values that are compared for one order; more is an answer with too many ways
_TIME = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?")
_NUMBERED = re.compile(r"(^|_)(id|pk)s?$|[a-z]I[dD]$")
_LINK = re.compile(r"(https?://[^/\s]+)?(/[\w.~%-]*)+(\?\S*)?")


def find_differences(one: Any, other: Any, place: str, found: set[str]) -> None:
    """Places where two answers to the same requests differ.  A table whose keys do is `PLACE{}`."""
    if isinstance(one, dict) and isinstance(other, dict):
        if one.keys() != other.keys():
            found.add(place + "{}")
        for name in one.keys() & other.keys():
            find_differences(one[name], other[name], f"{place}.{name}", found)
    elif isinstance(one, list) and isinstance(other, list):
        for x, y in zip(one, other, strict=False):
            find_differences(x, y, place + "[]", found)
    elif one != other or type(one) is not type(other):
        found.add(place)


Goals = tuple[Any, ...]
"""What is left to compare: (seen, serial, place, other goals), or () for nothing.

A place that ends with `*` is that of two lists whose parts may be in any order."""


class RunMatcher:
    """One run against one serial run, answer by answer; names that correspond do so in all of them.

    Lists in another order may fit in many ways, so an answer that does not fit can be due to how an earlier
    one was fitted: then all are compared again together.
    """

    def __init__(self, generated: set[str]) -> None:
        self._generated = generated
        self._goals: list[tuple[Any, Any, str]] = []
        self._there: dict[tuple[str, Any], Any] = {}
        self._back: dict[tuple[str, Any], Any] = {}
        self._bound: list[tuple[tuple[str, Any], tuple[str, Any]]] = []
        self._tries = 0

    def also(self, seen: HttpResult, serial: HttpResult) -> bool:
        """Does this fit as well?  True also where it would take too long to find out."""
        if _says_gone(seen) and (_says_gone(serial) or serial.status == UNKNOWN):
            return True
        if seen.status != serial.status:
            return False
        goal = seen.body, serial.body, seen.operation
        self._goals.append(goal)
        self._tries = 0
        try:
            if self._solve((*goal, ())):
                return True
            if not self._alone(*goal):
                return False
            self._undo(0)
            goals: Goals = ()
            for one in reversed(self._goals):
                goals = (*one, goals)
            return self._solve(goals)
        except _TooManyWaysError:
            return True

    def _alone(self, seen: Any, serial: Any, place: str) -> bool:
        """Would it fit if nothing else had to?"""
        other = RunMatcher(self._generated)
        other._tries = self._tries
        try:
            return other._solve((seen, serial, place, ()))
        finally:
            self._tries = other._tries

    def _solve(self, goals: Goals) -> bool:
        """Does everything fit?  What was bound on the way stays bound only if so."""
        begin = len(self._bound)
        while goals:
            self._tries += 1
            if self._tries > TRIES_MAX:
                raise _TooManyWaysError
            seen, serial, place, goals = goals
            if place[-1:] == "*":
                if self._any_order(seen, serial, place, goals):
                    return True
            elif isinstance(seen, dict) and isinstance(serial, dict):
                if seen.keys() == serial.keys():
                    for name, value in seen.items():
                        goals = (value, serial[name], f"{place}.{name}", goals)
                    continue
                if place + "{}" in self._generated:  # its keys are
                    both = [[[name, one[name]] for name in one] for one in (seen, serial)]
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

    def _any_order(self, seen: list[Any], serial: list[Any], place: str, goals: Goals) -> bool:
        if len(seen) != len(serial):
            return False
        left, unlike = list(serial), []
        for at, one in enumerate(seen):
            if one in left:
                left.remove(one)
            else:
                unlike.append(at)
        if not unlike and self._solve(goals):
            return True
        inside = place[:-1] + "[]"
        fits: dict[int, list[int]] = {}  # what has few ways to fit comes first
        for at in unlike:
            fits[at] = [n for n, one in enumerate(serial) if self._alone(seen[at], one, inside)]
            if not fits[at]:
                return False
        at = min(fits, key=lambda one: len(fits[one]), default=0)
        rest = seen[:at] + seen[at + 1 :]
        for n in fits.get(at, range(len(serial))):
            others = serial[:n] + serial[n + 1 :]
            if self._solve((seen[at], serial[n], inside, (rest, others, place, goals))):
                return True
        return False

    def _undo(self, begin: int) -> None:
        for there, back in self._bound[begin:]:
            del self._there[there], self._back[back]
        del self._bound[begin:]

    def _bind(self, kind: str, seen: Any, serial: Any) -> bool:
        """Let a name of one run stand for one of the other, from now on."""
        there, back = (kind, seen), (kind, serial)
        if there in self._there or back in self._back:
            return bool(self._there.get(there) == serial and self._back.get(back) == seen)
        self._there[there], self._back[back] = serial, seen
        self._bound.append((there, back))
        return True

    def _same(self, seen: Any, serial: Any, place: str) -> bool:
        """Two values that have no parts."""
        field = place.rpartition(".")[2]
        if place in self._generated:
            if isinstance(seen, str) and isinstance(serial, str):
                return self._same_text(seen, serial)
            return (seen is None) == (serial is None)
        if isinstance(seen, bool) or isinstance(serial, bool):
            return seen is serial
        if isinstance(seen, int) and isinstance(serial, int) and _NUMBERED.search(field):
            return self._bind(_thing(place, field), seen, serial)
        if isinstance(seen, str) and isinstance(serial, str) and _LINK.fullmatch(seen):
            one, other = re.split(r"(\d+)", seen), re.split(r"(\d+)", serial)
            return one[::2] == other[::2] and all(
                self._bind(place, x, y) for x, y in zip(one[1::2], other[1::2], strict=True)
            )
        return bool(seen == serial)

    def _same_text(self, seen: str, serial: str) -> bool:
        """Times say nothing.  In a sentence or page, only long words may have been generated."""
        seen, serial = (_TIME.sub("TIME", one) for one in (seen, serial))
        if seen == serial:
            return True
        if not re.search(r"\s\S+\s|<\w", seen):
            return self._bind("", seen, serial)
        one, other = (re.findall(r"\w+|[^\w\s]", text) for text in (seen, serial))
        return len(one) == len(other) and all(
            x == y or (min(len(x), len(y)) > SHORT_WORD and self._bind("", x, y))
            for x, y in zip(one, other, strict=True)
        )


UNKNOWN = 401  # what who has deleted himself is answered


def _says_gone(answer: HttpResult) -> bool:
    """Two that delete the same thing may both be told that they did."""
    return answer.operation.startswith("DELETE ") and (
        200 <= answer.status < 300 or answer.status in (404, 410)
    )


SHORT_WORD = 4  # letters: too short to be a token


class _TooManyWaysError(Exception):
    """The comparison is given up."""


def _thing(place: str, field: str) -> str:
    """Of what a number of a row is one.

    Columns name tables (`user_id`, `users`); in answers, each place has numbers of its own.
    """
    if not place.startswith(TABLE):
        return place
    word = re.sub(r"_?(ids?|pk|Id|ID)$", "", field)
    table = place[len(TABLE) :].partition("[")[0]
    return TABLE + (word or table).lower().rstrip("s")
