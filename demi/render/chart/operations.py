"""Read the operations of a workload's clients from a trace, and find the first wrong result.

The checker has judged the run, often long after it went wrong. This only looks up where what it says began.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple

from demi.core.invariant import AVAILABLE, CRASH, HANG, LOST_EVERYWHERE, Violation
from demi.core.locations import WORKLOAD_CLIENT
from demi.trace.model import Trace

OK = "ok"
FAILOVER = "failover"
MAX_VALUES_NAMED = 3
_LINE = re.compile(r"(\S+?)(\+?) (\w+)\((.*?)\) (begins|ok|fails|unknown)(?:: (.*))?")
_VALUE = re.compile(r"\b\d{6,18}\b")
_DISPUTED_KEY = re.compile(r"the servers disagree on (\w+)")
_RANGE = re.compile(r"(\d{1,18})(?:-(\d{1,18}))?")


class Operation(NamedTuple):
    """A call that has ended. Steps are counted from 1."""

    server: str
    name: str
    arguments: str
    status: str
    detail: str
    """Its result as JSON, or its error."""
    first_step: int
    step: int

    @property
    def call(self) -> str:
        return f"{self.name}({self.arguments})".replace('"', "")

    @property
    def key(self) -> str:
        """The key of a register's read or write."""
        return self.arguments.partition(",")[0].strip('"')


class WrongResult(NamedTuple):
    """The first operation that shows a violation, with lines that say what is wrong with it."""

    operation: Operation
    difference: Sequence[str]
    last_right: Operation | None = None
    """For a lost value, the last read that had it."""


def read_operations(trace: Trace) -> list[Operation]:
    """Return the operations of a run, in the order in which they have ended."""
    nodes = set(trace.header.nodes)
    operations = []
    begun: dict[str, int] = {}
    for step, entry in enumerate(trace.entries, 1):
        for line in entry.log:
            call = _LINE.fullmatch(line)
            if call is None or call[1] not in nodes or entry.name.node != WORKLOAD_CLIENT:
                continue
            server, mark, name, arguments, status, detail = call.groups("")
            if status == "begins":
                begun[server + mark] = step
            elif name != "setup":
                first = begun.get(server + mark, step)
                operations.append(Operation(server, name, arguments, status, detail, first, step))
    return operations


