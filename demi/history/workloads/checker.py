"""The base of the checkers of workloads.

An operation with an unknown outcome may take effect at any later time, or never. Every checker allows
both, so a timeout alone is never an anomaly. The key of an anomaly names its class, which keeps the
minimizer from drifting to another one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from demi.core.clusters.client_lines import FAILS, OK, choose_version
from demi.core.clusters.evidence import (
    WRONG_RESULT,
    cite,
)
from demi.core.clusters.guarantees import KEEPS_WRITES, RIGHT_RESULTS, Guarantee, make_guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.history.workloads.ledger import Ledger


@dataclass(frozen=True, slots=True)
class Promises:
    """What the system guarantees beyond keeping acknowledged writes; see `demi.replicated`."""

    fresh_reads: bool = False
    exactly_once: bool = False
    level: str = "serializable"
    failover: float | None = None
    stale_reads: bool = False


def choose_newest(result: Any, writes: Mapping[int, Call]) -> Any:
    """Return the value of a read that counts, given the write of each value; see `choose_version`."""
    return choose_version(result, lambda value: writes[value].began if value in writes else None)


class Checker(Ledger):
    invariant = "consistent"
    """The name under which its anomalies are reported."""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers)
        self.promises = promises


class ValueChecker(Checker):
    """The base of the workloads that write unique values and expect to get them back."""

    can_go_on = True

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self.writes: dict[int, Call] = {}
        self.first_reads: dict[int, Call] = {}

    def begin(self, call: Call) -> None:
        if call.name == self.operations[0]:
            self.writes[call.arguments[0]] = call

    def list_promises(self) -> list[Guarantee]:
        results = make_guarantee(RIGHT_RESULTS)
        if self.promises.exactly_once:
            results = results._replace(title="each value appears once")
        return [results, *KEEPS_WRITES]

    def note_read(self, read: Call, values: Iterable[int]) -> Detail | None:
        """Remember who has read these values, and return one that cannot have been there."""
        for value in values:
            if value not in self.writes:
                text = f"{read.server} returned {value}, which no client has written"
                return Detail(
                    (read.server,),
                    text,
                    "never written",
                    evidence=cite(WRONG_RESULT, read, values=[value]),
                )
            self.first_reads.setdefault(value, read)
            if self.writes[value].status == FAILS:
                text = f"{read.server} returned {value}, although its write was refused"
                return self.describe(value, read, text, "refused, then read", "has it")
        return None

    def count_unread(self) -> int:
        return len(self.find_missing(self.first_reads, self.position))

    def find_missing(self, present: Iterable[int], position: int) -> list[int]:
        """Return the values that were acknowledged before a position, and are not present."""
        due = {
            v for v, write in self.writes.items() if write.status == OK and write.ended <= position
        }
        return sorted(due.difference(present))

    def describe(
        self, value: int, read: Call, text: str, key: str, result: str, symptom: str = WRONG_RESULT
    ) -> Detail:
        """Return an anomaly with the story of its value."""
        write = self.writes[value]
        first = self.first_reads.get(value)
        rows = [("written", str(write), write.outcome)]
        if first is not None and first is not read:
            rows.append(("first read", str(first), f"has {value}"))
        rows.append(("last read", str(read), result))
        evidence = cite(symptom, read, self.find_causes(value), [value])
        return Detail((read.server,), text, key, rows=tuple(rows), evidence=evidence)

    def find_causes(self, value: int) -> list[Call]:
        """Return the calls that decide whether a read should have a value."""
        return [self.writes[value]]
