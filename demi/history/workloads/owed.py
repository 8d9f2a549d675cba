"""Track the acknowledged writes that reads must return. A key is "owed" until a read has returned it.

After a fault, every key is owed. Once all have been returned and every server serves again, so are the writes
up to that moment, which shows that new writes still arrive. From then on, each read owes the writes that
preceded the read before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from demi.core.operations import Call

ANY_SERVER = ""


class OwedWrites:
    """Positions count the events of a history. A set or a queue has the one key None.

    Attributes:
        until: The writes up to this position must be read back before the run can pass.
        is_recovered: Whether that is the moment of the recovery, and no longer that of the fault.
        unread: The keys that each server, and `ANY_SERVER`, has not returned since then.
        frozen_at: While something is missing, no later write becomes due. Otherwise a replica that always
            lags a little would never stop owing, and so would miss its deadline.
    """

    def __init__(self, servers: Sequence[str]) -> None:
        self.until, self.is_recovered = 0, False
        self.unread: dict[str, dict[object, None]] = {one: {} for one in (*servers, ANY_SERVER)}
        self.frozen_at: int | None = None
        self._written_at: dict[object, int] = {}

    def note_fault(self, position: int) -> None:
        self.is_recovered, self.frozen_at = False, None
        self._owe(0, position)

    def note_recovery(self, position: int) -> None:
        self.is_recovered = True
        self._owe(self.until, position)

    def note_load(self, position: int) -> None:
        """Owe the writes of a burst, or of a list of operations, that has just ended."""
        self.is_recovered = False
        self._owe(self.until, position)

    def _owe(self, since: int, until: int) -> None:
        keys = [key for key, position in self._written_at.items() if position > since]
        self.until = until
        for unread in self.unread.values():
            unread.update(dict.fromkeys(keys))

    def retract(self, server: str) -> None:
        """Owe all keys again, since a server that lacked something has stopped taking reads."""
        for reader in server, ANY_SERVER:
            self.unread[reader].update(dict.fromkeys(self._written_at))

    def note_success(self, call: Call, read: Iterable[object], written: Iterable[object]) -> None:
        self._written_at.update(dict.fromkeys(written, call.ended))
        if call.began > self.until:
            for key in read:
                self.unread[call.server].pop(key, None)
                self.unread[ANY_SERVER].pop(key, None)

    def find_due(self, read: Call, previous: int) -> int:
        """Return up to which position a read must show the writes, given where the one before it began."""
        return min(read.began, self.frozen_at or read.began, max(previous, self.until))
