"""Split transactions into steps, and determine which transaction wrote each value.

A step is a tuple (function, key, value). The function is `append` for a list, `w` for a register,
or `r` to read either. Each value is written only once, so a read identifies its writer.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from demi.core.errors import UsageError
from demi.history.operations import FAIL, OK, Operation, brief

APPEND = "append"
WRITE = "w"
READ = "r"
LOST_APPEND = "lost-append"
FRACTURED_READ = "fractured-read"
Step = tuple[str, Any, Any]


@dataclass(frozen=True, slots=True)
class Edge:
    """A dependency that orders one transaction before another.

    Attributes:
        kind: ww, wr, rw or rt. `TO` marks the second half of an rw edge that passes through an
            auxiliary node; see `add_missed_writes`.
        key: The key that the two transactions conflict on.
        value: The value that was written, read or missed.
        real_time: Whether the edge holds only at levels that respect real time.
        earlier: For a ww edge between appends, the value that precedes `value`.
        is_unread: Whether that order holds only because the longest read of the list lacks `value`.
        witness: For a ww edge between registers, a transaction that read `value` although it saw
            another write of the edge's source, and the key of that write.
    """

    kind: str
    key: object = None
    value: Any = None
    real_time: bool = False
    earlier: Any = None
    is_unread: bool = False
    witness: tuple[Operation, object] | None = None


@dataclass(frozen=True, slots=True)
class Anomaly:
    """A violation of an isolation level.

    Attributes:
        name: The name used in the literature, such as G2.
        transactions: The transactions involved; for a cycle, in its order.
        text: A one-line description, which may refer to transactions by number.
        reason: Without a cycle, its explanation as a format string, which gets the names of the
            transactions and the witnesses, `key` and `values`.
        key: Without a cycle, the key at issue.
        values: Without a cycle, the values at issue.
        witnesses: Further transactions whose reads show it.
        steps: One line for each edge of the cycle, as stored traces and the JSON output have them.
        edges: For a cycle, the edge that leaves each transaction.
    """

    name: str
    transactions: tuple[Operation, ...]
    text: str
    reason: str = ""
    key: object = None
    values: tuple[object, ...] = ()
    witnesses: tuple[Operation, ...] = ()
    steps: tuple[str, ...] = ()
    edges: tuple[Edge, ...] = ()

    @property
    def sentence(self) -> str:
        """A description that spells out each transaction instead of giving its number."""
        return f"{self.name}: {'; '.join(self.steps)}" if self.steps else self.text


def boundaries_in_order(transactions: Sequence[Operation]) -> Iterator[tuple[int, bool]]:
    """Yield (index, is_start) for every start and every successful completion, in history order."""
    boundaries = [(transaction.call, index, True) for index, transaction in enumerate(transactions)]
    for index, transaction in enumerate(transactions):
        if transaction.back is not None and transaction.status == OK:
            boundaries.append((transaction.back, index, False))
    return ((index, is_start) for _, index, is_start in sorted(boundaries))


def steps_of(operation: Operation) -> tuple[Step, ...]:
    """Return the steps of a transaction, from its result if it has one and otherwise from its invocation.

    Raises UsageError if the operation is not a transaction.
    """
    steps = operation.result if has_result(operation) else operation.argument
    if steps is None:
        return ()
    if not isinstance(steps, tuple) or not all(
        isinstance(step, tuple) and len(step) == 3 and isinstance(step[0], str) for step in steps
    ):
        raise UsageError(
            f"{operation.process}: {brief(steps)} is not a valid transaction",
            where=f"line {operation.at}" if operation.at else "",
            remedy=(
                'write a list of operations, as in [["append", "x", 1], ["r", "x", [1]]] or'
                ' [["w", "x", 1], ["r", "x", 1]]'
            ),
        )
    return steps


def has_result(operation: Operation) -> bool:
    """Return whether the history records what the transaction read."""
    return operation.status == OK and operation.result is not None


def list_reads(
    history: Sequence[Operation], key: object
) -> Iterator[tuple[Operation, tuple[Any, ...]]]:
    """Yield each read of a list, as its transaction and its values."""
    for transaction in filter(has_result, history):
        for verb, other, values in steps_of(transaction):
            if verb == READ and other == key:
                yield transaction, values or ()


class Writers:
    """An index of which transaction wrote each value. Raises UsageError if a value is written twice.

    Attributes:
        writer: The position of the transaction that wrote each (key, value).
        last: The last value that was written for each (position, key).
    """

    def __init__(self, operations: Sequence[Operation], verb: str) -> None:
        """Index the values that the transactions wrote in steps of the kind `verb`, which is `APPEND` or
        `WRITE`.
        """
        self._operations = operations
        self._past_tense = {APPEND: "appended", WRITE: "wrote"}[verb]
        self.writer: dict[tuple[Hashable, Hashable], int] = {}
        self.last: dict[tuple[int, Hashable], object] = {}
        for index, operation in enumerate(operations):
            for f, key, value in steps_of(operation):
                if f == verb:
                    if (key, value) in self.writer:
                        raise UsageError(
                            f"{brief(value)} is {'appended' if verb == APPEND else 'written'} to "
                            f"{brief(key)} twice",
                            where=f"line {operation.at}" if operation.at else "",
                            remedy="write each value only once, so that a read identifies its writer",
                        )
                    self.writer[(key, value)] = index
                    self.last[(index, key)] = value

    def fault(
        self, reader: int, key: object, value: object, *, newest: bool = True
    ) -> Anomaly | None:
        """Return the anomaly if transaction `reader` read a value that is unwritten, aborted (G1a),
        intermediate (G1b) or its own later write, and otherwise None.

        `newest` says that the value was the key's current one, in which case it must also be the
        last that its writer wrote there.
        """
        writer = self.writer.get((key, value))
        if writer is None:
            return self._describe_read(
                "phantom", reader, writer, key, value, f"which nobody {self._past_tense}"
            )
        if self._operations[writer].status == FAIL:
            what = f"which an aborted transaction {self._past_tense}"
            return self._describe_read("G1a", reader, writer, key, value, what)
        if writer == reader:
            return self._describe_read(
                "future-read", reader, writer, key, value, f"which it {self._past_tense} later"
            )
        if newest and self.last[(writer, key)] != value:
            what = f"which was not the last that its transaction {self._past_tense}"
            return self._describe_read("G1b", reader, writer, key, value, what)
        return None

    def _describe_read(
        self, name: str, reader: int, writer: int | None, key: object, value: object, what: str
    ) -> Anomaly:
        """Build the anomaly for a transaction that read an impossible value."""
        operation = self._operations[reader]
        both = (operation,) if writer is None else (operation, self._operations[writer])
        text = f"{operation.text} read {brief(value)} in {brief(key)}, {what}"
        reason = "{0} read {values[0]} in {key}, " + f"{what}."
        return Anomaly(name, both, text, reason, key, (value,))
