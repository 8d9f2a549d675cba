"""Check the history of each of Maelstrom's workloads.

Where `demi.replicated` has a checker for the same promise, it is used. An operation with an unknown outcome
may take effect at any later time, or never.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from demi.core.clusters.client_lines import FAILS, OK, format_ranges, server_of
from demi.core.clusters.evidence import (
    MISSING,
    OUTAGE,
    WRONG_RESULT,
    cite,
)
from demi.core.clusters.guarantees import Guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.core.service_lines import REJECTED_OUTPUT
from demi.history import operations as history
from demi.history.cycles import UNCOMMITTED
from demi.history.invariants import (
    LIST_APPEND,
    RW_REGISTER,
    Linearizable,
    find_anomalies,
    find_fractured_reads,
    find_write_cycles,
)
from demi.history.models import Register
from demi.history.workloads.checker import Promises
from demi.history.workloads.ledger import EVENT_TYPES, Ledger
from demi.history.workloads.registers import RegisterChecker, cite_register
from demi.history.workloads.sets import AcknowledgedSetChecker
from demi.history.workloads.transactions import TransactionChecker, describe_anomaly
from demi.targets.maelstrom.final_reads import FinalReads


class _Nodes(Ledger):
    """The base of all workloads, whose nodes first answer `init`."""

    invariant = "consistent"
    in_bursts = ""
    """The write that the clients leave out until the nodes have caught up, if there is one."""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers)
        self.promises = promises
        self._failed: dict[str, Call] = {}
        """The last call of each operation that has been tried, but has never succeeded."""
        self._succeeded: set[str] = set()
        self.final_reads = FinalReads()
        self.stray_output: Detail | None = None
        """The first line of a node's standard output that Maelstrom would reject."""

    def add_line(self, line: str) -> None:
        self.final_reads.add_line(line, self.position)
        super().add_line(line)

    def add_server_line(self, server: str, line: str) -> None:
        super().add_server_line(server, line)
        if line.startswith(REJECTED_OUTPUT) and self.stray_output is None:
            mistake, _, printed = line.removeprefix(REJECTED_OUTPUT).partition(": ")
            self.stray_output = Detail(
                (server,),
                f"{server} printed {mistake} to standard output: {printed}",
                mistake,
                advice="Maelstrom reads nothing more from a node after such a line. Standard output is"
                " only for messages with `src`, `dest` and `body`; log to standard error.",
            )

    def note_malformed(self, call: Call) -> None:
        """The client is demi's own, so it is the node that has made the mistake."""
        text = f"{call} has a reply that Maelstrom would reject: {call.reason}"
        self.stray_output = self.stray_output or Detail((call.server,), text, "malformed reply")

    def note_fault(self) -> None:
        self.final_reads.note_fault()
        super().note_fault()

    def note_point(self, *, is_over: bool) -> None:
        self.final_reads.note_fault()  # Otherwise one that is reached during the start is no fault.
        super().note_point(is_over=is_over)

    def end(self, call: Call) -> Detail | None:
        if call.status == OK:
            self._succeeded.add(call.name)
            self._failed.pop(call.name, None)
        elif call.name not in self._succeeded:
            self._failed[call.name] = call
        return None if call.name == "init" else self.judge(call)

    def judge(self, call: Call) -> Detail | None:
        """Note that an operation of the workload has ended, and return the anomaly that it shows."""
        return None

    def find_unready(self) -> str | None:
        for server in self.servers:
            if (server, "init") not in self.latest:
                return f"{server} has not answered init or topology; does it flush its output?"
        return super().find_unready()

    def find_standstill(self) -> Detail | None:
        """As in Maelstrom, each kind of operation must also succeed once, on any node."""
        if not self._failed:
            return None
        last = self._failed[min(self._failed)]
        rows = (("last", str(last), last.outcome),)
        return Detail(
            (),
            f"{last.name} has never succeeded",
            "never served",
            rows=rows,
            evidence=cite(OUTAGE, last),
        )

    def has_recovered(self, last: Call) -> bool:
        # While a value is missing no write is tried, and that is a loss rather than an outage.
        is_held_back = last.name == self.in_bursts and last.began <= self.last_fault
        return is_held_back or super().has_recovered(last)


