"""Check that the keys of registers stay removed.

Several removals of a key all leave the same empty value, so the check of linearizability, which needs unique
values, does not see them. These rules take over the reads that a removal concerns.
"""

from __future__ import annotations

from collections import defaultdict

from demi.core.clusters.client_lines import FAILS, OK
from demi.core.clusters.evidence import WRONG_RESULT, cite
from demi.core.clusters.operations import Call
from demi.core.invariant import REMOVED_THEN_READ, Detail


class RemovedKeys:
    """The removals of one run. `writes` has the write of each value."""

    def __init__(self, writes: dict[int, Call]) -> None:
        self._writes = writes
        self._removals = defaultdict[str, list[Call]](list)
        self._later_writes = defaultdict[Call, list[Call]](list)
        self._seen_at: dict[Call, int] = {}
        """Where a read that has shown the effect of a removal has first ended."""

    def begin(self, call: Call) -> None:
        if call.name == "remove":
            self._removals[call.key].append(call)
        elif call.name == "write":
            for removal in self._removals.get(call.key, ()):
                self._later_writes[removal].append(call)

    def explains(self, read: Call) -> bool:
        """Return whether a successful read has found no value, and a removal may be the reason."""
        if read.result is not None:
            return False
        removals = [
            removal
            for removal in self._removals.get(read.key, ())
            if removal.status != FAILS and not self._is_overwritten(removal, read)
        ]
        # Only a read that follows the start of the removal shows that this has taken effect.
        if len(removals) == 1 and removals[0].began < read.began:
            self._seen_at.setdefault(removals[0], read.ended)
        return bool(removals)

    def _is_overwritten(self, removal: Call, read: Call) -> bool:
        """A removal whose outcome is unknown may take effect at any later time."""
        return removal.status == OK and any(
            write.status == OK and removal.ended < write.began and write.ended < read.began
            for write in self._later_writes.get(removal, ())
        )

    def find_revival(self, read: Call) -> Detail | None:
        """Return the anomaly of a successful read whose value had been removed before it began."""
        write = self._writes.get(read.result)
        if write is None or write.status != OK or write.key != read.key:
            return None
        for removal in self._removals.get(read.key, ()):
            done_at = removal.ended if removal.status == OK else self._seen_at.get(removal)
            if done_at is not None and write.ended < removal.began and done_at < read.began:
                return _describe(write, removal, read)
        return None


def _describe(write: Call, removal: Call, read: Call) -> Detail:
    why = "its removal was acknowledged" if removal.status == OK else "it was read as removed"
    rows = (
        ("written", str(write), write.outcome),
        ("removed", str(removal), removal.outcome),
        ("last read", str(read), f"returns {read.result}"),
    )
    return Detail(
        (read.server,),
        f"{read.server} has {read.result} for {read.key}, although {why}",
        REMOVED_THEN_READ,
        rows=rows,
        evidence=cite(WRONG_RESULT, read, [write, removal], [read.result]),
    )
