"""Check whether a complete history is linearizable (Herlihy and Wing, TOPLAS 1990).

Linearizability is a local property, so each key is checked separately. Two algorithms take turns,
with a budget that quadruples each round: a depth-first search, which is fast when the history is
linearizable, and just-in-time linearization (`just_in_time.py`), which is fast when it is not.

The search is that of Wing and Gong (JPDC 1993), with Lowe's memoization (2017). The next operation
of the order must have started before any remaining operation finished, and the search backtracks
when none fits. The memo holds the state and the set of completed operations, stored as a base index
and a small window of bits. A read that fits is taken immediately, and of identical operations only
the one that finishes first is tried. When dozens of operations overlap, some histories are easy if
operations take effect as early as possible and others if they do so as late as possible, so both
are tried.

The budget is given in seconds but counted in steps, so the verdict does not depend on the machine.
If neither algorithm finishes, the verdict is *unknown*.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from demi.history.just_in_time import (
    PendingOperation,
    Sweep,
    VisitedStates,
    count_increment,
    count_of,
    initial_sweep,
)
from demi.history.models import KeyValue, Model, Refused, Register
from demi.history.operations import FAIL, OK, Operation, brief

_NEVER = 1 << 62  # later than every position


@dataclass(frozen=True, slots=True)
class SearchedOrders:
    """The result of a depth-first search for a linearization.

    Attributes:
        holds: Whether one exists, or None if the budget ran out.
        steps: The number of steps used.
        last: If none exists, the operation whose return no order gets past.
    """

    holds: bool | None
    steps: int
    last: Operation | None = None


def search(
    model: Model, operations: Sequence[Operation], steps: int, *, late: bool = False
) -> SearchedOrders:
    """Search for a linearization within a budget of steps.

    `operations` are sorted by invocation; those without `back` need not take effect. With `late`,
    orders in which operations take effect as late as possible are tried first.
    """
    return _Search(model, operations, late).run(steps)


_Move = tuple[int, Any, int]
"""The list entry of a call (0 if its outcome is unknown), the next state, and the increment of `used`."""


class _Search:
    """The depth-first search, over a doubly linked list of the remaining calls and returns.

    Entry 0 is the head of the list, 2i + 1 is the call of operation i, and 2i + 2 is its return.
    """

    def __init__(self, model: Model, operations: Sequence[Operation], late: bool) -> None:
        """Link the calls and returns of the completed operations in time order, and group the operations
        with an unknown outcome by function and argument.
        """
        self._model = model
        self._late = late
        self._operations = [operation for operation in operations if operation.back is not None]
        ends = [(operation.call, 2 * i + 1) for i, operation in enumerate(self._operations)]
        ends += [(operation.back or 0, 2 * i + 2) for i, operation in enumerate(self._operations)]
        ends.sort()
        order = [entry for _, entry in ends]
        size = len(ends) + 1
        self._position = [_NEVER] * size
        self._next = [0] * size
        self._previous = [0] * size
        for position, entry in ends:
            self._position[entry] = position
        for left, right in zip([0, *order], [*order, 0], strict=True):
            self._next[left] = right
            self._previous[right] = left
        alike: dict[tuple[str, Hashable, Hashable], int] = {}
        self._signatures = [
            alike.setdefault((operation.f, operation.argument, operation.result), len(alike))
            for operation in self._operations
        ]
        kinds: dict[tuple[str, Hashable], list[int]] = {}
        for operation in operations:
            if operation.back is None:
                kinds.setdefault((operation.f, operation.argument), []).append(operation.call)
        self._kinds = [(f, argument, sorted(calls)) for (f, argument), calls in kinds.items()]
        self._furthest = (0, 0)  # the position and entry of the latest return reached

    def run(self, steps: int) -> SearchedOrders:
        """Search for a linearization, backtracking as needed, for at most `steps` steps."""
        left = steps
        size = len(self._operations)
        visited = VisitedStates(len(self._kinds))
        state = self._model.initial
        base = 0
        window = 0
        used = 0
        visited.is_new((state, base, window), used)
        trail: list[tuple[int, object, int, int, int, list[_Move]]] = []
        moves = self._moves(state, used)
        while base < size:
            if not moves:
                if not trail:
                    return SearchedOrders(
                        False, steps - left, self._operations[(self._furthest[1] - 1) >> 1]
                    )
                entry, state, base, window, used, moves = trail.pop()
                if entry:
                    self._relink(entry)
                continue
            if not left:
                return SearchedOrders(None, steps)
            left -= 1
            entry, after, more = moves.pop()
            position = base
            wide = window
            if entry:
                wide |= 1 << ((entry >> 1) - base)
                while wide & 1:
                    wide >>= 1
                    position += 1
            if not visited.is_new((after, position, wide), used + more):
                continue
            trail.append((entry, state, base, window, used, moves))
            state = after
            base = position
            window = wide
            used = used + more
            if entry:
                self._unlink(entry)
            moves = self._moves(state, used)
        return SearchedOrders(True, steps - left)

    def _moves(self, state: object, used: int) -> list[_Move]:
        """Return the operations that can take effect next, with the most promising one last."""
        following = self._next
        positions = self._position
        operations = self._operations
        alike = self._signatures
        apply = self._model.apply
        agrees = self._model.agrees
        pure = self._model.pure
        found: dict[int, _Move] = {}
        entry = following[0]
        while entry & 1:  # up to the first return
            operation = operations[entry >> 1]
            try:
                after, answer = apply(state, operation.f, operation.argument)
            except Refused:
                entry = following[entry]
                continue
            if agrees(operation.f, answer, operation.result):
                if operation.f in pure:
                    return [(entry, after, 0)]
                same = alike[entry >> 1]
                other = found.get(same)
                if other is None or positions[entry + 1] < positions[other[0] + 1]:
                    found[same] = (entry, after, 0)
            entry = following[entry]
        self._furthest = max(self._furthest, (positions[entry], entry))
        moves = []
        for kind, (f, argument, calls) in enumerate(self._kinds):
            taken = count_of(used, kind)
            if taken < len(calls) and calls[taken] < positions[entry]:
                try:
                    after, _ = apply(state, f, argument)
                except Refused:
                    continue
                moves.append((0, after, count_increment(kind)))
        moves += reversed(found.values())
        if self._late and len(moves) > 1:
            urgent = operations[(entry - 1) >> 1]
            moves.sort(key=lambda move: self._rank(move, urgent, entry), reverse=True)
        return moves

    def _rank(self, move: _Move, urgent: Operation, back: int) -> tuple[bool, int]:
        """Return a sort key that prefers moves after which the next operation to return fits."""
        entry, after, _ = move
        if entry + 1 == back:
            return False, -1
        try:
            _, answer = self._model.apply(after, urgent.f, urgent.argument)
            fits = self._model.agrees(urgent.f, answer, urgent.result)
        except Refused:
            fits = False
        return not fits, self._position[entry + 1] if entry else _NEVER

    def _unlink(self, call: int) -> None:
        """Unlink a call and its return from the list."""
        following = self._next
        before = self._previous
        for entry in (call, call + 1):
            left = before[entry]
            right = following[entry]
            following[left] = right
            before[right] = left

    def _relink(self, call: int) -> None:
        """Put a call and its return back into the list, undoing `_unlink`."""
        following = self._next
        before = self._previous
        for entry in (call + 1, call):
            following[before[entry]] = before[following[entry]] = entry


STEPS_PER_SECOND = 100_000
"""Roughly the speed of one laptop core. A slower machine takes longer and gives the same verdict."""
SECONDS = 10.0  # the default budget for all keys together
_FIRST_STEPS = 2_000  # the smallest budget for one key in the first round
_STEPS_PER_OPERATION = 4  # an easy history needs one or two
_GROWTH = 4


class Judgement(Enum):
    """The verdict of a history checker."""

    YES = "holds"
    NO = "violated"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class PartFinding:
    """The verdict on the operations of one key.

    Attributes:
        operations: The number of operations on the key.
        last: The operation whose result no order explains. The shortest failing prefix ends there.
        text: A one-line explanation.
        prefix: The operations of that prefix, in order of invocation.
    """

    answer: Judgement
    key: object = None
    operations: int = 0
    last: Operation | None = None
    text: str = ""
    prefix: tuple[Operation, ...] = ()


def check_linearizable(
    model: Model, operations: Sequence[Operation], *, seconds: float = SECONDS
) -> list[PartFinding]:
    """Return a verdict for each key, in order of first use. `seconds` is the budget for all keys."""
    keys: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        keys.setdefault(operation.key, []).append(operation)
    left = int(seconds * STEPS_PER_SECOND)
    found: dict[Hashable, PartFinding] = {}
    factor = 1
    while len(found) < len(keys):
        for key, key_operations in keys.items():
            if key not in found:
                steps = factor * max(_FIRST_STEPS, _STEPS_PER_OPERATION * len(key_operations))
                finding, spent = _check_key(model, key, key_operations, min(steps, max(left, 0)))
                left -= spent
                if finding.answer is not Judgement.UNKNOWN or left <= 0:
                    found[key] = finding
        factor *= _GROWTH
    return [found[key] for key in keys]


def combine_verdicts(findings: Sequence[PartFinding]) -> Judgement:
    """Combine the verdicts on all keys: a violation outweighs "unknown", which outweighs "holds"."""
    answers = {finding.answer for finding in findings}
    return next(
        verdict
        for verdict in (Judgement.NO, Judgement.UNKNOWN, Judgement.YES)
        if verdict in answers or verdict is Judgement.YES
    )


def infer_initial_value(
    model: Model, operations: Sequence[Operation], findings: Sequence[PartFinding], seconds: float
) -> object:
    """Return an initial value for all keys that would make the history linearizable, or None.

    A history does not record initial values, and Jepsen's registers often start at 0. `findings`
    are the verdicts on the same history with empty initial values.
    """
    if not isinstance(model, Register | KeyValue) or model.initial is not None:
        return None
    broken = [
        finding.last
        for finding in findings
        if finding.answer is Judgement.NO and finding.last is not None
    ]
    wanted = {
        operation.argument[0] if operation.f == "cas" else operation.result for operation in broken
    }
    if len(wanted) != 1 or None in wanted:
        return None
    value = wanted.pop()
    # Zero is a usual initial value. Any other is far more likely to come from the failed write.
    if value != 0 and any(find_failed_write(read, operations) for read in broken):
        return None
    other = check_linearizable(replace(model, initial=value), operations, seconds=seconds)
    return value if combine_verdicts(other) is Judgement.YES else None


def find_failed_write(read: Operation, operations: Sequence[Operation]) -> Operation | None:
    """Return a failed write of the value that an operation saw, if no other write can be its source."""
    if read.f not in ("read", "get", "cas"):
        return None
    value = read.argument[0] if read.f == "cas" else read.result
    writes = [
        write
        for write in operations
        if write.key == read.key
        and write.call < (read.back or read.call)
        and write is not read
        and _writes_value(write, value)
    ]
    return writes[-1] if writes and all(write.status == FAIL for write in writes) else None


def _writes_value(operation: Operation, value: object) -> bool:
    if operation.f == "cas":
        return isinstance(operation.argument, tuple) and operation.argument[1:] == (value,)
    return operation.f in ("write", "put", "append") and operation.argument == value


def _check_key(
    model: Model, key: object, operations: list[Operation], steps: int
) -> tuple[PartFinding, int]:
    """Check one key, allowing each algorithm `steps` steps. Return the verdict and the steps used."""
    counted = relevant_operations(model, operations)
    found = search(model, counted, steps)
    spent = 0
    if found.holds is None:
        spent = found.steps
        found = search(model, counted, steps, late=True)
    spent += found.steps
    if found.holds:
        return PartFinding(Judgement.YES, key, len(operations)), spent
    answer, sweep, failing, more = check_just_in_time(model, counted, steps)
    spent += more
    if answer is Judgement.YES:
        return PartFinding(Judgement.YES, key, len(operations)), spent
    last = failing or found.last
    if last is None:
        text = "too many operations overlap to decide this within the time limit"
        return PartFinding(Judgement.UNKNOWN, key, len(operations), None, text), spent
    text = explain_failure(last, sweep) if failing else f"{last.text}; no order explains it"
    prefix = tuple(
        operation for operation in operations if operation.call <= (last.back or last.call)
    )
    return PartFinding(Judgement.NO, key, len(operations), last, text, prefix), spent


def relevant_operations(model: Model, operations: Sequence[Operation]) -> list[Operation]:
    """Drop failed operations, reads without a result, and unacknowledged writes that nobody read."""
    counted = [operation for operation in operations if operation.status != FAIL]
    indefinite = any(operation.back is None for operation in counted)
    if not indefinite:
        return counted
    spare = model.spare(
        [
            operation
            for operation in counted
            if operation.status == OK or operation.f not in model.pure
        ]
    )
    return [
        operation
        for operation in counted
        if operation.back is not None
        or (operation.f not in model.pure and (operation.f, operation.argument) not in spare)
    ]


def check_just_in_time(
    model: Model, operations: Sequence[Operation], steps: int
) -> tuple[Judgement, Sweep, Operation | None, int]:
    """Check a history by just-in-time linearization.

    Returns the verdict, the last non-empty sweep, the operation whose return emptied it (if any),
    and the number of steps used.
    """
    boundaries = [(operation.call, operation, True) for operation in operations]
    boundaries += [
        (operation.back, operation, False) for operation in operations if operation.back is not None
    ]
    boundaries.sort(key=lambda end: end[0])
    sweep = initial_sweep(model)
    left = steps
    slots: dict[int, int] = {}
    for _, operation, is_call in boundaries:
        if is_call:
            slot = slots[operation.call] = sweep.free_slot()
            known = operation.back is not None
            begun = PendingOperation(
                slot, operation.f, operation.argument, known, operation.result, operation.back or 0
            )
            sweep = sweep.after_invoke(begun)
            if not known:
                sweep = sweep.after_timeout(slot)
            continue
        after, spent = sweep.advance(slots.pop(operation.call), operation.result, left)
        left -= spent
        if after.lost:
            return Judgement.UNKNOWN, sweep, None, steps
        if not after.configurations:
            return Judgement.NO, sweep, operation, steps - left
        sweep = after
    return Judgement.YES, sweep, None, steps - left


def explain_failure(failing: Operation, sweep: Sweep) -> str:
    """Explain why no order gives this operation's result, with the values that were possible."""
    states = sweep.states
    shown = " or ".join(brief(state) for state in states[:3]) + (
        " or ..." if len(states) > 3 else ""
    )
    writes = [operation for operation in sweep.pending if operation.f not in sweep.model.pure]
    also = f" or of {len(writes)} operations in progress" if len(writes) > 1 else ""
    return f"{failing.text}; no order explains it: before it the value is {shown}{also}"
