"""What histories of three kinds of transactions reveal: appends to lists, writes to registers, transfers.

*Lists* (Elle, Kingsbury and Alvaro, VLDB 2020): the longest read of a key is the order in which its values
were appended, and what a committed transaction appended but nobody read came after all of it.  So the order
need not be searched for.

*Registers*, each value written once: a read says which write it saw, but not which writes came before that
one.  What is known is a partial order: nothing is before the first write; what a transaction read comes
before what it then wrote there; and, where the level promises real time, what had ended comes before what
began later.  Each cycle found is real, but "no anomaly" says less than for lists; `invariants.py` adds a
search.

*Bank*: transfers move money, so every read of all accounts has the same total.  Whether the single balances
fit the transfers is not checked, since no history says how much there was at first.

Not here: the cycles themselves (`cycles.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from demi.core.errors import UsageError
from demi.history.cycles import (
    COMMITTED,
    RT,
    RW,
    SNAPSHOT,
    STRICT,
    WR,
    WW,
    Edge,
    Graph,
    add_real_time,
    missed_all,
)
from demi.history.operations import FAIL, OK, Operation, brief
from demi.history.transactions import (
    APPEND,
    WRITE,
    Anomaly,
    Writers,
    in_time,
    steps_of,
    was_told,
)

LISTS = {
    WW: "appended to {key} before {value} was",
    WR: "appended {value} to {key}, which was read by the next",
    RW: "did not see {value} in {key}, which the next appended",
    RT: "had ended before the next began",
}
List = tuple[Any, ...]


class ListAppend:
    """Who appended what, and what each committed transaction read.

    reads: of each transaction, (key, list without its own appends).  order: of each key, the longest read.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._all = operations
        self._writers = Writers(operations, APPEND)
        self._faults: list[Anomaly] = []
        self.order: dict[Any, List] = {}
        self._whole: list[tuple[int, Any, List]] = []
        self.reads = [list(self._outside(index)) for index in range(len(operations))]
        read = {(key, value) for key, values in self.order.items() for value in values}
        self._seen = happened = {self._writers.writer.get(pair) for pair in read}
        self._unread: dict[Any, list[tuple[int, Any]]] = {}
        for (key, value), index in self._writers.writer.items():
            if (key, value) not in read and (operations[index].status == OK or index in happened):
                self._unread.setdefault(key, []).append((index, value))

    def _outside(self, index: int) -> Iterator[tuple[Any, List]]:
        one = self._all[index]
        if not was_told(one):
            return
        own: dict[Any, List] = {}
        found: dict[tuple[Any, List], None] = {}
        for f, key, value in steps_of(one):
            mine = own.get(key, ())
            if f == APPEND:
                own[key] = (*mine, value)
                continue
            seen = () if value is None else value
            if not isinstance(seen, tuple):
                raise UsageError(
                    f"{one.process}: a read of a list gave {brief(value)}",
                    where=f"line {one.at}" if one.at else "",
                    remedy="append and r with lists, or w and r with single values",
                )
            if len(set(seen)) < len(seen):
                twice = Counter(seen).most_common(1)[0][0]
                text = (
                    f"{one.text} read {brief(twice)} twice in {brief(key)}, which was appended once"
                )
                self._faults.append(Anomaly("duplicate-elements", (one,), text))
                continue
            if seen[len(seen) - len(mine) :] != mine or len(seen) < len(mine):
                text = (
                    f"{one.text} read {brief(list(seen))} in {brief(key)}, without its own appends"
                )
                self._faults.append(Anomaly("internal", (one,), text))
                continue
            self._whole.append((index, key, seen))
            if len(seen) >= len(self.order.get(key, ())):
                self.order[key] = seen
            found[(key, seen[: len(seen) - len(mine)])] = None
        yield from found

    def faults(self) -> Iterator[Anomaly]:
        """What no order of transactions could give, at any level."""
        yield from self._faults
        for index, reads in enumerate(self.reads):
            for key, seen in reads:
                for at, value in enumerate(seen):
                    newest = at == len(seen) - 1
                    fault = self._writers.fault(index, key, value, newest=newest)
                    if fault is not None:
                        yield fault
        for index, key, seen in self._whole:
            longest = self.order[key]
            if longest[: len(seen)] != seen:
                text = f"{brief(key)} was read as {brief(list(seen))} and as {brief(list(longest))}"
                yield Anomaly("incompatible-order", (self._all[index],), text)

    def happened(self, index: int) -> bool:
        """Did anybody read what it appended?"""
        return index in self._seen

    def lost_updates(self, level: str) -> Iterator[Anomaly]:
        """Two that read the same list and appended to it, and nobody knows in which order.

        Where the order is known, or at higher levels, it is a cycle.
        """
        for key, unread in self._unread.items() if level == SNAPSHOT else ():
            last = self.order.get(key, ())
            ours = [one for one in dict(unread) if (key, last) in self.reads[one]]
            if len(ours) > 1:
                yield lost_update(self._all[ours[0]], self._all[ours[1]], key, list(last))

    def graph(self, level: str) -> Graph[Edge]:
        """All edges among transactions that may have happened."""
        graph: Graph[Edge] = Graph(len(self._all))
        writer = self._writers.writer
        up_to_date: dict[Any, dict[int, None]] = {}

        def link(one: int | None, other: int | None, kind: str, key: Any, value: Any) -> None:
            if one is not None and other is not None and one != other:
                graph.add(one, other, Edge(kind, key, value))

        for key, values in self.order.items():
            for old, new in pairwise(values):
                link(writer.get((key, old)), writer.get((key, new)), WW, key, new)
            for index, value in self._unread.get(key, ()) if values else ():
                link(writer.get((key, values[-1])), index, WW, key, value)
        for index, reads in enumerate(self.reads):
            for key, seen in reads:
                order = self.order[key]
                if seen:
                    link(writer.get((key, seen[-1])), index, WR, key, seen[-1])
                if len(seen) < len(order):
                    missed = order[len(seen)]
                    link(index, writer.get((key, missed)), RW, key, missed)
                else:
                    up_to_date.setdefault(key, {})[index] = None
        for key, readers in up_to_date.items():
            missed_all(graph, list(readers), self._unread.get(key, ()), key)
        if level == STRICT:
            add_real_time(self._all, graph)
        return graph


