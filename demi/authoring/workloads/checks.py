"""Check the history of each kind of workload.

An operation with an unknown outcome may take effect at any later time, or never. Every checker allows
both, so a timeout alone is never an anomaly. The key of an anomaly names its class, which keeps the
minimizer from drifting to another one.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from demi.authoring.workloads.client import FAILS, KEYS, OK, SECOND, UNKNOWN, from_ranges, to_ranges
from demi.authoring.workloads.ledger import Call, Ledger
from demi.authoring.workloads.relapses import RelapseWatch
from demi.core.invariant import NEVER_READ, READ_THEN_LOST, Detail
from demi.history import operations as history
from demi.history.invariants import Linearizable
from demi.history.list_monitor import ListMonitor
from demi.history.models import Register
from demi.history.zones import Zones

_EVENT_TYPES = {OK: history.OK, FAILS: history.FAIL, UNKNOWN: history.INFO}
REMOVED_THEN_READ = "removed, then read"


@dataclass(frozen=True, slots=True)
class Promises:
    """What the system guarantees beyond keeping acknowledged writes; see `demi.replicated`."""

    fresh_reads: bool = False
    exactly_once: bool = False
    level: str = "serializable"
    failover: float | None = None
    stale_reads: bool = False


class Checker(Ledger):
    invariant = "consistent"
    """The name under which its anomalies are reported."""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers)
        self.promises = promises


class _Values(Checker):
    """The base of the workloads that write unique values and expect to get them back."""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self.writes: dict[int, Call] = {}
        self.first_reads: dict[int, Call] = {}

    def begin(self, call: Call) -> None:
        if call.name == self.operations[0]:
            self.writes[call.arguments[0]] = call

    def note_read(self, read: Call, values: Iterable[int]) -> Detail | None:
        """Remember who has read these values, and return one that cannot have been there."""
        for value in values:
            if value not in self.writes:
                text = f"{read.server} returned {value}, which no client has written"
                return Detail((read.server,), text, "never written")
            self.first_reads.setdefault(value, read)
            if self.writes[value].status == FAILS:
                text = f"{read.server} returned {value}, although its write was refused"
                return self.describe(value, read, text, "refused, then read", "has it")
        return None

    def find_missing(self, present: Iterable[int], position: int) -> list[int]:
        """Return the values that were acknowledged before a position, and are not present."""
        due = {
            v for v, write in self.writes.items() if write.status == OK and write.ended <= position
        }
        return sorted(due.difference(present))

    def describe(self, value: int, read: Call, text: str, key: str, result: str) -> Detail:
        """Return an anomaly with the story of its value."""
        write, first = self.writes[value], self.first_reads.get(value)
        rows = [("written", str(write), write.outcome)]
        if first is not None and first is not read:
            rows.append(("first read", str(first), f"has {value}"))
        rows.append(("last read", str(read), result))
        return Detail((read.server,), text, key, rows=tuple(rows))


class _Read(NamedTuple):
    """A successful read, and the values that it has returned."""

    call: Call
    values: set[int]


class SetChecker(_Values):
    """Every server ends up with every acknowledged value, and none that was not written."""

    operations = "add", "read"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._reads: dict[str, _Read] = {}
        self._missing: dict[str, list[int]] = {}
        self._due: dict[str, int] = {}
        self._removals: dict[int, Call] = {}
        """The removals that have begun and were not refused. Their values are no longer owed."""
        self._relapses = defaultdict[str, RelapseWatch](RelapseWatch)
        self._wrong_reads: dict[str, Call] = {}

    def note_fault(self) -> None:
        super().note_fault()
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

    def _find_removed(self, read: Call, values: Iterable[int], position: int) -> Detail | None:
        """Return a value of a read whose removal was acknowledged before a position."""
        for value in sorted(self._removals.keys() & values) if self._removals else ():
            removal = self._removals[value]
            if removal.status == OK and removal.ended <= position:
                text = f"{read.server} has {value}, although its removal was acknowledged"
                found = self.describe(value, read, text, REMOVED_THEN_READ, f"has {value}")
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
        values, previous = from_ranges(call.result), self._reads.get(call.server)
        # A later read has overtaken it.
        if previous is not None and previous.call.began > call.began:
            return self.note_read(call, values) or self._check_freshness(call, values)
        # Replication takes time, so a value is due once it is older than the read before, or a fault.
        due = min(call.began, max(previous.call.began if previous else 0, self.last_fault))
        self._reads[call.server] = _Read(call, set(values))
        self._missing[call.server] = self.find_missing(values, due)
        self._due[call.server] = due
        if not self.legacy.ignores_relapses and call.began > self.last_fault:
            self._watch_for_relapse(call, {*values})
        return (
            self.note_read(call, values)
            or self.check_sequence(call, values)
            or self._check_freshness(call, values)
        )

    def _watch_for_relapse(self, read: Call, values: set[int]) -> None:
        watch, missing = self._relapses[read.server], self._missing[read.server]
        watch.note(values, missing)
        if missing and watch.value in (None, *missing):
            self._wrong_reads[read.server] = read

    def _find_relapse(self) -> Detail | None:
        for server, watch in self._relapses.items():
            if (value := watch.value) is not None and value not in self._removals:
                text = (
                    f"{value} was acknowledged, but keeps disappearing from the reads of {server}"
                )
                # A new text is progress, so a single relapse never uses up the time limit.
                text = text if watch.is_persistent else f"{text} ({watch.reads} reads)"
                return self.describe(
                    value, self._wrong_reads[server], text, "keeps disappearing", f"lacks {value}"
                )
        return None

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
        return self.describe(repeated[0], read, text, "duplicate", "has it twice")

    def _check_freshness(self, read: Call, values: list[int]) -> Detail | None:
        for value in self.find_missing(values, read.began) if self.promises.fresh_reads else ():
            text = f"a read of {read.server} lacks {value}, which was acknowledged before it began"
            return self.describe(value, read, text, "stale read", f"lacks {value}")
        return self._find_removed(read, values, read.began) if self.promises.fresh_reads else None

    def find_loss(self) -> Detail | None:
        """Return the loss of the smallest value, or of its removal, so that the text stays the same."""
        removed = (self._find_removed(*self._reads[one], self._due[one]) for one in self._reads)
        return (
            self._find_relapse()
            or self._find_lost_value()
            or next(filter(None, removed), None)
            or self._find_half_removed()
        )

    def _find_half_removed(self) -> Detail | None:
        """Return a value whose removal had an unknown outcome, and that only some servers have."""
        if self.legacy.ignores_unknown_removals:
            return None
        for value, removal in sorted(self._removals.items()):
            if removal.status != UNKNOWN:
                continue
            later = [one for one in sorted(self._reads) if removal.ended <= self._due[one]]
            having = [one for one in later if value in self._reads[one].values]
            if 0 < len(having) < len(later):
                text = f"{value}, whose removal had an unknown outcome, is on {having[0]}, but others lack it"
                found = self.describe(
                    value, self._reads[having[0]].call, text, "servers disagree", f"has {value}"
                )
                *earlier, last = found.rows
                return replace(
                    found, rows=(*earlier, ("removed", str(removal), removal.outcome), last)
                )
        return None

    def _find_lost_value(self) -> Detail | None:
        lacking = [(missing[0], server) for server, missing in self._missing.items() if missing]
        if not lacking:
            return None if self.legacy.ignores_disagreement else self._find_disagreement()
        value, server = min(lacking)
        if any(value in values for _, values in self._reads.values()):
            key, text = "missing on a server", f"{server} lacks it, although other servers have it"
        elif value in self.first_reads:
            key, text = READ_THEN_LOST, "read back, but now no server has it"
        else:
            key, text = NEVER_READ, "no server has ever returned it"
        text = f"{value} was acknowledged, and {text}"
        return self.describe(value, self._reads[server].call, text, key, f"lacks {value}")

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
        key, text = READ_THEN_LOST, "was read back, but now no server has it"
        if value in present:
            key, text = "servers disagree", f"is on other servers, but {server} lacks it"
        text = f"{value}, whose write had an unknown outcome, {text}"
        return self.describe(value, self._reads[server].call, text, key, f"lacks {value}")


class LogChecker(SetChecker):
    """A set whose values also have one order, on which all reads agree."""

    operations = "append", "read"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._orders: dict[str, list[int]] = {}

    def check_sequence(self, read: Call, values: list[int]) -> Detail | None:
        order = [*dict.fromkeys(values)]
        # Values that one read lacks are a loss or a delay, and are judged as that.
        for server, earlier in self._orders.items():
            common = set(order).intersection(earlier)
            now, then = ([value for value in one if value in common] for one in (order, earlier))
            for first, second in zip(now, then, strict=True):
                if first != second:
                    text = f"{read.server} has {first} before {second}, but {server} had it after"
                    return self.describe(first, read, text, "order", f"has it before {second}")
        self._orders[read.server] = order
        return super().check_sequence(read, values)


class QueueChecker(_Values):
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
        loss = self.describe(missing[taken], self._emptied, text, NEVER_READ, "is empty")
        doubt = "missing", f"{len(missing)} values", f"failed dequeues may have taken any {taken}"
        return replace(loss, rows=(*loss.rows, doubt)) if taken else loss

    def find_outage(self) -> Detail | None:
        if self.last_fault and (self._emptied is None or self._emptied.began <= self.last_fault):
            return super().find_outage() or Detail((), "the queue never becomes empty")
        return super().find_outage()


class RegisterChecker(Checker):
    """The reads and writes of each key are linearizable.

    Up to version 2 of the workloads, and for values that may repeat, that takes a search which can give up.
    """

    operations = "write", "read"
    invariant = "Linearizability"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._invariant = Linearizable(Register())
        self._keys: Any = ()
        self._writes: dict[str, Call] = {}
        self._zones = defaultdict[str, Zones](Zones)

    def begin(self, call: Call) -> None:
        if call.name == "write":
            self._writes[str(call.arguments[1])] = call
        if call.name in self.operations and self.legacy.searches_registers:
            self._check(call, history.INVOKE, call.arguments[1] if call.name == "write" else None)

    def end(self, call: Call) -> Detail | None:
        if self.legacy.searches_registers:
            anomaly = self._check(call, _EVENT_TYPES[call.status], call.result)
        else:
            anomaly = self._check_zones(call)
        if anomaly is None:
            return None
        # With the writes of the values that it names, the view follows those values.
        named = {*re.findall(r"\d+", anomaly.text)}
        writes = [write for value, write in self._writes.items() if value in named]
        rows = [("written", str(write), write.outcome) for write in writes]
        is_read = call.name == "read" and call.status == OK
        result = f"returns {call.result or 'nothing'}" if is_read else call.outcome
        return replace(anomaly, rows=(*rows, ("last read", str(call), result)))

    def why_stopped(self) -> str:
        return self._invariant.why_stopped(((), self._keys))

    def _check_zones(self, call: Call) -> Detail | None:
        if not (why := self._find_contradiction(call)):
            return None
        result = f" -> {call.result}" if call.name == "read" else ""
        text = f"{call.client}: {call.name}({', '.join(map(str, call.arguments))}){result}"
        return Detail((call.server,), f"{text}; no order explains it: {why}", "register")

    def _find_contradiction(self, call: Call) -> str:
        """Return why a call that has just ended fits no order of the calls so far, or an empty string."""
        key, zones = call.arguments[0], self._zones[call.arguments[0]]
        value = call.result if call.name == "read" else call.arguments[1]
        if call.status != OK:
            was_read = call.name == "write" and call.status == FAILS and value in zones
            return f"it was refused, but {value} has been read" if was_read else ""
        write = self._writes.get(str(value))
        if value is not None and (write is None or write.arguments[0] != key):
            return f"no client has written {value} to {key}"
        if write is not None and write.status == FAILS:
            return f"the write of {value} was refused"
        other = zones.add(value, max(call.began, write.began if write else 0), call.ended)
        return f"before it the value is {other.value}" if other else ""

    def _check(self, call: Call, kind: str, value: object) -> Detail | None:
        event = history.ClientEvent(call.client, kind, call.name, value, call.arguments[0])
        self._keys, anomaly = self._invariant.check_events(self._keys, [(call.server, event)])
        return anomaly


class KeysChecker(_Values):
    """With `stale_reads`: every server ends up with a value for every acknowledged key, and with the same."""

    operations = "write", "read"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._acknowledged: dict[str, Call] = {}
        """The first acknowledged write of each key."""
        self._reads = defaultdict[str, dict[str, Call]](dict)
        """The latest read of each key on each server."""
        self._suspects: dict[str, int] = {}
        """The keys that are missing or differ, with how many reads have shown that."""

    def begin(self, call: Call) -> None:
        if call.name == "write":
            self.writes[call.arguments[1]] = call

    def end(self, call: Call) -> Detail | None:
        key, value = call.arguments[0], call.result
        if call.status == OK and call.name == "write":
            self._acknowledged.setdefault(key, call)
        if call.status != OK or call.name != "read":
            return None
        if value in self.writes and self.writes[value].arguments[0] != key:
            text = f"{call.server} returned {value} for {key}, but it was written to another key"
            return self.describe(value, call, text, "never written", f"returns {value}")
        if key in self._acknowledged and call.began > self._acknowledged[key].ended:
            self._reads[key][call.server] = call
            self._suspects[key] = self._suspects.get(key, 0) + 1
            if self._find_wrong_read(key) is None:
                del self._suspects[key]
        return self.note_read(call, [] if value is None else [value])

    def forget_reads(self, call: Call) -> None:
        for reads in self._reads.values() if call.name == "read" else ():
            reads.pop(call.server, None)

    def _find_wrong_read(self, key: str) -> Call | None:
        reads = sorted(self._reads[key].values(), key=lambda read: read.server)
        wrong = [read for read in reads if read.result is None]
        return next(iter(wrong or (read for read in reads if read.result != reads[0].result)), None)

    def find_loss(self) -> Detail | None:
        for key, reads in self._suspects.items():
            write, read = self._acknowledged[key], self._find_wrong_read(key)
            # Replication takes time, so a key is due after a round of reads, or a fault.
            if read is not None and (reads > len(self.servers) or write.ended <= self.last_fault):
                return self._describe_loss(key, write.arguments[1], read)
        return None

    def _describe_loss(self, key: str, value: int, read: Call) -> Detail:
        if read.result is not None:
            text = f"the servers disagree on {key}, which concurrent clients have written"
            return self.describe(
                read.result, read, text, "servers disagree", f"returns {read.result}"
            )
        if any(other.result is not None for other in self._reads[key].values()):
            kind, text = (
                "missing on a server",
                f"{read.server} lacks it, although other servers have it",
            )
        elif value in self.first_reads:
            kind, text = READ_THEN_LOST, "read back, but now no server has it"
        else:
            kind, text = NEVER_READ, "no server has ever returned it"
        return self.describe(
            value, read, f"{value} was acknowledged, and {text}", kind, f"lacks {value}"
        )


class LockChecker(Checker):
    """No client is granted the lock while another holds it, and the lock does not stay taken."""

    operations = ("acquire",)

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._holder: Call | None = None
        self._last_grant = 0

    def begin(self, call: Call) -> None:
        if call.name == "release" and self._holder and self._holder.server == call.server:
            self._holder = None

    def end(self, call: Call) -> Detail | None:
        if call.name != "acquire" or not call.result:
            return None
        holder, self._holder, self._last_grant = self._holder, call, call.began
        if holder is None:
            return None
        text = f"{call.server} granted the lock while the client of {holder.server} held it"
        rows = ("holds", str(holder), "granted"), ("then", str(call), "granted")
        return Detail((holder.server, call.server), text, "two holders", rows=rows)

    def find_unready(self) -> str | None:
        return super().find_unready() or (
            None if self._last_grant else "acquire never returned True"
        )

    def find_outage(self) -> Detail | None:
        if 0 < self._last_grant <= self.last_fault:
            return super().find_outage() or Detail((), "no client gets the lock any more", "stuck")
        return super().find_outage()


class TransactionChecker(Checker):
    """List-append transactions satisfy an isolation level, and acknowledged appends stay."""

    operations = ("transact",)
    invariant = "Transactions"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._monitor = ListMonitor(promises.level)
        self._lists = {key: SetChecker(servers, Promises()) for key in KEYS}

    def begin(self, call: Call) -> None:
        if call.name in self.operations:
            self._record(call, history.INVOKE, call.arguments[0])
            for f, key, value in call.arguments[0]:
                if f == "append":
                    self._lists[key].writes[value] = call

    def end(self, call: Call) -> Detail | None:
        self._record(call, _EVENT_TYPES[call.status], call.result)
        if call.status == UNKNOWN:
            return None
        for f, key, values in call.result or ():
            if f == "r":
                self._lists[key].last_fault = self.last_fault
                self._lists[key].end(
                    replace(call, name="read", arguments=[key], result=to_ranges(values))
                )
        if anomaly := self._monitor.find_anomaly():
            clients = (one.process for one in anomaly.transactions)
            servers = tuple(dict.fromkeys(client.removesuffix(SECOND) for client in clients))
            return Detail(servers, anomaly.sentence, anomaly.name)
        return None

    def forget_reads(self, call: Call) -> None:
        for one in self._lists.values():
            one.forget_reads(replace(call, name="read"))

    def find_loss(self) -> Detail | None:
        return next(filter(None, (one.find_loss() for one in self._lists.values())), None)

    def _record(self, call: Call, kind: str, steps: object) -> None:
        self._monitor.add(history.ClientEvent(call.client, kind, "txn", history.hashable(steps)))


CHECKERS: dict[str, type[Checker]] = {
    "set": SetChecker,
    "register": RegisterChecker,
    "keys": KeysChecker,
    "log": LogChecker,
    "queue": QueueChecker,
    "lock": LockChecker,
    "transactions": TransactionChecker,
}
