"""Check whether a complete history is linearizable (Herlihy and Wing, TOPLAS 1990).

Linearizability is a local property, so each key is checked separately. Unique values need no search
(`versions.py`), and neither does a set that only grows (`set_order.py`). Otherwise two algorithms take
turns, with a budget that quadruples each round: a depth-first search, which is fast when the history is
linearizable, and just-in-time linearization (`just_in_time.py`), which is fast when it is not.

The search is that of Wing and Gong (JPDC 1993), with Lowe's memoization (2017). The next operation
of the order must have started before any remaining operation finished, and the search backtracks
when none fits. The memo holds the state and the set of completed operations, stored as a base index
and a small window of bits. A read that fits is taken immediately, and of identical operations only
the one that finishes first is tried. When dozens of operations overlap, some histories are easy if
operations take effect as early as possible and others if they do so as late as possible, so both
are tried.

If neither algorithm finishes within the limits of `effort.py`, the verdict is *unknown*.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from sys import getsizeof
from typing import Any

from demi.history.effort import MEGABYTES_MAX, STEPS_PER_SECOND, Effort
from demi.history.just_in_time import (
    PendingOperation,
    Sweep,
    VisitedStates,
    count_increment,
    count_of,
    initial_sweep,
)
from demi.history.models import KeyValue, Model, Refused, Register, Set
from demi.history.operations import FAIL, OK, Operation, brief
from demi.history.set_order import SetOrder
from demi.history.versions import Versions

_NEVER = 1 << 62  # later than every position


@dataclass(frozen=True, slots=True)
class SearchedOrders:
    """The result of a depth-first search for a linearization.

    Attributes:
        holds: Whether one exists, or None if the budget ran out.
        last: If none exists, the operation whose return no order gets past.
    """

    holds: bool | None
    last: Operation | None = None


def search(
    model: Model, operations: Sequence[Operation], effort: Effort, *, late: bool = False
) -> SearchedOrders:
    """Search for a linearization within a budget.

    `operations` are sorted by invocation; those without `back` need not take effect. With `late`,
    orders in which operations take effect as late as possible are tried first.
    """
    return _Search(model, operations, late).run(effort)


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
        self._tried = 0  # how many operations the last call of `_moves` has tried

    def run(self, effort: Effort) -> SearchedOrders:
        """Search for a linearization, backtracking as needed, for as long as `effort` allows."""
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
                    return SearchedOrders(False, self._operations[(self._furthest[1] - 1) >> 1])
                entry, state, base, window, used, moves = trail.pop()
                if entry:
                    self._relink(entry)
                continue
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
            state_bytes = getsizeof(state) + getsizeof(used)
            if not effort.spend(self._tried, visited.take_comparisons(), len(moves), state_bytes):
                return SearchedOrders(None)
        return SearchedOrders(True)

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
        tried = 0
        while entry & 1:  # up to the first return
            tried += 1
            operation = operations[entry >> 1]
            try:
                after, answer = apply(state, operation.f, operation.argument)
            except Refused:
                entry = following[entry]
                continue
            if agrees(operation.f, answer, operation.result):
                if operation.f in pure:
                    self._tried = tried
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
        self._tried = tried + len(self._kinds) + len(moves)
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


SECONDS = 10.0  # the default budget for all keys together
_FIRST_STEPS = 2_000  # the smallest budget for one key in the first round
_STEPS_PER_OPERATION = 4  # an easy history needs one or two
_GROWTH = 4
_EXPLANATION_STEPS = 20_000  # for the values that were possible, once a violation is certain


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
        lacks_memory: Whether the verdict is unknown however much time there is.
    """

    answer: Judgement
    key: object = None
    operations: int = 0
    last: Operation | None = None
    text: str = ""
    prefix: tuple[Operation, ...] = ()
    lacks_memory: bool = False


def check_linearizable(
    model: Model, operations: Sequence[Operation], *, seconds: float = SECONDS
) -> list[PartFinding]:
    """Return a verdict for each key, in order of first use. `seconds` is the budget for all keys."""
    keys: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        keys.setdefault(operation.key, []).append(operation)
    left = int(seconds * STEPS_PER_SECOND)
    found: dict[Hashable, PartFinding] = {}
    for key, key_operations in keys.items():
        if finding := _check_without_search(model, key, key_operations):
            found[key] = finding
    factor = 1
    while len(found) < len(keys):
        for key, key_operations in keys.items():
            if key not in found:
                steps = factor * max(_FIRST_STEPS, _STEPS_PER_OPERATION * len(key_operations))
                finding, spent = _check_key(model, key, key_operations, steps, left)
                left -= spent
                if finding.answer is not Judgement.UNKNOWN or finding.lacks_memory:
                    found[key] = finding
                elif left <= 0:
                    found[key] = replace(finding, text=f"{finding.text} within {seconds:g} s")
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
    if not all(_may_see_initial(read.key, value, operations) for read in broken):
        return None
    other = check_linearizable(replace(model, initial=value), operations, seconds=seconds)
    return value if combine_verdicts(other) is Judgement.YES else None


