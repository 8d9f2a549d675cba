"""Track the acknowledged writes that reads must return. A key is "owed" until a read has returned it.

After a fault, every key is owed. Once all have been returned and every server serves again, so are the writes
up to that moment, which shows that new writes still arrive. From then on, each read owes the writes that
preceded the read before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from demi.core.clusters.client_lines import FAILS, UNKNOWN
from demi.core.clusters.operations import Call

ANY_SERVER = ""


class OwedWrites:
    """Positions count the events of a history. A set or a queue has the one key None.

    Attributes:
        until: The writes up to this position must be read back before the run can pass.
        is_recovered: Whether that is the moment of the recovery, and no longer that of the fault.
        unread: The keys that each server, and `ANY_SERVER`, has not returned since then.
        frozen_at: While something is missing, no later write becomes due. Otherwise a replica that always
            lags a little would never stop owing, and so would miss its deadline.
        has_registers: Whether the keys are linearizable. A register cannot lag, so one read after the last
            fault is enough on each server, and one after the last write on any.
    """

    def __init__(self, servers: Sequence[str]) -> None:
        self.until = 0
        self.is_recovered = False
        self.unread: dict[str, dict[object, None]] = {one: {} for one in (*servers, ANY_SERVER)}
        self.frozen_at: int | None = None
        self.has_registers = False
        self._written_at: dict[object, int] = {}
        self._read_at: dict[tuple[str, object], int] = {}
        """Where the latest read of a register has begun on each server, if that was after the last fault."""
        self._last_fault = 0
        self._doubtful: set[object] = set()
        """The registers whose only writes have had an unknown outcome, and have never been read."""

    def note_fault(self, position: int) -> None:
        self.is_recovered = False
        self.frozen_at = None
        self._last_fault = position
        self._read_at.clear()
        self._owe(0, position)

    def note_recovery(self, position: int) -> None:
        self.is_recovered = True
        self._owe(self.until, position)

    def note_load(self, position: int) -> None:
        """Owe the writes of a burst, a request or a list of operations that has just ended."""
        self.is_recovered = False
        self._owe(self.until, position)

    def _owe(self, since: int, until: int) -> None:
        keys = [key for key, position in self._written_at.items() if position > since]
        self.until = until
        for reader, unread in self.unread.items():
            unread.update((key, None) for key in keys if not self._has_returned(reader, key))

    def _has_returned(self, reader: str, key: object) -> bool:
        since = self._written_at.get(key, 0) if reader == ANY_SERVER else 0
        return self._read_at.get((reader, key), 0) > since

    def retract(self, server: str) -> None:
        """Owe all keys again, since a server that lacked something has stopped taking reads."""
        for reader in server, ANY_SERVER:
            self.unread[reader].update(dict.fromkeys(self._written_at))

    def owe_again(self, keys: Iterable[object]) -> None:
        """Owe some registers anew, since the reads that have lacked them were excused wrongly."""
        for key in keys:
            self._read_at.pop((ANY_SERVER, key), None)
            self.unread[ANY_SERVER][key] = None

    def note_success(self, call: Call, read: Iterable[object], written: Sequence[object]) -> None:
        self._written_at.update(dict.fromkeys(written, call.ended))
        if self.has_registers:
            self._doubtful.difference_update(written)
            for key in read:
                self._note_register(call, key)
        elif call.began > self.until:
            for key in read:
                self.unread[call.server].pop(key, None)
                self.unread[ANY_SERVER].pop(key, None)

    def note_failure(self, call: Call) -> None:
        """Servers may disagree about a register whose write has an unknown outcome, so it is owed too."""
        if not self.has_registers:
            return
        if call.name == "write" and call.status == UNKNOWN and call.key not in self._written_at:
            self._written_at[call.key] = call.ended
            self._doubtful.add(call.key)
        elif call.name == "read" and call.status == FAILS and call.key in self._doubtful:
            self._note_register(
                call, call.key
            )  # Some operations raise for a key that does not exist.

    def _note_register(self, read: Call, key: object) -> None:
        if read.result is not None and key in self._doubtful:
            self._doubtful.remove(key)
            for reader, unread in self.unread.items():  # From now on, all must have it.
                self._read_at.pop((reader, key), None)
                unread[key] = None
        if read.began <= self._last_fault:
            return
        for reader in read.server, ANY_SERVER:
            self._read_at[reader, key] = max(read.began, self._read_at.get((reader, key), 0))
            if read.began > self.until or self._has_returned(reader, key):
                self.unread[reader].pop(key, None)

    def find_due(self, read: Call, previous: int) -> int:
        """Return up to which position a read must show the writes, given where the one before it began."""
        return min(read.began, self.frozen_at or read.began, max(previous, self.until))
