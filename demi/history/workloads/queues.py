"""Check the history of a queue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.clusters.client_lines import OK, UNKNOWN, is_fresh
from demi.core.clusters.evidence import (
    MISSING,
    OUTAGE,
    Evidence,
)
from demi.core.clusters.operations import Call
from demi.core.invariant import DUPLICATE, NEVER_READ, Detail
from demi.history.workloads.checker import Promises, ValueChecker


class QueueChecker(ValueChecker):
    """Every acknowledged value is dequeued in the end, and none that was not enqueued."""

    operations = "enqueue", "dequeue"
    consumer = "dequeue"
    is_one_copy = True

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._unknown_dequeues: list[Call] = []
        self._due = 0
        self._emptied_at: dict[str, int] = {}
        self._dequeued_at: dict[int, int] = {}
        self._repeated_at = 0
        self._idle_dequeues = 0
        """How many of the failed dequeues have evidently taken nothing."""
        self._emptied: Call | None = None
        self._emptied_on: dict[str, Call] = {}
        self._taken_by_fresh: set[int] = set()
        """These count as missing until another client dequeues anything, and so shows that it can."""

    def end(self, call: Call) -> Detail | None:
        if call.name != "dequeue":
            return None
        if call.status == UNKNOWN:
            self._unknown_dequeues.append(call)
        if is_fresh(call.client):
            self._taken_by_fresh.update(() if call.result is None else [call.result])
        elif call.status == OK and call.result is None:
            self._note_empty(call)
        elif call.status == OK:
            self._taken_by_fresh.clear()
            if self._dequeued_at.get(call.result, 0) > self.last_fault:
                self._repeated_at = call.began
            self._dequeued_at[call.result] = call.began
        if call.result in self.first_reads and self.promises.exactly_once:
            text = f"{call.result} was dequeued twice, although it was enqueued once"
            return self.describe(call.result, call, text, DUPLICATE, f"has {call.result}")
        return self.note_read(call, [] if call.result is None else [call.result])

    def _note_empty(self, call: Call) -> None:
        self._emptied, self._due = call, self.owed.find_due(call, call.began)
        self._emptied_on[call.server] = call
        # If failed dequeues come to explain the values that were missing, later ones get a new deadline.
        missing, all_missing = (len(self._list_missing(due)) for due in (self._due, call.began))
        if 0 < missing <= len(self._unknown_dequeues) < all_missing and self._is_owed(missing):
            self._due = self.owed.frozen_at = call.began
        if self.owed.is_recovered and self.owed.frozen_at is None:
            emptied_at = self._emptied_at
            emptied_at[call.server] = call.began
            over = sum(one.ended < emptied_at.get(one.server, 0) for one in self._unknown_dequeues)
            self._idle_dequeues = max(self._idle_dequeues, over - all_missing)

    def _list_missing(self, position: int) -> list[int]:
        return self.find_missing(self.first_reads.keys() - self._taken_by_fresh, position)

    def has_missing(self, fresh: Call, loss: Detail) -> bool:
        assert loss.evidence is not None
        return fresh.result is not None and loss.evidence.values[0] in self._taken_by_fresh

    def _is_owed(self, missing: int) -> bool:
        """Return whether so many missing values keep a run from passing.

        A dequeue that has failed long before, or after they were missed, is too unlikely to have taken one.
        """
        missed_at = self.owed.frozen_at or self.position
        failed = sum(call.began <= missed_at for call in self._unknown_dequeues)
        return missing > max(0, failed - self._idle_dequeues)

    def list_keys(self, call: Call) -> tuple[Sequence[object], Sequence[object]]:
        return [None] if call is self._emptied else (), [None] if call.name == "enqueue" else ()

    def find_loss(self) -> Detail | None:
        if self._emptied is None or self._emptied.began <= self.last_fault:
            return None
        missing = self._list_missing(self._due)
        unknown = len(self._unknown_dequeues)
        # Each dequeue whose response was lost, or is still in flight, may have taken one value.
        if len(missing) <= unknown + sum(one.name == "dequeue" for one in self.pending.values()):
            if not self._is_owed(len(missing)):
                return None
            text = f"the empty queue lacked {missing[-1]}, but a failed dequeue may have taken it"
            advice = "let dequeue raise demi.Refused where it has taken nothing, or lower recovery="
            return Detail((), text, advice=advice)
        # Most queues hand out their oldest value, so that is the likeliest to have been taken.
        value = missing[unknown]
        text = f"{value} was acknowledged but never dequeued, and the queue is empty"
        empty = self._find_own_empty_dequeue(value) or self._emptied
        loss = self.describe(value, empty, text, NEVER_READ, "is empty", MISSING)
        doubt = "missing", f"{len(missing)} values", f"failed dequeues may have taken any {unknown}"
        return replace(loss, rows=(*loss.rows, doubt)) if unknown else loss

    def _find_own_empty_dequeue(self, value: int) -> Call | None:
        """Return a dequeue that has missed a value on the server that acknowledged it."""
        write = self.writes[value]
        own = self._emptied_on.get(write.server)
        return own if own and own.began > max(write.ended, self.last_fault) else None

    def shows(self, call: Call, loss: Detail) -> bool:
        return call is self._emptied

    def find_excused_loss(self) -> str:
        missing = self._list_missing(self._due) if self._unknown_dequeues else []
        text = "was never dequeued, but a failed dequeue may have taken it"
        return f"{missing[-1]} {text}" if missing else ""

    @property
    def standstill_shown_at(self) -> int:
        return self._repeated_at  # As long as its values are new, the clients are merely behind.

    def find_standstill(self) -> Detail | None:
        if self.last_fault and (self._emptied is None or self._emptied.began <= self.last_fault):
            return Detail((), "the queue never becomes empty", evidence=Evidence(OUTAGE))
        return None