class _Reusing(_Nodes):
    """A workload whose operations a checker of `demi.replicated` judges."""

    checker_class: Any

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self.checker = self.checker_class(servers, promises)
        self.checker.operations = self.operations
        self.owed = self.checker.owed
        self.has_keys, self.is_one_copy = self.checker.has_keys, self.checker.is_one_copy

    def begin(self, call: Call) -> None:
        self.checker.begin(call)

    def judge(self, call: Call) -> Detail | None:
        self.checker.last_fault = self.last_fault
        anomaly: Detail | None = self.checker.end(call)
        return anomaly

    def list_promises(self) -> list[Guarantee]:
        # The user of this target has no arguments with which to promise more.
        return [row for row in self.checker.list_promises() if not row.obstacle]

    def forget_reads(self, call: Call) -> None:
        self.checker.forget_reads(call)

    def find_loss(self) -> Detail | None:
        loss: Detail | None = self.checker.find_loss()
        return loss

    def why_stopped(self) -> str:
        return str(self.checker.why_stopped())


class Echo(_Nodes):
    """Each reply repeats its request."""

    operations = ("echo",)
    invariant = "echoes"

    def judge(self, call: Call) -> Detail | None:
        if call.status != OK or call.result == call.arguments[0]:
            return None
        return Detail(
            (call.server,),
            f"{call} returned {json.dumps(call.result)}",
            evidence=cite(WRONG_RESULT, call),
        )


class UniqueIds(_Nodes):
    """No identifier is handed out twice."""

    operations = ("generate",)
    invariant = "unique_ids"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._first: dict[str, Call] = {}

    def judge(self, call: Call) -> Detail | None:
        if call.status != OK:
            return None
        identifier = json.dumps(call.result, sort_keys=True)
        first = self._first.setdefault(identifier, call)
        if first is call:
            return None
        text = f"{call.server} generated {identifier}, which {first.server} had generated before"
        return Detail((call.server,), text, "duplicate", evidence=cite(WRONG_RESULT, call, [first]))


class Broadcast(_Reusing):
    """Every node ends up with every acknowledged value, and with none that nobody sent."""

    operations = "broadcast", "read"
    in_bursts = "broadcast"
    checker_class = AcknowledgedSetChecker

    def judge(self, call: Call) -> Detail | None:
        if call.name != "read" or call.status != OK:
            return super().judge(call)
        read = replace(call, result=format_ranges(call.result))
        anomaly = super().judge(read)
        self._check_final(read, call.result)
        return anomaly

    def _check_final(self, read: Call, values: list[int]) -> None:
        due = self.final_reads.claim(read)
        if due is not None and (missing := self.checker.find_missing(values, due)):
            text = f"{read.server} still lacks {missing[0]}"
            wrong = self.checker.describe(missing[0], read, text, "late", "lacks it", MISSING)
            self.final_reads.note_wrong(read, wrong)
        late = self.final_reads.wrong.get(read.server)
        if late and late.evidence and late.evidence.values[0] in values:
            self.final_reads.note_caught_up(read.server)


class GrowingSet(Broadcast):
    """The same promise as `Broadcast`, under other names."""

    operations = "add", "read"
    in_bursts = "add"