def _may_see_initial(key: object, value: object, operations: Sequence[Operation]) -> bool:
    """Return whether an operation that sees a value has begun before the key was first overwritten."""
    own = [
        operation for operation in operations if operation.key == key and operation.status != FAIL
    ]
    overwrites = (entry for entry in own if entry.f not in ("read", "get", "append"))
    end = min((entry.back for entry in overwrites if entry.back is not None), default=_NEVER)
    for operation in own:
        if operation.call > end:
            break
        seen = operation.argument[0] if operation.f == "cas" else operation.result
        is_continued = isinstance(seen, str) and isinstance(value, str) and seen.startswith(value)
        if seen == value or is_continued:
            return True
    return False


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


def _check_without_search(
    model: Model, key: object, operations: list[Operation]
) -> PartFinding | None:
    """Return the verdict on one key, or None if it needs a search."""
    happened = [operation for operation in operations if operation.status != FAIL]
    checker: Versions | SetOrder
    # A subclass may have changed what the operations do.
    if type(model) is Register or type(model) is KeyValue:
        checker = Versions(model, happened)
    elif model == Set():
        checker = SetOrder(happened)
    else:
        return None
    if not checker.can_decide():
        return None
    found = checker.find_contradiction()
    if found is None:
        return PartFinding(Judgement.YES, key, len(operations))
    text = f"{found.operation.text}; no order explains it: {found.reason}"
    return _report_violation(key, operations, found.operation, text)


def _check_key(
    model: Model, key: object, operations: list[Operation], steps: int, left: int
) -> tuple[PartFinding, int]:
    """Search one key, allowing each algorithm `steps` steps and all of them together `left`.

    Returns the verdict and the steps used.
    """
    counted = relevant_operations(model, operations)
    efforts: list[Effort] = []

    def allow(most: int) -> Effort:
        efforts.append(Effort(min(most, left - sum(effort.steps for effort in efforts))))
        return efforts[-1]

    found = search(model, counted, allow(steps))
    if found.holds is None:
        found = search(model, counted, allow(steps), late=True)
    answer = Judgement.YES
    failing = None
    if not found.holds:
        effort = allow(steps if found.last is None else _EXPLANATION_STEPS)
        answer, sweep, failing = check_just_in_time(model, counted, effort)
    if failing is not None:
        finding = _report_violation(key, operations, failing, explain_failure(failing, sweep))
    elif found.last is not None:
        text = f"{found.last.text}; no order explains it"
        finding = _report_violation(key, operations, found.last, text)
    elif answer is Judgement.YES:
        finding = PartFinding(answer, key, len(operations))
    else:
        lacks_memory = all(effort.lacks_memory for effort in efforts)
        text = "too many operations overlap or have an unknown outcome to decide"
        text += f" within {MEGABYTES_MAX} MB" if lacks_memory else ""
        finding = PartFinding(answer, key, len(operations), text=text, lacks_memory=lacks_memory)
    return finding, sum(effort.steps for effort in efforts)


def _report_violation(
    key: object, operations: list[Operation], last: Operation, text: str
) -> PartFinding:
    end = last.back or last.call
    prefix = tuple(operation for operation in operations if operation.call <= end)
    return PartFinding(Judgement.NO, key, len(operations), last, text, prefix)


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
    model: Model, operations: Sequence[Operation], effort: Effort
) -> tuple[Judgement, Sweep, Operation | None]:
    """Check a history by just-in-time linearization.

    Returns the verdict, the last non-empty sweep, and the operation whose return emptied it (if any).
    """
    boundaries = [(operation.call, operation, True) for operation in operations]
    boundaries += [
        (operation.back, operation, False) for operation in operations if operation.back is not None
    ]
    boundaries.sort(key=lambda end: end[0])
    sweep = initial_sweep(model)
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
                effort.spend(len(sweep.configurations) + len(sweep.unknown), 0, 0, 0)
                sweep = sweep.after_timeout(slot)
            continue
        effort.release_memory()
        after = sweep.after_return(slots.pop(operation.call), operation.result, effort)
        if after.lost:
            return Judgement.UNKNOWN, sweep, None
        if not after.configurations:
            return Judgement.NO, sweep, operation
        sweep = after
    return Judgement.YES, sweep, None


def explain_failure(failing: Operation, sweep: Sweep) -> str:
    """Explain why no order gives this operation's result, with the values that were possible."""
    states = sweep.states
    shown = " or ".join(brief(state) for state in states[:3]) + (
        " or ..." if len(states) > 3 else ""
    )
    writes = [operation for operation in sweep.pending if operation.f not in sweep.model.pure]
    also = f" or of {len(writes)} operations in progress" if len(writes) > 1 else ""
    return f"{failing.text}; no order explains it: before it the value is {shown}{also}"
