"""Notice a value that keeps disappearing from a server's reads, as when one of its replicas is wrong."""

from __future__ import annotations

from collections.abc import Collection

SETTLING_READS = 15
"""After so many equal reads in a row, a value is back for good or lost for good. A replica that gives a third
of the answers stays hidden for so long once in 400 times."""


class RelapseWatch:
    """Follows the reads of one server since the last fault.

    Attributes:
        value: One that a read had, a later one lacked, and a still later one had again, if any.
    """

    def __init__(self) -> None:
        self.value: int | None = None
        self._present: Collection[int] = ()
        self._vanished: set[int] = set()
        self._equal_reads = 0

    def note(self, present: Collection[int], missing: Collection[int]) -> None:
        """Note what a read has returned, and which of the values that were due it lacks."""
        before = self._present
        self._present = present
        self._vanished.update(value for value in missing if value in before)
        if self.value is None:
            returned = self._vanished.intersection(present)
            self.value = min(returned, default=None)
            self._equal_reads = 0
            return
        has_changed = (self.value in present) != (self.value in before)
        self._equal_reads = 0 if has_changed else self._equal_reads + 1
        if self._equal_reads >= SETTLING_READS:
            self.value = None
            self._vanished.clear()
