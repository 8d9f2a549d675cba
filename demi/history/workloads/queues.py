"""Check the history of a queue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.client_lines import OK, UNKNOWN
from demi.core.evidence import (
    MISSING,
    OUTAGE,
    Evidence,
)
from demi.core.invariant import NEVER_READ, Detail
from demi.core.operations import Call
from demi.history.workloads.checker import Promises, ValueChecker


class QueueChecker(ValueChecker):
    """Every acknowledged value is dequeued in the end, and none that was not enqueued."""

    operations = "enqueue", "dequeue"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._unknown_dequeues = 0
        self._emptied: Call | None = None

    def end(self, call: Call) -> Detail | None:
        if call.name != "dequeue":
            return None
        if call.status == UNKNOWN:
            self._unknown_dequeues += 1
        if call.status == OK and call.result is None:
            self._emptied = call
        if call.result in self.first_reads and self.promises.exactly_once:
            text = f"{call.result} was dequeued twice, although it was enqueued once"
            return self.describe(call.result, call, text, "duplicate", f"has {call.result}")
        return self.note_read(call, [] if call.result is None else [call.result])

    def find_loss(self) -> Detail | None:
        if self._emptied is None:
            return None
        missing = self.find_missing(self.first_reads, self._emptied.began)
        # Each dequeue whose response was lost, or is still in flight, may have taken one value.
        excused = self._unknown_dequeues + sum(c.name == "dequeue" for c in self.pending.values())
        if len(missing) <= excused:
            return None
        # Most queues hand out their oldest value, so that is the likeliest to have been taken.
        taken = 0 if self.legacy.blames_oldest_value else self._unknown_dequeues
        text = f"{missing[taken]} was acknowledged but never dequeued, and the queue is empty"
        loss = self.describe(missing[taken], self._emptied, text, NEVER_READ, "is empty", MISSING)
        doubt = "missing", f"{len(missing)} values", f"failed dequeues may have taken any {taken}"
        return replace(loss, rows=(*loss.rows, doubt)) if taken else loss

    def find_outage(self) -> Detail | None:
        if self.last_fault and (self._emptied is None or self._emptied.began <= self.last_fault):
            return super().find_outage() or Detail(
                (), "the queue never becomes empty", evidence=Evidence(OUTAGE)
            )
        return super().find_outage()
