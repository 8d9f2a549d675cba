"""Check the reads that follow a silence of the clients. Like Maelstrom's final reads, they must be right."""

from __future__ import annotations

from dataclasses import replace

from demi.core.clusters.operations import Call
from demi.core.invariant import Detail, Severity
from demi.targets.maelstrom.generators import SILENCE_BEGINNING, SILENCE_END, SILENT_SECONDS

AFTER_FAULTS = (
    f"the nodes must catch up within {SILENT_SECONDS:g} s of a repair and without being read, as in"
    " Maelstrom; --recovery states your own limit"
)


class FinalReads:
    """Knows which reads are final, and keeps the wrong ones until their nodes have caught up.

    A node that never does so has lost data, which says more and is reported in their place.
    """

    def __init__(self) -> None:
        self._began_at: int | None = None
        """The position at which the latest silence has begun, unless a fault has followed."""
        self._ended_at: int | None = None
        self._readers: set[str] = set()
        self._has_had_fault = False
        self.wrong: dict[str, Detail] = {}
        """The first wrong final read of each node."""
        self.violation: Detail | None = None

    def add_line(self, line: str, position: int) -> None:
        if line == SILENCE_BEGINNING:
            self._began_at = position
            self._ended_at = None
            self._readers.clear()
        elif line == SILENCE_END:
            self._ended_at = position

    def note_fault(self) -> None:
        self._began_at = None
        self._has_had_fault = True

    def claim(self, read: Call) -> int | None:
        """If a successful read is its node's final one, return up to which position writes are due."""
        if self._ended_at is None or read.began <= self._ended_at or read.server in self._readers:
            return None
        self._readers.add(read.server)
        return self._began_at

    def note_wrong(self, read: Call, wrong: Detail) -> None:
        text = f"{wrong.text} after {SILENT_SECONDS:g} silent seconds; only a later read is right"
        found = replace(wrong, text=text)
        if self._has_had_fault:  # demi's faults are not Maelstrom's, and a node may back off.
            key = f"{wrong.key} after a repair"
            found = replace(found, key=key, condition=AFTER_FAULTS, severity=Severity.POSSIBLE)
        self.wrong.setdefault(read.server, found)

    def note_caught_up(self, server: str) -> None:
        self.violation = self.violation or self.wrong.get(server)
