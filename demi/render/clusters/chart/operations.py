"""Find the first wrong result in the history of a workload's clients.

The checker has judged the run, often long after it went wrong. This only looks up where what it says began.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple

from demi.core.clusters.client_lines import OK, is_fresh, parse_ranges
from demi.core.clusters.effects import (
    CONSUMES,
    ENQUEUES,
    ONLY_READS,
    REMOVES,
    TRANSACTS,
    WRITES_KEY,
)
from demi.core.clusters.evidence import (
    DISAGREEMENT,
    MISSING,
    OUTAGE,
    REVIVED,
    Evidence,
)
from demi.core.clusters.operations import Call, list_scalars
from demi.core.invariant import LOST_EVERYWHERE, Violation
from demi.core.locations import WORKLOAD_CLIENT
from demi.trace.clusters.calls import find_cited

MAX_VALUES_NAMED = 3


class WrongResult(NamedTuple):
    """The first operation that shows a violation, with lines that say what is wrong with it."""

    operation: Call
    difference: Sequence[str]
    last_right: Call | None = None
    """For a lost value, the last read that had it."""


class Disturbances(NamedTuple):
    """The steps at which the faults of a run have ended, and that at which its list of steps begins."""

    fault_ends: Sequence[int]
    start: int = 0

    def skip_lag(self, reads: Sequence[Call], since: int) -> Sequence[Call]:
        """Return the reads that are wrong, of some that lack a change which began at the step `since`.

        Replication takes time, and a fault delays it. So the reads count only after the next fault.
        """
        due = max(self.start, min((end for end in self.fault_ends if end > since), default=0))
        return [one for one in reads if one.first_step >= due] or reads[-1:]


def find_wrong_result(
    violation: Violation, evidence: Evidence, operations: Sequence[Call], faults: Disturbances
) -> WrongResult | None:
    """Return the first wrong result of a run, if its violation is about results."""
    causes = find_cited(evidence.causes, operations)
    last = next(iter(find_cited([evidence.wrong], operations)), None)
    operations = [one for one in operations if not is_fresh(one.client)]
    if last is not None and violation.detail.nodes[:1] == (WORKLOAD_CLIENT,):
        # The other clients have got the right result.
        operations = [
            one for one in operations if one.client == last.client or one.name != last.name
        ]
    if evidence.symptom == OUTAGE:
        own = [one for one in operations if one.server in violation.detail.nodes[:1]]
        name = evidence.wrong.name if evidence.wrong else ""
        return _find_outage(name, own or operations, max(faults.fault_ends, default=0))
    if evidence.symptom == DISAGREEMENT and last is not None:
        return _find_disagreement(violation, operations, last.key, faults)
    if evidence.symptom in (MISSING, REVIVED) and evidence.values:
        return _find_lasting_difference(violation, evidence, causes, operations, faults)
    if last is None:
        return None
    if evidence.expected and last.effect == ONLY_READS:
        got = last.response or "nothing"
        return WrongResult(last, [f"- {evidence.expected}  expected", f"+ {got}  returned"])
    if not violation.detail.rows:
        return WrongResult(last, [last.response or last.status])
    _, _, response = violation.detail.rows[-1]
    return WrongResult(last, [response])


def _final_series(operations: Sequence[Call], is_wrong: Callable[[Call], bool]) -> list[Call]:
    return [*takewhile(is_wrong, reversed(operations))][::-1]


def _find_outage(name: str, operations: Sequence[Call], last_fault_step: int) -> WrongResult | None:
    calls = [one for one in operations if one.name == name and one.first_step > last_fault_step]
    failed = _final_series(calls, lambda one: one.status != OK or one.result is False)
    if not failed:
        return None
    later = f", and so do its next {len(failed) - 1}" if failed[2:] else ""
    errors = [failed[-1].response] if failed[-1].status != OK else []
    return WrongResult(failed[0], [f"fails{later}", *errors])


def _find_disagreement(
    violation: Violation, operations: Sequence[Call], key: str, faults: Disturbances
) -> WrongResult | None:
    """Return the read from which on a server returns another value for a key than some other server."""
    reads = [
        one for one in operations if (one.effect, one.key, one.status) == (ONLY_READS, key, OK)
    ]
    own = [one for one in reads if one.server in violation.detail.nodes]
    latest = {one.server: one for one in reads}.values()
    other = next((one for one in latest if own and one.response != own[-1].response), None)
    if other is None:
        return None
    series = _final_series(own, lambda one: one.response == own[-1].response)
    others = [one for one in reads if one.server == other.server]
    # Until the other server had its last value, the two may well have agreed.
    changed = _final_series(others, lambda one: one.response == other.response)[0]
    differing = [one for one in series if one.step >= changed.first_step] or series[-1:]
    first, *later = faults.skip_lag(differing, 0)
    again = f" ({len(later) + 1} reads in a row)" if later else ""
    difference = f"- {other.response}  on {other.server}", f"+ {first.response}  returned{again}"
    return WrongResult(first, difference)


def _ranges_read(operation: Call, write: Call, value: int) -> list[range] | None:
    """Return what a read has found where a value belongs, or None if it has not looked there."""
    text = operation.response
    if operation.status != OK or operation.effect not in (ONLY_READS, TRANSACTS):
        return None
    if write.effect == WRITES_KEY and operation.key != write.key:
        return None
    if operation.effect == TRANSACTS:
        try:
            keys = [key for _, key, written in write.arguments[0] if written == value]
            text = next(
                str(found) for kind, key, found in operation.result if kind == "r" and key in keys
            )
        except ValueError, TypeError, StopIteration:
            return None
    return parse_ranges(text)


def _has_one_value(call: Call) -> bool:
    return len(call.arguments) == 1 and isinstance(call.arguments[0], int)


def _find_lasting_difference(
    violation: Violation,
    evidence: Evidence,
    causes: Sequence[Call],
    operations: Sequence[Call],
    faults: Disturbances,
) -> WrongResult | None:
    """Return the read from which on a value is missing for good, or is back for good after its removal."""
    value = evidence.values[0]
    writes = [one for one in causes if value in list_scalars(one.arguments)]
    if not writes:
        return None
    write = writes[-1]
    later = [one for one in operations if one.first_step >= write.step]
    if write.effect == ENQUEUES:
        empty = [
            one
            for one in later
            if one.effect == CONSUMES and one.status == OK and one.result is None
        ]
        first = next(iter(faults.skip_lag(empty, write.first_step)), None)
        return WrongResult(first, [f"- {value}  missing: the queue is empty"]) if first else None
    reads = {
        one: found for one in operations if (found := _ranges_read(one, write, value)) is not None
    }

    def has(read: Call, wanted: int = value) -> bool:
        return any(wanted in part for part in reads[read])

    is_of_all = violation.detail.kind in LOST_EVERYWHERE
    is_removal = evidence.symptom == REVIVED
    judged = [one for one in reads if is_of_all or one.server in violation.detail.nodes]
    series = _final_series(
        judged, lambda one: one.first_step >= write.step and has(one) == is_removal
    )
    if not series:
        return None
    # Only a server that has never shown the write can be lagging.
    caught_up = {
        one.server for one in judged if one.step > write.first_step and has(one) != is_removal
    }
    due = faults.skip_lag(series, write.first_step)[0]
    first = next(one for one in series if one is due or one.server in caught_up)
    series = series[series.index(first) :]
    again = f" ({len(series)} reads in a row)" if series[1:] else ""
    if is_removal:
        return WrongResult(first, [f"+ {value}  removed{again}"])
    last_right = next(filter(has, reversed(judged)), None)
    earlier = [one for one in operations if one.step <= first.first_step and _has_one_value(one)]
    removed = {one.key for one in operations if one.effect == REMOVES and _has_one_value(one)}
    statuses = {one.key: one.status for one in earlier if one.key not in removed}
    lost = [
        one
        for one, status in statuses.items()
        if status == OK and not any(has(read, one) for read in series)
    ]
    state = "missing" if write.status == OK else "read before, now missing"
    difference = [f"- {_name_values(sorted({value, *lost}))}  {state}{again}"]
    if last_right is not None:
        # An older write that appears only now has taken the place of the lost one.
        revived = [
            one
            for one, status in statuses.items()
            if status != OK and one < value and has(first, one) and not has(last_right, one)
        ]
        difference += [f"+ {_name_values(revived)}  never acknowledged"] if revived else []
    return WrongResult(first, difference, last_right)


def _name_values(values: Sequence[int]) -> str:
    if len(values) < MAX_VALUES_NAMED:
        return " ".join(map(str, values))
    return f"{values[0]} and {len(values) - 1} more"