class Counter(_Nodes):
    """Every node ends up with the sum of the acknowledged additions and of some with unknown outcomes."""

    operations = "add", "read"
    in_bursts = "add"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._additions: list[Call] = []
        self._wrong: dict[str, Detail] = {}

    def begin(self, call: Call) -> None:
        if call.name == "add":
            self._additions.append(call)

    def judge(self, call: Call) -> Detail | None:
        if call.name != "read" or call.status != OK:
            return None
        due = self.final_reads.claim(call)
        if due is not None and (wrong := self._check_sum(call, due + 1)):
            self.final_reads.note_wrong(call, wrong)
        self._wrong.pop(call.server, None)
        if wrong := self._check_sum(call, call.began):
            self._wrong[call.server] = wrong
        else:
            self.final_reads.note_caught_up(call.server)
        return None

    def _check_sum(self, read: Call, position: int) -> Detail | None:
        """Return what is wrong with a read that must include the additions acknowledged before a position."""
        sums = {0}
        for addition in self._additions:
            delta = 0 if addition.status == FAILS else addition.arguments[0]
            added = {total + delta for total in sums}
            is_due = addition.status == OK and addition.ended < position
            sums = added if is_due else added | sums
        lowest = min(sums)
        highest = max(sums)
        if not lowest <= read.result <= highest:
            expected = f"{lowest}" if lowest == highest else f"between {lowest} and {highest}"
            text = f"{read.server} reads {read.result}, but the additions sum to {expected}"
            key = "too low" if read.result < lowest else "too high"
        elif read.result not in sums:
            text = f"{read.server} reads {read.result}, which is the sum of no possible additions"
            key = "no sum"
        else:
            return None
        return Detail((read.server,), text, key, evidence=cite(WRONG_RESULT, read))

    def forget_reads(self, call: Call) -> None:
        if call.name == "read":
            self._wrong.pop(call.server, None)

    def find_loss(self) -> Detail | None:
        return self._wrong[min(self._wrong)] if self._wrong else None


class Kafka(_Nodes):
    """A message has one offset and an offset one message, and polls pass over no message."""

    operations = "send", "poll"
    consumer = "poll"
    in_bursts = "send"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._sends: dict[tuple[str, int], Call] = {}
        """By key and message, since other keys may have the same message."""
        self._messages: dict[tuple[str, int], int] = {}
        self._offsets: dict[tuple[str, int], int] = {}
        self._polled: dict[tuple[str, str], list[int]] = {}
        """The offsets that each client has got, by its name and the key."""
        self._committed: dict[str, int] = {}

    def begin(self, call: Call) -> None:
        if call.name == "send":
            self._sends[call.arguments[0], call.arguments[1]] = call
        for key, offset in call.arguments[0].items() if call.name == "commit_offsets" else ():
            self._committed[key] = max(offset, self._committed.get(key, 0))

    def judge(self, call: Call) -> Detail | None:
        if call.status != OK:
            return None
        if call.name == "send":
            return (
                self._place(call, call.arguments[0], call.result, call.arguments[1])
                or self._find_skip()
            )
        if call.name == "poll":
            return self._read(call) or self._find_skip()
        for key, offset in (call.result or {}).items():
            # Some nodes store the offset after the last one that was committed.
            if offset > self._committed.get(key, 0) + 1:
                text = f"{call.server} lists the offset {offset} of {key}, which nobody committed"
                return self._blame(call, text, "never committed")
        return None

    def _blame(self, call: Call, text: str, key: str, *values: int) -> Detail:
        sends = [
            send for value in values for send in self._sends.values() if send.arguments[1] == value
        ]
        return Detail((call.server,), text, key, evidence=cite(WRONG_RESULT, call, sends, values))

    def _read(self, poll: Call) -> Detail | None:
        for key, log in poll.result.items():
            polled = self._polled.setdefault((poll.client, key), [])
            for offset, value in log:
                if polled and offset <= polled[-1]:
                    text = f"{poll.server} returned the offset {offset} of {key} after {polled[-1]}"
                    return self._blame(poll, text, "nonmonotonic poll")
                polled.append(offset)
                if anomaly := self._place(poll, key, offset, value):
                    return anomaly
        return None

    def _place(self, call: Call, key: str, offset: int, value: int) -> Detail | None:
        """Remember where a message is, and return how that contradicts what is known."""
        send = self._sends.get((key, value))
        if send is None or send.status == FAILS:
            return self._blame(
                call, f"{key} holds {value}, which was not sent to it", "never written", value
            )
        if (other := self._messages.setdefault((key, offset), value)) != value:
            text = f"the offset {offset} of {key} holds both {other} and {value}"
            return self._blame(call, text, "inconsistent offsets", other, value)
        if (earlier := self._offsets.setdefault((key, value), offset)) != offset:
            return self._blame(
                call, f"{value} has the offsets {earlier} and {offset} of {key}", "duplicate", value
            )
        return None

    def _find_skip(self) -> Detail | None:
        for (client, key), polled in self._polled.items():
            got = set(polled)
            server = server_of(client)
            for (of, offset), value in self._messages.items():
                if of == key and polled and offset < polled[-1] and offset not in got:
                    text = (
                        f"the polls of {server} passed over {value} at the offset {offset} of {key}"
                    )
                    return Detail(
                        (server,),
                        text,
                        "skipped",
                        evidence=cite(
                            WRONG_RESULT,
                            self.latest.get((server, "poll")),
                            [self._sends[key, value]],
                            [value],
                        ),
                    )
        return None

    def find_loss(self) -> Detail | None:
        seen = {(key, offset) for (_, key), polled in self._polled.items() for offset in polled}
        for (key, value), send in self._sends.items():
            if send.status == OK and (key, send.result) not in seen:
                text = f"{value} was acknowledged, and no poll has ever returned it"
                return Detail(
                    (send.server,),
                    text,
                    "never read",
                    evidence=cite(MISSING, None, [send], [value]),
                )
        return None


