"""Check the history of a set or a log."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from demi.core.clusters.client_lines import FAILS, OK, UNKNOWN, from_ranges
from demi.core.clusters.evidence import (
    MISSING,
    REVIVED,
    WRONG_RESULT,
    cite,
)
from demi.core.clusters.guarantees import FRESH_READS, SERVERS_DISAGREE, Guarantee, make_guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import (
    DUPLICATE,
    MISSING_ON_A_SERVER,
    NEVER_READ,
    READ_THEN_LOST,
    REMOVED_THEN_READ,
    STALE_READ,
    Detail,
)
from demi.history.workloads.checker import Promises, ValueChecker
from demi.history.workloads.relapses import RelapseWatch

KEEPS_DISAPPEARING = "keeps disappearing"


class _Read(NamedTuple):
    """A successful read, and the values that it has returned."""

    call: Call
    values: set[int]


class SetChecker(ValueChecker):
    """Every server ends up with every acknowledged value, and none that was not written."""

    operations = "add", "read"
    without_removal = "give remove="

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._reads: dict[str, _Read] = {}
        self._missing: dict[str, list[int]] = {}
        self._due: dict[str, int] = {}
        self._removals: dict[int, Call] = {}
        """The removals that have begun and were not refused. Their values are no longer owed."""
        self._relapses = defaultdict[str, RelapseWatch](RelapseWatch)
        self._wrong_reads: dict[str, Call] = {}

    def list_promises(self) -> list[Guarantee]:
        obstacle = "" if self.promises.fresh_reads else "give fresh_reads=True"
        return [make_guarantee(FRESH_READS, obstacle), *super().list_promises()]

    def forget_service(self) -> None:
        super().forget_service()
        self._relapses.clear()

    def begin(self, call: Call) -> None:
        super().begin(call)
        if call.name == "remove":
            value = call.arguments[0]
            self._removals[value] = call
            for missing in self._missing.values():
                missing[:] = [other for other in missing if other != value]

    def find_missing(self, present: Iterable[int], position: int) -> list[int]:
        return super().find_missing((*present, *self._removals), position)

    def find_causes(self, value: int) -> list[Call]:
        return [*filter(None, [self.writes[value], self._removals.get(value)])]

    def split_call(self, call: Call) -> tuple[object, object, object]:
        key, argument, result = super().split_call(call)
        return key, argument, from_ranges(result) if isinstance(result, str) else result

    def _find_removed(
        self, read: Call, values: Iterable[int], position: int, symptom: str = REVIVED
    ) -> Detail | None:
        """Return a value of a read whose removal was acknowledged before a position."""
        for value in sorted(self._removals.keys() & values) if self._removals else ():
            removal = self._removals[value]
            if removal.status == OK and removal.ended <= position:
                text = f"{read.server} has {value}, although its removal was acknowledged"
                found = self.describe(value, read, text, REMOVED_THEN_READ, f"has {value}", symptom)
                *earlier, last = found.rows
                return replace(found, rows=(*earlier, ("removed", str(removal), OK), last))
        return None

    def end(self, call: Call) -> Detail | None:
        if call.name == "remove":
            self.optional_calls.append(call)
            if call.status == FAILS:
                del self._removals[call.arguments[0]]
        if call.name != "read" or call.status != OK:
            return None
        values = from_ranges(call.result)
        previous = self._reads.get(call.server)
        # A later read has overtaken it.
        if previous is not None and previous.call.began > call.began:
            return self.note_read(call, values) or self._check_freshness(call, values)
        # Replication takes time, so a value is due once it is older than the read before, or a fault.
        due = self.owed.find_due(call, max(previous.call.began if previous else 0, self.last_fault))
        self._reads[call.server] = _Read(call, set(values))
        self._missing[call.server] = self.find_missing(values, due)
        self._due[call.server] = due
        if call.began > self.last_fault:
            self._watch_for_relapse(call, {*values})
        return (
            self.note_read(call, values)
            or self.check_sequence(call, values)
            or self._check_freshness(call, values)
        )

    def _watch_for_relapse(self, read: Call, values: set[int]) -> None:
        watch = self._relapses[read.server]
        missing = self._missing[read.server]
        watch.note(values, missing)
        if missing and watch.value in (None, *missing):
            self._wrong_reads[read.server] = read

    def _find_relapse(self) -> Detail | None:
        for server, watch in self._relapses.items():
            if (value := watch.value) is not None and value not in self._removals:
                text = (
                    f"{value} was acknowledged, but keeps disappearing from the reads of {server}"
                )
                return self.describe(
                    value,
                    self._wrong_reads[server],
                    text,
                    KEEPS_DISAPPEARING,
                    f"lacks {value}",
                    MISSING,
                )
        return None

    def has_missing(self, fresh: Call, loss: Detail) -> bool:
        assert loss.evidence is not None
        symptom = loss.evidence.symptom
        wrong = loss.evidence.wrong
        values = loss.evidence.values
        if symptom != MISSING or values[0] not in from_ranges(fresh.result):
            return False
        # A value also keeps disappearing if one of a server's two clients has it, and the other never.
        return loss.key != KEEPS_DISAPPEARING or not any(
            wrong and one.client == wrong.client and values[0] in from_ranges(one.result)
            for one in self.calls
            if one.began > self.last_fault and (one.name, one.status) == ("read", OK)
        )

    def forget_reads(self, call: Call) -> None:
        if call.name == "read":
            self._relapses.pop(call.server, None)
            self._missing.pop(call.server, None)
            self._reads.pop(call.server, None)

    def check_sequence(self, read: Call, values: list[int]) -> Detail | None:
        repeated = [value for value, count in Counter(values).items() if count > 1]
        if not (repeated and self.promises.exactly_once):
            return None
        text = f"{read.server} returned {repeated[0]} twice, although it was written once"
        return self.describe(repeated[0], read, text, DUPLICATE, "has it twice")

    def _check_freshness(self, read: Call, values: list[int]) -> Detail | None:
        for value in self.find_missing(values, read.began) if self.promises.fresh_reads else ():
            text = f"a read of {read.server} lacks {value}, which was acknowledged before it began"
            return self.describe(value, read, text, STALE_READ, f"lacks {value}")
        return (
            self._find_removed(read, values, read.began, WRONG_RESULT)
            if self.promises.fresh_reads
            else None
        )

    def find_loss(self) -> Detail | None:
        """Return the loss of the smallest value, or of its removal, so that the text stays the same."""
        removed = (self._find_removed(*self._reads[one], self._due[one]) for one in self._reads)
        return (
            self._find_relapse()
            or self._find_lost_value()
            or self._find_disagreement()
            or next(filter(None, removed), None)
            or self._find_half_removed()
        )

    def _find_half_removed(self) -> Detail | None:
        """Return a value whose removal had an unknown outcome, and that only some servers have."""
        for value, removal in sorted(self._removals.items()):
            if removal.status != UNKNOWN:
                continue
            later = [one for one in sorted(self._reads) if removal.ended <= self._due[one]]
            having = [one for one in later if value in self._reads[one].values]
            if 0 < len(having) < len(later):
                text = f"{value}, whose removal had an unknown outcome, is on {having[0]}, but others lack it"
                found = self.describe(
                    value,
                    self._reads[having[0]].call,
                    text,
                    SERVERS_DISAGREE,
                    f"has {value}",
                    REVIVED,
                )
                *earlier, last = found.rows
                return replace(
                    found, rows=(*earlier, ("removed", str(removal), removal.outcome), last)
                )
        return None

    def _find_lost_value(self) -> Detail | None:
        lacking = [(missing[0], server) for server, missing in self._missing.items() if missing]
        if not lacking:
            return None
        value, server = min(lacking)
        if any(value in values for _, values in self._reads.values()):
            key = MISSING_ON_A_SERVER
            text = f"{server} lacks it, although other servers have it"
        elif value in self.first_reads:
            key = READ_THEN_LOST
            text = "read back, but now no server has it"
        else:
            key = NEVER_READ
            text = "no server has ever returned it"
        text = f"{value} was acknowledged, and {text}"
        return self.describe(value, self._reads[server].call, text, key, f"lacks {value}", MISSING)

    def _find_disagreement(self) -> Detail | None:
        """Return a value that was not acknowledged and that one server has, but another lacks.

        With fresh reads, a value has also taken effect for good once anybody has read it.
        """
        present = set[int]().union(*(values for _, values in self._reads.values()))
        owed = self.first_reads.keys() if self.promises.fresh_reads else present
        lacking = [
            (value, server)
            for server, (_, values) in self._reads.items()
            for value in owed - values
            if value in self.first_reads
            and self.writes[value].status == UNKNOWN
            and self.first_reads[value].ended <= self._due[server]
        ]
        if not lacking:
            return None
        value, server = min(lacking)
        key = READ_THEN_LOST
        text = "was read back, but now no server has it"
        if value in present:
            key = SERVERS_DISAGREE
            text = f"is on other servers, but {server} lacks it"
        text = f"{value}, whose write had an unknown outcome, {text}"
        return self.describe(value, self._reads[server].call, text, key, f"lacks {value}", MISSING)


class AcknowledgedSetChecker(SetChecker):
    """A part of another checker, which gives it calls but no faults. It owes only acknowledged values."""

    def find_loss(self) -> Detail | None:
        return self._find_lost_value()


class LogChecker(SetChecker):
    """A set whose values also have one order, on which all reads agree."""

    operations = "append", "read"
    without_removal = ""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._orders: dict[str, list[int]] = {}

    def list_promises(self) -> list[Guarantee]:
        fresh, results, *others = super().list_promises()
        return [fresh, results._replace(title="all reads have one order"), *others]

    def check_sequence(self, read: Call, values: list[int]) -> Detail | None:
        order = [*dict.fromkeys(values)]
        # Values that one read lacks are a loss or a delay, and are judged as that.
        for server, earlier in self._orders.items():
            common = set(order).intersection(earlier)
            now, then = ([value for value in one if value in common] for one in (order, earlier))
            for first, second in zip(now, then, strict=True):
                if first != second:
                    text = f"{read.server} has {first} before {second}, but {server} had it after"
                    found = self.describe(first, read, text, "order", f"has it before {second}")
                    both = [value for value in (first, second) if value in self.writes]
                    writes = (self.writes[value] for value in both)
                    return replace(found, evidence=cite(WRONG_RESULT, read, writes, both))
        self._orders[read.server] = order
        return super().check_sequence(read, values)
