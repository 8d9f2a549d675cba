"""Decide when the function `eventually` of a user's workload is satisfied, and when it has had its chance.

While clients write, a system that lags is wrong at nearly every read, and one that flickers is right at some.
So after a wrong read the writers rest, and many reads in a row have to be right.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from demi.core.clusters.client_lines import OK, WRITERS_RESTED, is_read_only
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.history.workloads.functions import FunctionChecker
from demi.history.workloads.relapses import SETTLING_READS

ROUNDS_AFTER_REST = 4
"""After a rest in vain, the clients make about so many rounds, in case only a write helps. A guess."""


class Settling:
    """Follows the verdicts since the last fault, or the last change of the load.

    Attributes:
        wrong: The latest verdict against a read, until that is settled.
        right_reads: How many reads have been right since then.
        changes_at_rest: How often a read has returned something new, although no client had written.
    """

    def __init__(self, server_count: int, operation_count: int) -> None:
        self._needed_reads = SETTLING_READS * server_count
        self._calls_after_rest = ROUNDS_AFTER_REST * operation_count * server_count
        self.wrong: Detail | None = None
        self.right_reads = self.changes_at_rest = 0
        self._results = defaultdict[str, set[str]](set)
        """What each read has returned since the last write."""
        self._calls_left: int | None = None
        self._was_right_at_rest = self._needs_writes = self.has_had_chance = False

    @property
    def needs_rest(self) -> bool:
        return self.wrong is not None and not self._calls_left

    def note_write(self, verdict: Detail | None) -> None:
        self._was_right_at_rest = False
        self._results.clear()
        self._note_call(verdict)

    def note_read(self, read: Call, verdict: Detail | None) -> None:
        results = self._results[f"{read.server} {read.text}"]
        if results and read.response not in results:
            self.changes_at_rest += 1
        results.add(read.response)
        if verdict is None:
            self.right_reads = self.right_reads + 1
            self._was_right_at_rest = True
        else:
            self.right_reads = 0
            self.wrong = verdict
        self._note_call(verdict)

    def note_vain_rest(self) -> None:
        """If no read was right during the rest, nothing flickers, and one right verdict is enough."""
        self._calls_left, self._needs_writes = self._calls_after_rest, not self._was_right_at_rest

    def _note_call(self, verdict: Detail | None) -> None:
        if self._calls_left:
            self._calls_left -= 1
            self.has_had_chance |= not self._calls_left
        if self.right_reads >= self._needed_reads or (self._needs_writes and verdict is None):
            self.wrong = None
            self._calls_left = None
            self._needs_writes = self.has_had_chance = False


class SettlingChecker(FunctionChecker):
    """The checker of a workload that has `eventually`, and an operation that only reads."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._start_anew()

    def _start_anew(self) -> None:
        self.settling = Settling(len(self.members), len(self.operations))

    def add_line(self, line: str) -> None:
        if line == WRITERS_RESTED:
            self.settling.note_vain_rest()
        super().add_line(line)

    def forget_service(self) -> None:
        super().forget_service()
        self._start_anew()

    def note_load_change(self) -> None:
        self._start_anew()

    def end(self, call: Call) -> Detail | None:
        anomaly = super().end(call)
        if not is_read_only(call.name):
            self.settling.note_write(super().find_loss())
        elif call.status == OK:
            self.settling.note_read(call, super().find_loss())
        return anomaly

    def find_loss(self) -> Detail | None:
        return super().find_loss() or self.settling.wrong

    def shows(self, call: Call, loss: Detail) -> bool:
        is_decided = self.settling.has_had_chance
        return is_decided and super().find_loss() is not None and super().shows(call, loss)