class _CompareAndSet(RegisterChecker):
    """Values may repeat here, so the check takes a search, which can give up."""

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._invariant = Linearizable(Register())
        self._keys: Any = ()

    def begin(self, call: Call) -> None:
        if call.name == "write":
            self._writes[call.arguments[1]] = call
            self._check(call, history.INVOKE, call.arguments[1])
        elif call.name == "cas":
            self._check(call, history.INVOKE, tuple(call.arguments[1:]))
        elif call.name == "read":
            self._check(call, history.INVOKE, None)

    def end(self, call: Call) -> Detail | None:
        if (anomaly := self._check(call, EVENT_TYPES[call.status], call.result)) is None:
            return None
        sweep = next(one.sweep for one in self._keys if one.key == call.key)
        return cite_register(anomaly, call, self._writes.values(), [*sweep.states])

    def why_stopped(self) -> str:
        return self._invariant.why_stopped(((), self._keys))

    def _check(self, call: Call, kind: str, value: object) -> Detail | None:
        event = history.ClientEvent(call.client, kind, call.name, value, call.arguments[0])
        self._keys, anomaly = self._invariant.check_events(self._keys, [(call.server, event)])
        return anomaly


class KeyValue(_Reusing):
    """The reads, writes and compare-and-sets of each key are linearizable."""

    operations = "write", "read"
    invariant = RegisterChecker.invariant
    checker_class = _CompareAndSet

    def has_recovered(self, last: Call) -> bool:
        cas = self.latest.get((last.server, "cas"))
        has_swapped = cas is not None and cas.status == OK and cas.began > self.last_fault
        return (last.name == "write" and has_swapped) or super().has_recovered(last)


class RegisterTransactions(_Nodes):
    """Transactions satisfy an isolation level. As in Maelstrom, a write need not reach every node."""

    operations = ("transact",)
    invariant = TransactionChecker.invariant
    workload = RW_REGISTER

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._events: list[history.ClientEvent] = []
        self._transactions: dict[int, Call] = {}

    def begin(self, call: Call) -> None:
        if call.name in self.operations:
            self._record(call, history.INVOKE, call.arguments[0])

    def judge(self, call: Call) -> Detail | None:
        self._record(call, EVENT_TYPES[call.status], call.result)
        transactions = history.pair(self._events)
        anomalies = find_anomalies(transactions, self.promises.level, self.workload)
        if not anomalies and self.workload == RW_REGISTER:
            level = self.promises.level
            is_weakest = level == UNCOMMITTED
            anomalies = (
                find_write_cycles(transactions)
                if is_weakest
                else find_fractured_reads(transactions, level)
            )
        if not anomalies:
            return None
        return describe_anomaly(anomalies[0], transactions, self._transactions)

    def _record(self, call: Call, kind: str, steps: object) -> None:
        self._transactions[len(self._events)] = call
        self._events.append(history.ClientEvent(call.client, kind, "txn", history.hashable(steps)))


class ListTransactions(RegisterTransactions):
    """The same for transactions that append to lists."""

    workload = LIST_APPEND
