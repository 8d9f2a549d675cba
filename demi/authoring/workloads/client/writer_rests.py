"""Let the writers of a user's workload rest while its function `eventually` is not satisfied.

The rounds go on meanwhile. Their writes are not performed, and the generator sees them fail.
"""

from __future__ import annotations

import contextlib

from demi.authoring.workloads.client.schedule import has_fault, read_clock
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.clusters.client_lines import WRITERS_RESTED, is_read_only

PERIODS_BEFORE_REST = 3
"""Writes are what makes a fault harmful, so they go on for so long after a wrong read. It is a guess."""


class WriterRests(Extension):
    """Reads the client's own log with the checker that demi uses, and so knows what that waits for."""

    def __init__(self, performer: Performer) -> None:
        # Such a workload has imported demi already. Other clients run without it.
        from demi.history.workloads.checker import Promises
        from demi.history.workloads.settling import SettlingChecker

        super().__init__(performer)
        eventually = performer.operations.load_workload().eventually
        servers, operations = self.plan["endpoints"], [*self.plan["kinds"]]
        self._checker = SettlingChecker(servers, Promises(), operations, lambda _: None, eventually)
        self._work_until, self._seconds = 0.0, self.plan["recovery"]
        self._rest_until: float | None = None
        self._changes = 0
        self.schedule.on_line, self.schedule.holds_writes = self._add_line, self._holds_writes
        self.schedule.has_wrong_read = lambda: self._checker.settling.wrong is not None

    def _add_line(self, line: str) -> None:
        with contextlib.suppress(Exception):  # demi reports the error of a checker itself.
            self._checker.add_line(line)

    def _has_backlog_shrunk(self) -> bool:
        """Each write explains one change of a result. Any more come from a clock or the like."""
        earlier, self._changes = self._changes, self._checker.settling.changes_at_rest
        if self._changes <= earlier or not self._checker.load.has_added:
            return False
        return self._changes <= sum(not is_read_only(call.name) for call in self._checker.calls)

    def _holds_writes(self) -> bool:
        if has_fault():
            self._checker.note_fault()
        now, settling = read_clock(), self._checker.settling
        if settling.wrong is None or not self._checker.load.is_steady:
            self._work_until = now + PERIODS_BEFORE_REST * self.plan["period"]
            self._rest_until, self._seconds = None, self.plan["recovery"]
        elif self._rest_until is None:
            # Only writes can show that an outage is over, or that it lasts.
            if now >= self._work_until and settling.needs_rest and not self._checker.find_outage():
                self._rest_until = now + self._seconds
        elif self._has_backlog_shrunk():
            self._rest_until = max(self._rest_until, now + self.plan["recovery"])
        elif now >= self._rest_until and not settling.right_reads:
            self.schedule.log(*WRITERS_RESTED.split(" ", 1))
            # A run that has missed an assumed limit is followed for longer.
            self._rest_until, self._seconds = None, 2 * self._seconds
        return self._rest_until is not None
