"""Check a register whose written values are unique, without any search.

The *zone* of a value lies between the earliest end and the latest beginning of its write and its reads. A
history is linearizable unless each of two values has an operation that ended before one of the other began
(Gibbons and Korach, Testing Shared Memories, SIAM J. Computing 1997). A write with an unknown outcome has
no end, so it constrains nothing until it is read.
"""

from __future__ import annotations

from typing import NamedTuple


class Zone(NamedTuple):
    value: object
    first_end: int
    last_beginning: int
    last_end: int


class Zones:
    """The zones of one register, which holds `initial` at first. Positions in the history count from 1."""

    def __init__(self, initial: object = None) -> None:
        self._zones = {initial: Zone(initial, 0, 0, 0)}  # in the order of `last_end`

    def __contains__(self, value: object) -> bool:
        return value in self._zones

    def remove(self, value: object) -> None:
        del self._zones[value]

    def add(self, value: object, began: int, ended: int, since: int | None = None) -> Zone | None:
        """Note that a value was current at some time between two positions, of which `ended` is the
        latest so far. Return the zone of another value that rules this out, or None.

        `since` is the earliest end among the value's operations, if not all of them have been added.
        """
        known = self._zones.pop(value, None) or Zone(value, ended, began, ended)
        first_end = known.first_end if since is None else since
        zone = Zone(value, first_end, max(known.last_beginning, began), ended)
        self._zones[value] = zone
        for other in reversed(self._zones.values()):
            if other.last_end < zone.first_end:
                break
            is_before = other.first_end < zone.last_beginning
            if other is not zone and is_before and zone.first_end < other.last_beginning:
                return other
        return None
