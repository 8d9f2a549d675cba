"""Derive dependencies and anomalies from list-append, register and bank histories.

*Lists* (Elle; Kingsbury and Alvaro, VLDB 2020). The longest read of a key gives the order in which
its values were appended, and committed values that nobody read come after those. No search is
needed.

*Registers*. A read identifies the write that it saw, but not the writes before it, so only a
partial order of versions is known. The empty value comes first, a value that a transaction read
precedes the one that it then wrote, and at levels that respect real time a finished transaction's
value precedes a later one's. Every cycle found is real, but finding none says less than it does for
lists, so `invariants.py` adds a search.

*Bank*. Transfers only move money, so every read of all accounts must have the same total.
Individual balances are not checked, because a history does not record the initial ones.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from demi.core.errors import UsageError
from demi.history.cycles import (
    COMMITTED,
    REAL_TIME_LEVELS,
    RT,
    RW,
    SNAPSHOT,
    STRONG_SNAPSHOT,
    WR,
    WW,
    Graph,
    add_missed_writes,
    add_real_time,
)
from demi.history.operations import FAIL, OK, Operation, brief
from demi.history.transactions import (
    APPEND,
    READ,
    WRITE,
    Anomaly,
    Edge,
    Writers,
    boundaries_in_order,
    has_result,
    steps_of,
)

LISTS = {
    WW: "appended to {key} before {value} was",
    WR: "appended {value} to {key}, which was read by the next",
    RW: "did not see {value} in {key}, which the next appended",
    RT: "had ended before the next began",
}
List = tuple[Any, ...]


class ListAppend:
    """The analysis of a list-append history.

    Attributes:
        reads: For each transaction, the (key, list) pairs that it read, without its own appends.
        order: For each key, the longest list that was read.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        """Infer the order of each list's elements from the reads, and collect the effective appends that
        nobody read.
        """
        self._operations = operations
        self._writers = Writers(operations, APPEND)
        self._faults: list[Anomaly] = []
        self.order: dict[Hashable, List] = {}
        self._longest_readers: dict[Hashable, Operation] = {}
        self._complete_reads: list[tuple[int, object, List]] = []
        self.reads = [list(self._external_reads(index)) for index in range(len(operations))]
        read = {(key, value) for key, values in self.order.items() for value in values}
        self._seen = happened = {self._writers.writer.get(pair) for pair in read}
        self._unread: dict[Hashable, list[tuple[int, object]]] = {}
        for (key, value), index in self._writers.writer.items():
            if (key, value) not in read and (operations[index].status == OK or index in happened):
                self._unread.setdefault(key, []).append((index, value))

    def _external_reads(self, index: int) -> Iterator[tuple[object, List]]:
        """Yield what a transaction read from other transactions, and record its internal anomalies."""
        transaction = self._operations[index]
        if not has_result(transaction):
            return
        own: dict[Hashable, List] = {}
        found: dict[tuple[Hashable, List], None] = {}
        for f, key, value in steps_of(transaction):
            own_appends = own.get(key, ())
            if f == APPEND:
                own[key] = (*own_appends, value)
                continue
            seen = () if value is None else value
            if not isinstance(seen, tuple):
                raise UsageError(
                    f"{transaction.process}: a read returned {brief(value)} instead of a list",
                    where=f"line {transaction.at}" if transaction.at else "",
                    remedy="use append and r with lists, or w and r with single values",
                )
            if len(set(seen)) < len(seen):
                twice = Counter(seen).most_common(1)[0][0]
                text = (
                    f"{transaction.text} read {brief(twice)} twice in {brief(key)}, "
                    "which was appended once"
                )
                reason = "{0} read {values[0]} twice in {key}."
                self._faults.append(
                    Anomaly("duplicate-elements", (transaction,), text, reason, key, (twice,))
                )
                continue
            if seen[len(seen) - len(own_appends) :] != own_appends or len(seen) < len(own_appends):
                text = f"{transaction.text} read {brief(list(seen))} in {brief(key)}, without its own appends"
                reason = "{0} read {key}, which did not end with its own appends."
                self._faults.append(
                    Anomaly("internal", (transaction,), text, reason, key, own_appends)
                )
                continue
            self._complete_reads.append((index, key, seen))
            if len(seen) >= len(self.order.get(key, ())):
                self.order[key] = seen
                self._longest_readers[key] = transaction
            found[(key, seen[: len(seen) - len(own_appends)])] = None
        yield from found

    def faults(self) -> Iterator[Anomaly]:
        """Yield the anomalies that every isolation level forbids."""
        yield from self._faults
        for index, reads in enumerate(self.reads):
            for key, seen in reads:
                for position, value in enumerate(seen):
                    newest = position == len(seen) - 1
                    fault = self._writers.fault(index, key, value, newest=newest)
                    if fault is not None:
                        yield fault
        for index, key, seen in self._complete_reads:
            if self.order[key][: len(seen)] != seen:
                yield self._describe_divergence(self._operations[index], key, seen)

    def _describe_divergence(self, reader: Operation, key: object, seen: List) -> Anomaly:
        """Build the anomaly for a read that is no prefix of the longest one."""
        longest = self.order[key]
        text = f"{brief(key)} was read as {brief(list(seen))} and as {brief(list(longest))}"
        values = next(pair for pair in zip(seen, longest, strict=False) if pair[0] != pair[1])
        reason = "{0} read {values[0]} at the place in {key} where {1} read {values[1]}."
        witnesses = (self._longest_readers[key],)
        return Anomaly("incompatible-order", (reader,), text, reason, key, values, witnesses)

    def took_effect(self, index: int) -> bool:
        """Return whether any transaction read a value that this one appended."""
        return index in self._seen

    def lost_updates(self, level: str) -> Iterator[Anomaly]:
        """Yield pairs of transactions that read the same list and appended to it in an unknown order.

        This is needed for snapshot isolation only. At higher levels, or if the order is known, the
        pair forms a cycle.
        """
        if level not in (SNAPSHOT, STRONG_SNAPSHOT):
            return
        for key, unread in self._unread.items():
            last = self.order.get(key, ())
            candidates = [
                transaction
                for transaction in dict(unread)
                if (key, last) in self.reads[transaction]
            ]
            if len(candidates) > 1:
                yield lost_update(
                    self._operations[candidates[0]],
                    self._operations[candidates[1]],
                    key,
                    list(last),
                )

    def graph(self, level: str) -> Graph[Edge]:
        """Return the dependency graph of the transactions that may have committed."""
        graph: Graph[Edge] = Graph(len(self._operations))
        writer = self._writers.writer
        up_to_date: dict[Hashable, dict[int, None]] = {}

        def link(source: int | None, target: int | None, edge: Edge) -> None:
            """Add a dependency edge between two distinct, known transactions."""
            if source is not None and target is not None and source != target:
                graph.add(source, target, edge)

        for key, values in self.order.items():
            for old, new in pairwise(values):
                link(
                    writer.get((key, old)), writer.get((key, new)), Edge(WW, key, new, earlier=old)
                )
            for index, value in self._unread.get(key, ()) if values else ():
                edge = Edge(WW, key, value, earlier=values[-1], is_unread=True)
                link(writer.get((key, values[-1])), index, edge)
        for index, reads in enumerate(self.reads):
            for key, seen in reads:
                order = self.order[key]
                if seen:
                    link(writer.get((key, seen[-1])), index, Edge(WR, key, seen[-1]))
                if len(seen) < len(order):
                    missed = order[len(seen)]
                    link(index, writer.get((key, missed)), Edge(RW, key, missed))
                else:
                    up_to_date.setdefault(key, {})[index] = None
        for key, readers in up_to_date.items():
            add_missed_writes(graph, list(readers), self._unread.get(key, ()), key)
        if level in REAL_TIME_LEVELS:
            add_real_time(self._operations, graph)
        return graph


