"""Follow the registers that have returned an old value, until it is known whether the newer one still exists.

The checker tells a stale read from a lost write by that. The client has a copy of this file, since it must
not overwrite such a register meanwhile. Positions are numbers that grow with the history.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass, field


@dataclass(eq=False)
class MissingValue:
    """A value that has taken effect, although a later read has returned an older one.

    Attributes:
        server: The server of that read.
        since: The position at which that read has ended.
        lacking: The servers whose latest read has returned an older value.
        having: The servers whose latest read has returned this one.
        has_returned: Whether the value turned out to exist, so that the read was only stale.
    """

    key: str
    value: int
    server: str
    since: int
    lacking: dict[str, None] = field(default_factory=dict)
    having: set[str] = field(default_factory=set)
    has_returned: bool = False


class MissingValues:
    """The state of all registers of one run. `open` has at most one missing value of each key."""

    def __init__(self) -> None:
        self.open: dict[str, MissingValue] = {}
        self._began: dict[int, int] = {}
        """Where the write of each value began."""
        self._took_effect: dict[int | None, int] = {None: 0}
        """Where each value was first acknowledged or read."""
        self._newest = defaultdict[str, list[tuple[int, int]]](list)
        """For each key and position, the newest of the values that had taken effect."""

    def begin_write(self, value: int, position: int) -> None:
        self._began[value] = position

    def note_effect(self, key: str, value: int, position: int) -> None:
        """Note that a value has been acknowledged or read."""
        if value in self._took_effect or value not in self._began:
            return
        self._took_effect[value] = position
        newest = self._newest[key]
        if not newest or self._began[newest[-1][1]] < self._began[value]:
            newest.append((position, value))

    def note_read(self, server: str, key: str, value: int | None, began: int, ended: int) -> None:
        if value is not None:
            self.note_effect(key, value, ended)
        missing = self.open.get(key)
        if missing is None:
            newest = self._newest[key]
            earlier = bisect_left(newest, (began,))
            if earlier and self._is_older(value, expected := newest[earlier - 1][1]):
                self.open[key] = MissingValue(key, expected, server, ended, {server: None})
        elif began < missing.since:
            return  # It overlaps the wrong read, and so says nothing about the time after that.
        elif self._is_older(value, missing.value):
            missing.lacking[server] = None
            missing.having.discard(server)
        elif value != missing.value:
            del self.open[key]  # Another write has replaced the evidence.
        else:
            missing.lacking.pop(server, None)
            missing.having.add(server)
            # That another server has it shows little: that may be a deposed leader, which is yet to drop it.
            if server == missing.server:
                self._note_return(missing)

    def _is_older(self, value: int | None, other: int) -> bool:
        """Return whether a value had taken effect before another one was written.

        Reads cannot order two concurrent writes here, since any of them may be the stale one.
        """
        is_known = value != other and value in self._took_effect
        return is_known and self._took_effect[value] < self._began[other]

    def forget_reads(self, server: str) -> None:
        """Note that what a server has returned so far is out of date."""
        for missing in self.open.values():
            missing.lacking.pop(server, None)
            missing.having.discard(server)

    def note_recovery(self) -> None:
        """Note that all servers which take reads have returned every key since the last fault."""
        for missing in [*self.open.values()]:
            if missing.having and not missing.lacking:
                self._note_return(missing)

    def _note_return(self, missing: MissingValue) -> None:
        missing.has_returned = True
        del self.open[missing.key]
