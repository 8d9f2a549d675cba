"""Follow the load that demi adds or takes away, so that it never counts against a server.

No deadline runs during a burst, or while the steady clients are quiet. Each starts anew afterwards, and again
whenever the servers have worked off more of what bursts and requests have left them. A server that was away
during a fill may give no sign of its progress, so it gets time for each write that it has missed.
"""

from __future__ import annotations

from math import inf

from demi.core.clusters.client_lines import (
    BURST_BEGINNING,
    BURST_END,
    COMPACTS,
    FILL_BEGINNING,
    FILL_END,
    FILL_OVER,
    QUIET_BEGINNING,
    QUIET_END,
)
from demi.core.invariant import Detail

SECONDS_PER_MISSED_WRITE = 0.1
"""The slowest leaders send one entry with each heartbeat."""


class OwnLoad:
    """The state of one run.

    Attributes:
        changes: How often a burst or a break has begun or ended.
        has_added: Whether there has been a burst or a request, so that the servers may be behind.
        progress: How often their backlog has shrunk since then.
        is_filling: Whether a fill is making its writes.
        missed_writes: Those of fills that are in no snapshot, until all servers have recovered.
    """

    def __init__(self) -> None:
        self.changes = self.progress = 0
        self.has_added = self._is_quiet = self._is_in_burst = False
        self.is_filling = False
        self.missed_writes = 0
        self.finished_fills = 0
        self._least_unread = inf
        self._newest_missing = -inf

    @property
    def grace_seconds(self) -> float:
        """The time that a server may need to catch up, beyond any limit."""
        return round(self.missed_writes * SECONDS_PER_MISSED_WRITE)

    @property
    def is_steady(self) -> bool:
        return not (self._is_quiet or self._is_in_burst)

    def add_line(self, line: str) -> bool:
        """Return whether a line of the client has changed the load."""
        if line in (QUIET_BEGINNING, QUIET_END):
            self._is_quiet = line == QUIET_BEGINNING
        elif line == BURST_END or line.startswith(BURST_BEGINNING):
            self._is_in_burst = line != BURST_END
            self.has_added = True
        elif line == FILL_BEGINNING or line.startswith(FILL_END):
            self.is_filling = line == FILL_BEGINNING
            self.has_added = True
        elif line == FILL_OVER:
            self.finished_fills += 1
        elif line.endswith(COMPACTS):
            self.missed_writes = 0
        else:
            return False
        self.changes += 1
        self.forget_backlog()
        return True

    def forget_backlog(self) -> None:
        self._least_unread = inf
        self._newest_missing = -inf

    def note_backlog(self, loss: Detail, unread: int) -> None:
        """Note what is missing now, and how many acknowledged values no read has returned.

        A backlog shrinks if that number reaches a new low, or if older values have appeared so that a newer
        one is reported. Neither can go on for ever, so a true loss still meets its deadline.
        """
        values = loss.evidence.values[:1] if loss.evidence else ()
        missing = max((one for one in values if isinstance(one, int)), default=-inf)
        if unread < self._least_unread or missing > self._newest_missing:
            self.progress += 1
        self._least_unread = min(unread, self._least_unread)
        self._newest_missing = max(missing, self._newest_missing)