def lost_update(first: Operation, second: Operation, key: object, value: object) -> Anomaly:
    """Describe two transactions that both read the same value and replaced it."""
    text = f"{first.text} and {second.text} both replaced {brief(value)} in {brief(key)}"
    steps = *steps_of(first), *steps_of(second)
    written = tuple(new for verb, other, new in steps if verb != READ and other == key)
    reason = "{0} and {1} read the same state of {key}, and both changed it."
    return Anomaly("lost-update", (first, second), text, reason, key, written)


REGISTERS = {
    WW: "wrote {key} before {value} was written",
    WR: "wrote {value} to {key}, which was read by the next",
    RW: "did not see {value} in {key}, which the next wrote",
    RT: "had ended before the next began",
}
_ABSENT = object()


class RwRegister:
    """The analysis of a history of register reads and writes.

    Attributes:
        reads: For each transaction, the value that it read from other transactions, by key.
        writes: For each transaction that may have committed, the last value that it wrote, by key.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        """Collect each transaction's external reads and final writes, dropping writes that failed or are
        not known to have happened.
        """
        self._operations = operations
        self._writers = Writers(operations, WRITE)
        self._internal: list[tuple[bool, Anomaly]] = []
        self.reads: list[dict[Hashable, object]] = []
        self.writes: list[dict[Hashable, object]] = []
        for transaction in operations:
            self._add_transaction(transaction)
        seen = {pair for reads in self.reads for pair in reads.items()}
        for transaction, writes in zip(operations, self.writes, strict=True):
            happened = transaction.status == OK or any(pair in seen for pair in writes.items())
            if transaction.status == FAIL or not happened:
                writes.clear()

    def _add_transaction(self, transaction: Operation) -> None:
        """Record a transaction's external reads and final writes, and any internal inconsistency."""
        found: dict[Hashable, object] = {}
        reads: dict[Hashable, object] = {}
        writes: dict[Hashable, object] = {}
        for f, key, value in steps_of(transaction):
            if f == WRITE:
                writes[key] = found[key] = value
            elif has_result(transaction):
                if found.get(key, value) != value:
                    text = f"{transaction.text} read {brief(value)} in {brief(key)} after {brief(found[key])}"
                    reason = "{0} read {values[0]} in {key} after {values[1]}."
                    anomaly = Anomaly(
                        "internal", (transaction,), text, reason, key, (value, found[key])
                    )
                    self._internal.append((key in writes, anomaly))
                elif key not in writes:
                    reads[key] = value
                found[key] = value
        self.reads.append(reads)
        self.writes.append(writes)

    def took_effect(self, index: int) -> bool:
        """Return whether the transaction has writes that were committed or read."""
        return bool(self.writes[index])

    def faults(self, level: str) -> Iterator[Anomaly]:
        """Yield the anomalies that the level forbids and that need no cycle."""
        committed = level == COMMITTED
        yield from (anomaly for own, anomaly in self._internal if own or not committed)
        found: dict[tuple[Hashable, Hashable], int] = {}
        for index, reads in enumerate(self.reads):
            for key, value in reads.items():
                fault = None if value is None else self._writers.fault(index, key, value)
                if fault is not None:
                    yield fault
                if committed or key not in self.writes[index]:
                    continue
                other = found.setdefault((key, value), index)
                if other != index:
                    yield lost_update(self._operations[other], self._operations[index], key, value)

    def graph(self, level: str) -> Graph[Edge]:
        """Return the dependency graph of the transactions that may have committed."""
        graph: Graph[Edge] = Graph(len(self._operations))
        readers: dict[tuple[Hashable, Hashable], list[int]] = {}
        writer = self._writers.writer
        for index, reads in enumerate(self.reads):
            for key, value in reads.items():
                readers.setdefault((key, value), []).append(index)
                transaction = writer.get((key, value))
                if transaction is not None and transaction != index:
                    graph.add(transaction, index, Edge(WR, key, value))
        for key, (values, order) in self._version_orders(level).items():
            for position, old in enumerate(values):
                for later, labels in order.edges[position].items():
                    new = values[later]
                    timed = all(labels)
                    transaction = writer.get((key, old))
                    other = writer.get((key, new))
                    if other is None:
                        continue
                    if transaction is not None and transaction != other:
                        graph.add(transaction, other, Edge(WW, key, new, timed))
                    for reader in readers.get((key, old), ()):
                        if reader != other:
                            graph.add(reader, other, Edge(RW, key, new, timed))
        if level in REAL_TIME_LEVELS:
            add_real_time(self._operations, graph)
        return graph

    def add_atomic_reads(self, graph: Graph[Edge]) -> None:
        """Put each writer that was read before the writers of what its reader saw in its other keys."""
        writer = self._writers.writer
        for reader, reads in zip(self._operations, self.reads, strict=True):
            sources = {
                writer[key, value]: key for key, value in reads.items() if (key, value) in writer
            }
            for source, seen_key in sources.items():
                for key in self.writes[source]:
                    later = writer.get((key, reads.get(key, _ABSENT)), source)
                    if later != source:
                        edge = Edge(WW, key, reads[key], witness=(reader, seen_key))
                        graph.add(source, later, edge)

    def _version_orders(self, level: str) -> dict[Hashable, tuple[list[object], Graph[bool]]]:
        """Return, for each key, its values (None first) and a graph of which is known to precede which.

        An edge is labelled True if it follows from real time alone.
        """
        found: dict[Hashable, tuple[list[object], Graph[bool]]] = {}
        numbers: dict[tuple[Hashable, Hashable], int] = {}
        for writes in self.writes:
            for key, value in writes.items():
                values = found.setdefault(key, ([None], Graph(0)))[0]
                numbers[(key, value)] = len(values)
                values.append(value)
        for key, (values, order) in found.items():
            numbers[(key, None)] = 0
            order.edges.extend({} for _ in values)
            for position in range(1, len(values)):
                order.add(0, position, False)
        if level != COMMITTED:
            for reads, writes in zip(self.reads, self.writes, strict=True):
                for key, value in writes.items():
                    old = numbers.get((key, reads.get(key, _ABSENT)))
                    if old is not None:
                        order = found[key][1]
                        order.add(old, numbers[(key, value)], False)
        if level in REAL_TIME_LEVELS:
            self._add_real_time_order(found, numbers)
        return found

    def _add_real_time_order(
        self,
        found: dict[Hashable, tuple[list[object], Graph[bool]]],
        numbers: dict[tuple[Hashable, Hashable], int],
    ) -> None:
        """Order the versions that a finished transaction used before those that a later one uses."""
        frontiers: dict[Hashable, dict[int, None]] = {}
        before: dict[tuple[int, Hashable], tuple[int, ...]] = {}
        for index, is_start in boundaries_in_order(self._operations):
            for key in dict.fromkeys((*self.reads[index], *self.writes[index])):
                if key not in found:
                    continue
                frontier = frontiers.setdefault(key, {})
                first = self.reads[index].get(key, self.writes[index].get(key))
                last = self.writes[index].get(key, first)
                new = numbers.get((key, first))
                left = numbers.get((key, last))
                if new is None or left is None:  # it read a value that nobody wrote
                    continue
                if is_start:
                    before[(index, key)] = tuple(frontier)
                    for earlier in frontier:
                        if earlier != new:
                            found[key][1].add(earlier, new, True)
                else:
                    for earlier in before[(index, key)]:
                        frontier.pop(earlier, None)
                    frontier[left] = None