def find_writes(violation: Violation, operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations that have written or removed the values or the key which a violation names."""
    if key := _DISPUTED_KEY.match(violation.detail.text):
        return [one for one in operations if one.name == "write" and one.key == key[1]]
    values = set(_VALUE.findall(violation.detail.text))
    if violation.invariant == CRASH or not values:
        return []
    return [one for one in operations if values.intersection(_VALUE.findall(one.arguments))]


def find_holder(violation: Violation, operations: Sequence[Operation]) -> Operation | None:
    """Return the grant of a lock that was still held when it was granted again."""
    calls = [call for label, call, _ in violation.detail.rows if label == "holds"]
    grants = (one for one in operations if (one.status, one.detail) == (OK, "true"))
    earlier = [*grants][-2::-1] if calls else []
    return next((one for one in earlier if f"{one.server} {one.call}" in calls), None)


def find_wrong_result(
    violation: Violation, operations: Sequence[Operation], last_fault_step: int
) -> WrongResult | None:
    """Return the first wrong result of a run, if its violation is about results."""
    own = [one for one in operations if one.server in violation.detail.nodes[:1]]
    if violation.invariant in (AVAILABLE, FAILOVER):
        return _find_outage(violation, own or operations, last_fault_step)
    if key := _DISPUTED_KEY.match(violation.detail.text):
        return _find_disagreement(violation, operations, key[1])
    if violation.detail.key.endswith(HANG):
        return _find_lasting_difference(violation, operations)
    ending = [one for one in operations if one.step == violation.step + 1]
    last = next((one for one in reversed(ending) if one.server in violation.detail.nodes), None)
    if last is None or violation.invariant == CRASH:
        return None
    expected = re.search(r"before it the value is (\w+)", violation.detail.text)
    if expected and last.name == "read":
        got = last.detail if last.detail not in ("", "null") else "nothing"
        return WrongResult(last, [f"- {expected[1]}  expected", f"+ {got}  returned"])
    if not violation.detail.rows:
        return WrongResult(last, [last.detail or last.status])
    _, _, response = violation.detail.rows[-1]
    return WrongResult(last, [response])


def _final_series(
    operations: Sequence[Operation], is_wrong: Callable[[Operation], bool]
) -> list[Operation]:
    return [*takewhile(is_wrong, reversed(operations))][::-1]


def _find_outage(
    violation: Violation, operations: Sequence[Operation], last_fault_step: int
) -> WrongResult | None:
    named = re.search(r"served? (\w+)", violation.detail.text)
    name = named[1] if named else "acquire"
    calls = [one for one in operations if one.name == name and one.first_step > last_fault_step]
    failed = _final_series(calls, lambda one: one.status != OK or one.detail == "false")
    if not failed:
        return None
    later = f", and so do its next {len(failed) - 1}" if failed[2:] else ""
    errors = [failed[-1].detail] if failed[-1].status != OK else []
    return WrongResult(failed[0], [f"fails{later}", *errors])


def _find_disagreement(
    violation: Violation, operations: Sequence[Operation], key: str
) -> WrongResult | None:
    """Return the read from which on a server returns another value for a key than some other server."""
    reads = [one for one in operations if (one.name, one.key, one.status) == ("read", key, OK)]
    own = [one for one in reads if one.server in violation.detail.nodes]
    latest = {one.server: one for one in reads}.values()
    other = next((one for one in latest if own and one.detail != own[-1].detail), None)
    if other is None:
        return None
    first, *later = _final_series(own, lambda one: one.detail == own[-1].detail)
    again = f" ({len(later) + 1} reads in a row)" if later else ""
    difference = f"- {other.detail}  on {other.server}", f"+ {first.detail}  returned{again}"
    return WrongResult(first, difference)


def _ranges_read(operation: Operation, write: Operation, value: int) -> list[range] | None:
    """Return what a read has found where a value belongs, or None if it has not looked there."""
    text = operation.detail
    if operation.status != OK or operation.name not in ("read", "transact"):
        return None
    if write.name == "write" and operation.key != write.key:
        return None
    if operation.name == "transact":
        try:
            keys = [key for _, key, written in json.loads(write.arguments) if written == value]
            text = next(
                str(found) for kind, key, found in json.loads(text) if kind == "r" and key in keys
            )
        except (ValueError, TypeError, StopIteration):
            return None
    return [range(int(first), int(last or first) + 1) for first, last in _RANGE.findall(text)]


def _find_lasting_difference(
    violation: Violation, operations: Sequence[Operation]
) -> WrongResult | None:
    """Return the read from which on a value is missing for good, or is back for good after its removal."""
    writes = find_writes(violation, operations)
    if not writes:
        return None
    write, value = writes[-1], int(_VALUE.findall(violation.detail.text)[0])
    later = [one for one in operations if one.first_step >= write.step]
    if write.name == "enqueue":
        empty = (
            one
            for one in later
            if one.name == "dequeue" and one.status == OK and one.detail in ("", "null")
        )
        first = next(empty, None)
        return first and WrongResult(first, [f"- {value}  missing: the queue is empty"])
    reads = {
        one: found for one in operations if (found := _ranges_read(one, write, value)) is not None
    }

    def has(read: Operation, wanted: int = value) -> bool:
        return any(wanted in part for part in reads[read])

    is_of_all = violation.detail.key.startswith(LOST_EVERYWHERE)
    is_removal = violation.detail.key.startswith("removed")
    judged = [one for one in reads if is_of_all or one.server in violation.detail.nodes]
    series = _final_series(
        judged, lambda one: one.first_step >= write.step and has(one) == is_removal
    )
    if not series:
        return None
    first = series[0]
    again = f" ({len(series)} reads in a row)" if series[1:] else ""
    if is_removal:
        return WrongResult(first, [f"+ {value}  removed{again}"])
    last_right = next(filter(has, reversed(judged)), None)
    earlier = [
        one
        for one in operations
        if one.step <= first.first_step and _VALUE.fullmatch(one.arguments)
    ]
    removed = {one.arguments for one in operations if one.name == "remove"}
    statuses = {int(one.arguments): one.status for one in earlier if one.arguments not in removed}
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
