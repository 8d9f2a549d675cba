"""Check a recorded history of an eventually consistent set, or of broadcasts, with `SetChecker`.

Any read may be stale, except for the final ones. Where a file marks none as final, they are the last
reads of its processes, if those follow all acknowledged additions.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from typing import NamedTuple

from demi.core.clusters import client_lines
from demi.core.clusters.operations import Call
from demi.core.errors import UsageError
from demi.core.invariant import Detail
from demi.history.linearizability import Judgement
from demi.history.operations import FAIL, INFO, OK, Operation, brief
from demi.history.workloads.checker import Promises
from demi.history.workloads.sets import SetChecker

_STATUSES = {FAIL: client_lines.FAILS, INFO: client_lines.UNKNOWN, OK: client_lines.OK}
"""If a value is added several times, the addition whose status comes last here counts."""


class SetFinding(NamedTuple):
    """The verdict on one set. `line` is that of the read at issue."""

    answer: Judgement
    text: str = ""
    line: int = 0


class GrowingSet:
    """The operations on one set. `final_positions` are those of the events that are marked as final."""

    def __init__(self, operations: Sequence[Operation], final_positions: Collection[int]) -> None:
        self._reads = [entry for entry in operations if entry.f == "read" and entry.status == OK]
        self._marked = [
            read
            for read in self._reads
            if read.call in final_positions or read.back in final_positions
        ]
        additions = [entry for entry in operations if entry.f != "read"]
        additions.sort(key=lambda entry: ([*_STATUSES].index(entry.status), -entry.call))
        self._additions = {entry.argument: entry for entry in additions}
        ends = [entry.back or 0 for entry in self._additions.values() if entry.status == OK]
        self._last_acknowledgement = max(ends, default=-1)
        self._numbers: dict[Hashable, int] = {}
        """The checker knows only integers, so each value gets one."""

    def check(self) -> SetFinding:
        """Raises UsageError if a read has not returned a collection."""
        final_reads = self._marked or self._guess_final_reads()
        finding = self._check_reads(final_reads)
        if finding.answer is Judgement.NO and not self._marked and len(final_reads) > 1:
            latest = self._check_reads(final_reads[-1:])
            if latest.answer is Judgement.NO:
                return latest
            text = f"{finding.text}, but a later read has it, and no read is marked as final"
            return SetFinding(Judgement.UNKNOWN, text, finding.line)
        is_complete = any(read.call > self._last_acknowledgement for read in final_reads)
        if finding.answer is Judgement.YES and not is_complete:
            text = "no final read follows the last acknowledged value, so losses are unchecked"
            return SetFinding(Judgement.UNKNOWN, text)
        return finding

    def _guess_final_reads(self) -> list[Operation]:
        latest = {
            read.process: read for read in self._reads if read.call > self._last_acknowledgement
        }
        return sorted(latest.values(), key=lambda read: read.call)

    def _check_reads(self, final_reads: Sequence[Operation]) -> SetFinding:
        """Give each read a server of its own, since a history does not say which processes share one."""
        checker = SetChecker([str(read.call) for read in final_reads], Promises(fresh_reads=True))
        for value, addition in self._additions.items():
            checker.begin(_make_call(addition, "add", [self._number(value)]))
        for read in self._reads:
            if wrong := checker.note_read(_make_call(read, "read", []), self._list_numbers(read)):
                return self._describe(wrong, is_loss=False)
        for read in final_reads:
            call = _make_call(read, "read", [])
            call.result = client_lines.format_ranges(sorted(self._list_numbers(read)))
            checker.last_fault = call.began  # It owes all that was known when it began.
            checker.end(call)
        loss = checker.find_loss()
        return self._describe(loss, is_loss=True) if loss else SetFinding(Judgement.YES)

    def _number(self, value: Hashable) -> int:
        return self._numbers.setdefault(value, len(self._numbers))

    def _list_numbers(self, read: Operation) -> list[int]:
        if not isinstance(read.result, tuple | frozenset | None):
            raise UsageError(
                f"{read.process}: a read returned {brief(read.result)} instead of a set",
                where=f"line {read.ended_at}",
                remedy="let each read return all elements, as in [1, 2]",
            )
        values = read.result or ()
        # The order of a set must not decide which of two unwritten values is reported.
        for value in sorted({*values} - self._numbers.keys(), key=brief):
            self._number(value)
        return sorted(map(self._numbers.__getitem__, values))

    def _describe(self, detail: Detail, *, is_loss: bool) -> SetFinding:
        assert detail.evidence is not None
        value = [*self._numbers][detail.evidence.values[0]]
        read = next(read for read in self._reads if str(read.call) == detail.nodes[0])
        addition = self._additions.get(value)
        if addition is None:
            origin = "which nobody has added"
        elif addition.status == INFO:
            origin = "which another read has"
        else:
            outcome = "was acknowledged" if addition.status == OK else "failed"
            origin = f"whose {addition.f} {outcome} in line {addition.ended_at}"
        claim = "is the last read of process {} and lacks" if is_loss else "of process {} reads"
        text = f"line {read.ended_at} {claim.format(read.process)} {brief(value)}, {origin}"
        return SetFinding(Judgement.NO, text, read.ended_at)


def _make_call(operation: Operation, name: str, arguments: list[int]) -> Call:
    return Call(
        str(operation.call),
        name,
        arguments,
        began=operation.call + 1,
        ended=(operation.back or operation.call) + 1,
        status=_STATUSES[operation.status],
    )
