"""Transactions as their clients tell them: steps, and who wrote what.

A step is (function, key, value): `append` a value to a list, `w`rite a register, or `r`ead either of them.
Each value is written once, so it says who wrote it.

Not here: what follows from that (`workloads.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from demi.core.errors import UsageError
from demi.history.operations import FAIL, OK, Operation, brief

APPEND, WRITE, READ = "append", "w", "r"
Step = tuple[str, Any, Any]


@dataclass(frozen=True, slots=True)
class Anomaly:
    """What is wrong.  name: as in the literature.  transactions: those of the cycle, in order.

    text: one line.  steps: one line per edge of the cycle.
    """

    name: str
    transactions: tuple[Operation, ...]
    text: str
    steps: tuple[str, ...] = ()

    @property
    def sentence(self) -> str:
        """The same for who has no list of transactions at hand: each is written out."""
        return f"{self.name}: {'; '.join(self.steps)}" if self.steps else self.text


def in_time(transactions: Sequence[Operation]) -> Iterator[tuple[int, bool]]:
    """(transaction, does it begin?) for each begin and each successful end, in order."""
    ends = [(one.call, index, True) for index, one in enumerate(transactions)]
    for index, one in enumerate(transactions):
        if one.back is not None and one.status == OK:
            ends.append((one.back, index, False))
    return ((index, begins) for _, index, begins in sorted(ends))


def steps_of(one: Operation) -> tuple[Step, ...]:
    """The steps of a transaction: as it was told, or as it asked.  Raises UsageError for anything else."""
    steps = one.result if was_told(one) else one.argument
    if steps is None:
        return ()
    if not isinstance(steps, tuple) or not all(
        isinstance(step, tuple) and len(step) == 3 and isinstance(step[0], str) for step in steps
    ):
        raise UsageError(
            f"{one.process}: not a transaction: {brief(steps)}",
            where=f"line {one.at}" if one.at else "",
            remedy='as in [["append", "x", 1], ["r", "x", [1]]] or [["w", "x", 1], ["r", "x", 1]]',
        )
    return steps


def was_told(one: Operation) -> bool:
    """Does the history say what it read?"""
    return one.status == OK and one.result is not None


class Writers:
    """Who wrote each value of each key.

    writer: (key, value) -> position of the transaction.  last: (position, key) -> what it left there.
    Raises UsageError when a value is written twice.
    """

    def __init__(self, operations: Sequence[Operation], verb: str) -> None:
        self._all = operations
        self._past = {APPEND: "appended", WRITE: "wrote"}[verb]
        self.writer: dict[tuple[Any, Any], int] = {}
        self.last: dict[tuple[int, Any], Any] = {}
        for index, one in enumerate(operations):
            for f, key, value in steps_of(one):
                if f == verb:
                    if (key, value) in self.writer:
                        raise UsageError(
                            f"{brief(value)} is {'appended' if verb == APPEND else 'written'} to "
                            f"{brief(key)} twice",
                            where=f"line {one.at}" if one.at else "",
                            remedy="write each value once: the order follows from the values",
                        )
                    self.writer[(key, value)] = index
                    self.last[(index, key)] = value

    def fault(self, reader: int, key: Any, value: Any, *, newest: bool = True) -> Anomaly | None:
        """What is wrong with reading that value, whatever the order of transactions: G1a, G1b, phantom.

        newest: it was the last value there, so it must be the last that its transaction wrote.
        """
        writer = self.writer.get((key, value))
        if writer is None:
            return self._told("phantom", reader, writer, key, value, f"which nobody {self._past}")
        if self._all[writer].status == FAIL:
            what = f"which an aborted transaction {self._past}"
            return self._told("G1a", reader, writer, key, value, what)
        if writer == reader:
            return self._told(
                "future-read", reader, writer, key, value, f"which it {self._past} later"
            )
        if newest and self.last[(writer, key)] != value:
            what = f"which was not the last that its transaction {self._past}"
            return self._told("G1b", reader, writer, key, value, what)
        return None

    def _told(
        self, name: str, reader: int, writer: int | None, key: Any, value: Any, what: str
    ) -> Anomaly:
        one = self._all[reader]
        both = (one,) if writer is None else (one, self._all[writer])
        return Anomaly(name, both, f"{one.text} read {brief(value)} in {brief(key)}, {what}")