TRANSFERS = frozenset({"transfer", "read"})


@dataclass(frozen=True, slots=True)
class Totals:
    """The totals that the reads of a bank history add up to.

    Attributes:
        total: The most common total.
        reads: The number of reads.
        wrong: Each read with another total, and that total.
    """

    total: float
    reads: int
    wrong: tuple[tuple[Operation, float], ...]


def are_accounts(operations: Sequence[Operation]) -> bool:
    """Return whether every read returned the balances of several accounts."""
    results = [
        operation.result
        for operation in operations
        if operation.f == "read" and operation.result is not None
    ]
    return bool(results) and all(
        isinstance(accounts, tuple)
        and len(accounts) > 1
        and all(isinstance(part, tuple) and len(part) == 2 for part in accounts)
        and all(type(balance) in (int, float) for _, balance in accounts)
        for accounts in results
    )


def check_totals(operations: Sequence[Operation]) -> Totals:
    """Compare the totals of all reads. Raises UsageError if a read is not a map of account balances."""
    found = [
        (read, _total_balance(read))
        for read in operations
        if read.f == "read" and read.status == OK
    ]
    if not found:
        return Totals(0, 0, ())
    usual = Counter(total for _, total in found).most_common(1)[0][0]
    return Totals(
        usual, len(found), tuple((read, total) for read, total in found if total != usual)
    )


def _total_balance(read: Operation) -> float:
    """Sum the balances that a read returned. Raises UsageError if they are malformed."""
    accounts = read.result
    if isinstance(accounts, tuple) and all(
        isinstance(part, tuple) and len(part) == 2 and isinstance(part[1], (int, float))
        for part in accounts
    ):
        return float(sum(balance for _, balance in accounts))
    raise UsageError(
        f"{read.process}: a read returned {brief(accounts)} instead of account balances",
        where=f"line {read.ended_at}" if read.ended_at else "",
        remedy="as in {0 5, 1 10}: the balance of each account",
    )
