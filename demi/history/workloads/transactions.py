"""Check the history of list-append transactions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from demi.core.client_lines import UNKNOWN, format_ranges
from demi.core.evidence import (
    WRONG_RESULT,
    cite,
)
from demi.core.invariant import Detail
from demi.core.operations import Call
from demi.history import operations as history
from demi.history.list_monitor import ListMonitor
from demi.history.transactions import READ, Anomaly
from demi.history.workloads.checker import Checker, Promises
from demi.history.workloads.ledger import EVENT_TYPES
from demi.history.workloads.sets import SetChecker


def describe_anomaly(anomaly: Anomaly, last: Call, calls: Mapping[int, Call]) -> Detail:
    """Return an anomaly that shows when `last` ends. `calls` has each transaction under its position."""
    cited = [calls[one.call] for one in anomaly.transactions]
    values = [value for call in cited for f, _, value in call.arguments[0] if f != READ]
    servers = tuple(dict.fromkeys(call.server for call in cited))
    evidence = cite(WRONG_RESULT, last, cited, values)
    return Detail(servers, anomaly.sentence, anomaly.name, evidence=evidence)


class TransactionChecker(Checker):
    """List-append transactions satisfy an isolation level, and acknowledged appends stay."""

    operations = ("transact",)
    invariant = "Transactions"

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._monitor = ListMonitor(promises.level)
        self._transactions: dict[int, Call] = {}
        """The call of each event that the monitor has got, by its position there."""
        self._lists = defaultdict[str, SetChecker](lambda: SetChecker(servers, Promises()))

    def begin(self, call: Call) -> None:
        if call.name in self.operations:
            self._record(call, history.INVOKE, call.arguments[0])
            for f, key, value in call.arguments[0]:
                if f == "append":
                    self._lists[key].writes[value] = call

    def end(self, call: Call) -> Detail | None:
        self._record(call, EVENT_TYPES[call.status], call.result)
        if call.status == UNKNOWN:
            return None
        for f, key, values in call.result or ():
            if f == "r":
                self._lists[key].last_fault, self._lists[key].owed = self.last_fault, self.owed
                self._lists[key].end(
                    replace(call, name="read", arguments=[key], result=format_ranges(values))
                )
        if anomaly := self._monitor.find_anomaly():
            return describe_anomaly(anomaly, call, self._transactions)
        return None

    def list_keys(self, call: Call) -> tuple[Sequence[object], Sequence[object]]:
        steps = call.arguments[0]
        return [key for f, key, _ in steps if f == READ], [key for f, key, _ in steps if f != READ]

    def forget_reads(self, call: Call) -> None:
        for one in self._lists.values():
            one.forget_reads(replace(call, name="read"))

    def find_loss(self) -> Detail | None:
        return next(
            filter(None, (self._lists[key].find_loss() for key in sorted(self._lists))), None
        )

    def _record(self, call: Call, kind: str, steps: object) -> None:
        self._transactions[len(self._transactions) + 1] = call
        self._monitor.add(history.ClientEvent(call.client, kind, "txn", history.hashable(steps)))
