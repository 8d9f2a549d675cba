"""Check the history of list-append transactions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from demi.core.clusters.client_lines import OK, UNKNOWN, format_ranges
from demi.core.clusters.evidence import (
    ISOLATION,
    cite,
)
from demi.core.clusters.guarantees import KEEPS_WRITES, RIGHT_RESULTS, Guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.history import operations as history
from demi.history.anomaly_report import report_anomaly
from demi.history.list_monitor import ListMonitor
from demi.history.lost_appends import DisputedAppends
from demi.history.transactions import LOST_APPEND, READ, Anomaly
from demi.history.workloads.checker import Checker, Promises
from demi.history.workloads.ledger import EVENT_TYPES
from demi.history.workloads.sets import AcknowledgedSetChecker

MAX_UNDECIDED_COMMITS = 32
"""A cycle waits so long for the reads that show whether one of its appends is lost. It is a guess."""


def describe_anomaly(
    anomaly: Anomaly,
    transactions: Sequence[history.Operation],
    calls: Mapping[int, Call],
) -> Detail:
    """Return the verdict on an anomaly in a history. `calls` has each transaction under its position."""
    report = report_anomaly(anomaly, transactions)
    cited = [calls[one.call] for one in report.transactions]
    last = max(cited, key=lambda call: call.ended)
    evidence = cite(ISOLATION, last, cited, (one for one in report.values if isinstance(one, int)))
    servers = tuple(dict.fromkeys(call.server for call in cited))
    return Detail(servers, report.title, report.name, rows=report.rows, evidence=evidence)


class TransactionChecker(Checker):
    """List-append transactions satisfy an isolation level, and acknowledged appends stay."""

    operations = ("transact",)
    invariant = "Transactions"
    tries_keys = True

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._monitor = ListMonitor(promises.level)
        self._undecided: Detail | None = None
        """A cycle that may turn out to be a loss. The run cannot pass with it."""
        self._undecided_commits = 0
        self._transactions: dict[int, Call] = {}
        """The call of each event that the monitor has got, by its position there."""
        make_list = partial(AcknowledgedSetChecker, servers, Promises())
        self._lists = defaultdict[str, AcknowledgedSetChecker](make_list)

    def list_promises(self) -> list[Guarantee]:
        return [Guarantee(RIGHT_RESULTS, f"isolation is {self.promises.level}"), *KEEPS_WRITES]

    def begin(self, call: Call) -> None:
        if call.name in self.operations:
            self._record(call, history.INVOKE, call.arguments[0])
            for f, key, value in call.arguments[0]:
                if f == "append":
                    self._lists[key].writes[value] = call

    def end(self, call: Call) -> Detail | None:
        steps = call.result and [self._without_trials(*step) for step in call.result]
        self._record(call, EVENT_TYPES[call.status], steps)
        if call.status == UNKNOWN:
            return None
        for f, key, values in steps or ():
            if f == "r":
                self._lists[key].last_fault, self._lists[key].owed = self.last_fault, self.owed
                self._lists[key].end(
                    replace(call, name="read", arguments=[key], result=format_ranges(values))
                )
        return self._find_anomaly(call)

    def _without_trials(self, f: str, key: str, value: Any) -> list[Any]:
        if f == READ and self.trial_values:
            return [f, key, [one for one in value if one not in self.trial_values]]
        return [f, key, value]

    def _find_anomaly(self, last: Call) -> Detail | None:
        anomaly = self._monitor.find_anomaly()
        transactions = self._monitor.history
        if anomaly is None:
            return self._undecided
        found = describe_anomaly(anomaly, transactions, self._transactions)
        self._undecided_commits += last.status == OK
        if (
            found.key == LOST_APPEND
            or self._undecided_commits > MAX_UNDECIDED_COMMITS
            or not DisputedAppends(anomaly, transactions).may_be_lost()
        ):
            return found
        self._undecided = found
        return None

    def list_keys(self, call: Call) -> tuple[Sequence[object], Sequence[object]]:
        steps = call.arguments[0]
        return [key for f, key, _ in steps if f == READ], [key for f, key, _ in steps if f != READ]

    def forget_reads(self, call: Call) -> None:
        for one in self._lists.values():
            one.forget_reads(replace(call, name="read"))

    def find_loss(self) -> Detail | None:
        return next(
            filter(None, (self._lists[key].find_loss() for key in sorted(self._lists))),
            self._undecided,
        )

    def _record(self, call: Call, kind: str, steps: object) -> None:
        self._transactions[len(self._transactions) + 1] = call
        self._monitor.add(history.ClientEvent(call.client, kind, "txn", history.hashable(steps)))
