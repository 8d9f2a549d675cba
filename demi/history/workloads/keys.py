"""Check the history of keys whose reads may be stale."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from demi.core.clusters.client_lines import OK
from demi.core.clusters.evidence import (
    DISAGREEMENT,
    MISSING,
)
from demi.core.clusters.guarantees import FRESH_READS, SERVERS_DISAGREE, Guarantee, make_guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import MISSING_ON_A_SERVER, NEVER_READ, READ_THEN_LOST, Detail
from demi.history.workloads.checker import Promises, ValueChecker, choose_newest


class KeysChecker(ValueChecker):
    """With `stale_reads`: every server ends up with a value for every acknowledged key, and with the same."""

    operations = "write", "read"
    has_keys = True
    without_removal = "remove= cannot go with stale_reads"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._acknowledged: dict[str, Call] = {}
        """The first acknowledged write of each key."""
        self._reads = defaultdict[str, dict[str, Call]](dict)
        """The latest read of each key on each server."""
        self._suspects: dict[str, None] = {}
        """The keys that are missing or differ."""
        self._due: dict[Call, int] = {}
        """Up to which position each read has to show the writes."""
        self._last_writes: dict[str, Call] = {}
        self._overwrites: dict[int, list[Call]] = {}
        """For a value, the later writes of its key on a server that had returned it."""

    def list_promises(self) -> list[Guarantee]:
        fresh = make_guarantee(FRESH_READS, "stale_reads=True allows stale ones")
        return [fresh, *super().list_promises()]

    def begin(self, call: Call) -> None:
        if call.name == "write":
            self.writes[call.arguments[1]] = self._last_writes[call.key] = call
            seen = self._reads[call.key].get(call.server)
            if seen and seen.result is not None:
                self._overwrites.setdefault(seen.result, []).append(call)

    def _find_overwrite(self, read: Call) -> Call | None:
        """Return an acknowledged write that had replaced the value of a read before that began."""
        writes = self._overwrites.get(read.result, ())
        return next((one for one in writes if one.status == OK and one.ended < read.began), None)

    def end(self, call: Call) -> Detail | None:
        key = call.arguments[0]
        value = call.result = choose_newest(call.result, self.writes)
        if call.status == OK and call.name == "write":
            self._acknowledged.setdefault(key, call)
        if call.status != OK or call.name != "read":
            return None
        if value in self.writes and self.writes[value].arguments[0] != key:
            text = f"{call.server} returned {value} for {key}, but it was written to another key"
            return self.describe(value, call, text, "never written", f"returns {value}")
        if key in self._acknowledged and call.began > self._acknowledged[key].ended:
            previous = self._reads[key].get(call.server)
            self._due[call] = self.owed.find_due(call, previous.began if previous else 0)
            self._reads[key][call.server] = call
            self._suspects[key] = None
            if self._find_wrong_read(key) is None:
                del self._suspects[key]
        return self.note_read(call, [] if value is None else [value])

    def forget_reads(self, call: Call) -> None:
        for reads in self._reads.values() if call.name == "read" else ():
            reads.pop(call.server, None)

    def find_causes(self, value: int) -> list[Call]:
        return [write for write in self.writes.values() if write.key == self.writes[value].key]

    def _find_wrong_read(self, key: str) -> Call | None:
        reads = sorted(self._reads[key].values(), key=lambda read: read.server)
        wrong = [read for read in reads if read.result is None or self._find_overwrite(read)]
        acknowledged = self._acknowledged[key]
        last = self._last_writes[key]
        wrong = [one for one in wrong if self._owes(one, self._find_overwrite(one) or acknowledged)]
        reads = [one for one in reads if one.result is not None and self._owes(one, last)]
        return next(iter(wrong or (read for read in reads if read.result != reads[0].result)), None)

    def _owes(self, read: Call, write: Call) -> bool:
        return 0 < write.ended <= self._due[read]

    def find_loss(self) -> Detail | None:
        for key in self._suspects:
            if (read := self._find_wrong_read(key)) is not None:
                return self._describe_loss(key, self._acknowledged[key].arguments[1], read)
        return None

    def _describe_loss(self, key: str, value: int, read: Call) -> Detail:
        if (overwrite := self._find_overwrite(read)) is not None:
            value = overwrite.arguments[1]
            text = f"{value} was acknowledged, but {read.server} keeps the older {read.result} for {key}"
            return self.describe(
                value, read, text, "lost overwrite", f"returns {read.result}", MISSING
            )
        if read.result is not None:
            text = f"the servers disagree on {key}, which concurrent clients have written"
            return self.describe(
                read.result, read, text, SERVERS_DISAGREE, f"returns {read.result}", DISAGREEMENT
            )
        if any(other.result is not None for other in self._reads[key].values()):
            kind = MISSING_ON_A_SERVER
            text = f"{read.server} lacks it, although other servers have it"
        elif value in self.first_reads:
            kind = READ_THEN_LOST
            text = "read back, but now no server has it"
        else:
            kind = NEVER_READ
            text = "no server has ever returned it"
        return self.describe(
            value, read, f"{value} was acknowledged, and {text}", kind, f"lacks {value}", MISSING
        )