def lost_update(one: Operation, other: Operation, key: Any, value: Any) -> Anomaly:
    """Both read that value and replaced it."""
    text = f"{one.text} and {other.text} both replaced {brief(value)} in {brief(key)}"
    return Anomaly("lost-update", (one, other), text)


REGISTERS = {
    WW: "wrote {key} before {value} was written",
    WR: "wrote {value} to {key}, which was read by the next",
    RW: "did not see {value} in {key}, which the next wrote",
    RT: "had ended before the next began",
}
_ABSENT = object()


class RwRegister:
    """What each transaction read from outside itself, and what it left.

    reads: of each transaction, key -> the value it found there.  writes: key -> the last it wrote.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._all = operations
        self._writers = Writers(operations, WRITE)
        self._internal: list[tuple[bool, Anomaly]] = []
        self.reads: list[dict[Any, Any]] = []
        self.writes: list[dict[Any, Any]] = []
        for one in operations:
            self._take(one)
        seen = {pair for reads in self.reads for pair in reads.items()}
        for one, writes in zip(operations, self.writes, strict=True):
            happened = one.status == OK or any(pair in seen for pair in writes.items())
            if one.status == FAIL or not happened:
                writes.clear()

    def _take(self, one: Operation) -> None:
        found: dict[Any, Any] = {}
        reads: dict[Any, Any] = {}
        writes: dict[Any, Any] = {}
        for f, key, value in steps_of(one):
            if f == WRITE:
                writes[key] = found[key] = value
            elif was_told(one):
                if found.get(key, value) != value:
                    text = (
                        f"{one.text} read {brief(value)} in {brief(key)} after {brief(found[key])}"
                    )
                    self._internal.append((key in writes, Anomaly("internal", (one,), text)))
                elif key not in writes:
                    reads[key] = value
                found[key] = value
        self.reads.append(reads)
        self.writes.append(writes)

    def happened(self, index: int) -> bool:
        """Did it commit, or did anybody read what it wrote?"""
        return bool(self.writes[index])

    def faults(self, level: str) -> Iterator[Anomaly]:
        """What no order of transactions could give at that level."""
        committed = level == COMMITTED
        yield from (one for own, one in self._internal if own or not committed)
        found: dict[tuple[Any, Any], int] = {}
        for index, reads in enumerate(self.reads):
            for key, value in reads.items():
                fault = None if value is None else self._writers.fault(index, key, value)
                if fault is not None:
                    yield fault
                if committed or key not in self.writes[index]:
                    continue
                other = found.setdefault((key, value), index)
                if other != index:
                    yield lost_update(self._all[other], self._all[index], key, value)

    def graph(self, level: str) -> Graph[Edge]:
        """All edges among transactions that may have happened."""
        graph: Graph[Edge] = Graph(len(self._all))
        readers: dict[tuple[Any, Any], list[int]] = {}
        writer = self._writers.writer
        for index, reads in enumerate(self.reads):
            for key, value in reads.items():
                readers.setdefault((key, value), []).append(index)
                one = writer.get((key, value))
                if one is not None and one != index:
                    graph.add(one, index, Edge(WR, key, value))
        for key, (values, order) in self._versions(level).items():
            for at, old in enumerate(values):
                for later, ways in order.edges[at].items():
                    new, timed = values[later], all(ways)
                    one, other = writer.get((key, old)), writer.get((key, new))
                    if other is None:
                        continue
                    if one is not None and one != other:
                        graph.add(one, other, Edge(WW, key, new, timed))
                    for reader in readers.get((key, old), ()):
                        if reader != other:
                            graph.add(reader, other, Edge(RW, key, new, timed))
        if level == STRICT:
            add_real_time(self._all, graph)
        return graph

    def _versions(self, level: str) -> dict[Any, tuple[list[Any], Graph[bool]]]:
        """For each key its values, nothing first, and which surely came before which.

        An edge is True when it follows from real time alone.
        """
        found: dict[Any, tuple[list[Any], Graph[bool]]] = {}
        numbers: dict[tuple[Any, Any], int] = {}
        for writes in self.writes:
            for key, value in writes.items():
                values = found.setdefault(key, ([None], Graph(0)))[0]
                numbers[(key, value)] = len(values)
                values.append(value)
        for key, (values, order) in found.items():
            numbers[(key, None)] = 0
            order.edges.extend({} for _ in values)
            for at in range(1, len(values)):
                order.add(0, at, False)
        if level != COMMITTED:
            for reads, writes in zip(self.reads, self.writes, strict=True):
                for key, value in writes.items():
                    old = numbers.get((key, reads.get(key, _ABSENT)))
                    if old is not None:
                        order = found[key][1]
                        order.add(old, numbers[(key, value)], False)
        if level == STRICT:
            self._real_time(found, numbers)
        return found

    def _real_time(
        self, found: dict[Any, tuple[list[Any], Graph[bool]]], numbers: dict[tuple[Any, Any], int]
    ) -> None:
        """A value that an ended transaction left or found comes before what a later one finds or leaves."""
        frontiers: dict[Any, dict[int, None]] = {}
        before: dict[tuple[int, Any], tuple[int, ...]] = {}
        for index, begins in in_time(self._all):
            for key in dict.fromkeys((*self.reads[index], *self.writes[index])):
                if key not in found:
                    continue
                frontier = frontiers.setdefault(key, {})
                first = self.reads[index].get(key, self.writes[index].get(key))
                last = self.writes[index].get(key, first)
                new, left = numbers.get((key, first)), numbers.get((key, last))
                if new is None or left is None:  # a read of what nobody wrote
                    continue
                if begins:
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
    """What the reads add up to.  total: of most reads.  reads: how many.  wrong: (read, its total)."""

    total: float
    reads: int
    wrong: tuple[tuple[Operation, float], ...]


def are_accounts(operations: Sequence[Operation]) -> bool:
    """Are there only reads, each of the balances of several accounts?"""
    told = [one.result for one in operations if one.f == "read" and one.result is not None]
    return bool(told) and all(
        isinstance(accounts, tuple)
        and len(accounts) > 1
        and all(isinstance(part, tuple) and len(part) == 2 for part in accounts)
        and all(type(balance) in (int, float) for _, balance in accounts)
        for accounts in told
    )


def check_totals(operations: Sequence[Operation]) -> Totals:
    """Raises UsageError when a read is not a map from accounts to numbers."""
    found = [(one, _total(one)) for one in operations if one.f == "read" and one.status == OK]
    if not found:
        return Totals(0, 0, ())
    usual = Counter(total for _, total in found).most_common(1)[0][0]
    return Totals(usual, len(found), tuple((one, total) for one, total in found if total != usual))


def _total(one: Operation) -> float:
    accounts = one.result
    if isinstance(accounts, tuple) and all(
        isinstance(part, tuple) and len(part) == 2 and isinstance(part[1], (int, float))
        for part in accounts
    ):
        return float(sum(balance for _, balance in accounts))
    raise UsageError(
        f"{one.process}: a read of a bank gave {brief(accounts)}",
        where=f"line {one.ended_at}" if one.ended_at else "",
        remedy="as in {0 5, 1 10}: the balance of each account",
    )
