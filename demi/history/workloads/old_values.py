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
        is_certain: Whether it was written after the older one had taken effect. If only a read has ordered
            the two, that read may be the stale one, and so the value is not owed.
        has_returned: Whether the value turned out to exist, so that the read was only stale.
    """

    key: str
    value: int
    server: str
    since: int
    lacking: dict[str, None] = field(default_factory=dict)
    having: set[str] = field(default_factory=set)
    is_certain: bool = True
    has_returned: bool = False


class _Order:
    """An order of the values of each key, which tells the newest value at any position.

    A value is newer than another if it has a later position in `began`.
    """

    def __init__(self) -> None:
        self.began: dict[int, int] = {}
        self._newest = defaultdict[str, list[tuple[int, int]]](list)
        """For each key, the positions at which a newer value took effect, each with that value."""

    def offer(self, key: str, value: int, position: int) -> None:
        newest = self._newest[key]
        if not newest or self.began[newest[-1][1]] < self.began[value]:
            newest.append((position, value))

    def find_newest(self, key: str, position: int) -> int | None:
        newest = self._newest[key]
        earlier = bisect_left(newest, (position,))
        return newest[earlier - 1][1] if earlier else None


class MissingValues:
    """The state of all registers of one run. `open` has at most one missing value of each key."""

    def __init__(self) -> None:
        self.open: dict[str, MissingValue] = {}
        self._took_effect: dict[int | None, int] = {None: 0}
        """Where each value was first acknowledged or read."""
        self._by_writes = _Order()
        """The order in which the writes began."""
        self._by_reads = _Order()
        """An order that also ranks concurrent writes: a read that is not stale makes its value the newest."""

    def begin_write(self, value: int, position: int) -> None:
        self._by_writes.began[value] = position
        self._by_reads.began[value] = position

    def note_effect(self, key: str, value: int, position: int) -> None:
        """Note that a value has been acknowledged or read."""
        if value in self._took_effect or value not in self._by_writes.began:
            return
        self._took_effect[value] = position
        self._by_writes.offer(key, value, position)
        self._by_reads.offer(key, value, position)

    def _open_if_old(
        self, server: str, key: str, value: int | None, began: int, ended: int
    ) -> None:
        for is_certain, order in (True, self._by_writes), (False, self._by_reads):
            newest = order.find_newest(key, began)
            if newest is not None and self._is_older(value, newest, is_certain):
                missing = MissingValue(key, newest, server, ended, {server: None})
                missing.is_certain = is_certain
                self.open[key] = missing
                return
        if value is not None and value in self._by_reads.began:
            self._by_reads.began[value] = max(self._by_reads.began[value], began)
            self._by_reads.offer(key, value, ended)

    def note_read(self, server: str, key: str, value: int | None, began: int, ended: int) -> None:
        if value is not None:
            self.note_effect(key, value, ended)
        missing = self.open.get(key)
        if missing is None:
            self._open_if_old(server, key, value, began, ended)
        elif began < missing.since:
            return  # It overlaps the wrong read, and so says nothing about the time after that.
        elif self._is_older(value, missing.value, missing.is_certain):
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

    def _is_older(self, value: int | None, other: int, is_certain: bool) -> bool:
        """Return whether `value` had taken effect before the write of `other` began.

        Without `is_certain`, it is enough that it had taken effect before `other` was last read.
        """
        order = self._by_writes if is_certain else self._by_reads
        is_known = value != other and value in self._took_effect
        return is_known and self._took_effect[value] < order.began[other]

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
