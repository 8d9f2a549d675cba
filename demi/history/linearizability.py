"""Linearizability: one order of all operations that respects "ended before it began" and the model.

Herlihy and Wing (TOPLAS 1990).  Key by key, since linearizability is local; for each a depth-first search,
which is quick when the answer is yes, and just-in-time configurations (`just_in_time.py`), which are quick
when it is no, take turns with a budget that grows fourfold.

The depth-first search is that of Wing and Gong (JPDC 1993) with the memo of Lowe (2017): the next operation
of the order is one that began before any operation that is still missing had ended; where no operation fits,
the last choice is taken back.  The memo is (which operations are done, state), and "which" is a small window
of bits.  A read that fits now is taken at once, and of operations that say the same the one that ends first.
Where dozens overlap, some histories are quick when each operation happens as early as it can, and others when
it happens only as the operation that ends first needs it; so both are tried.

The budget is given in seconds and counted in steps, `STEPS_PER_SECOND` each, so that the verdict depends on
the history alone and never on the machine.  What neither search answers is *unknown*, never "not
linearizable".  Not here: transactions over several keys (`invariants.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from demi.history.just_in_time import PendingOperation, Sweep, Visited, beginning, one_of, used_of
from demi.history.models import KeyValue, Model, Refused, Register
from demi.history.operations import FAIL, OK, Operation, brief

_NEVER = 1 << 62  # later than every position


@dataclass(frozen=True, slots=True)
class SearchedOrders:
    """What a search says.  holds: is there an order?  None when the steps were not enough.

    steps: how many it took.  last: when there is none, the operation whose end no order gets past.
    """

    holds: bool | None
    steps: int
    last: Operation | None = None


def search(
    model: Model, operations: Sequence[Operation], steps: int, *, late: bool = False
) -> SearchedOrders:
    """Is there an order?  operations: by call; those without `back` may never happen.

    late: try first the orders in which each operation happens as late as it can, not as early.
    """
    return _Search(model, operations, late).run(steps)


_Move = tuple[int, Any, int]
"""(entry of the call, or 0 for one of unknown outcome; state after it; what it adds to `used`)"""


class _Search:
    """Entries 1..2n of a linked list: 2i + 1 the call, 2i + 2 the return of operation i; 0 is its head."""

    def __init__(self, model: Model, operations: Sequence[Operation], late: bool) -> None:
        self._model, self._late = model, late
        self._operations = [one for one in operations if one.back is not None]
        ends = [(one.call, 2 * i + 1) for i, one in enumerate(self._operations)]
        ends += [(one.back or 0, 2 * i + 2) for i, one in enumerate(self._operations)]
        ends.sort()
        order = [entry for _, entry in ends]
        size = len(ends) + 1
        self._at = [_NEVER] * size
        self._next, self._before = [0] * size, [0] * size
        for position, entry in ends:
            self._at[entry] = position
        for left, right in zip([0, *order], [*order, 0], strict=True):
            self._next[left], self._before[right] = right, left
        alike: dict[tuple[str, Any, Any], int] = {}
        self._alike = [
            alike.setdefault((one.f, one.argument, one.result), len(alike))
            for one in self._operations
        ]
        kinds: dict[tuple[str, Any], list[int]] = {}
        for one in operations:
            if one.back is None:
                kinds.setdefault((one.f, one.argument), []).append(one.call)
        self._kinds = [(f, argument, sorted(calls)) for (f, argument), calls in kinds.items()]
        self._furthest = (0, 0)  # (position, entry) of the last return that some order came to

    def run(self, steps: int) -> SearchedOrders:
        left, size = steps, len(self._operations)
        visited = Visited(len(self._kinds))
        state, base, window, used = self._model.initial, 0, 0, 0
        visited.is_new((state, base, window), used)
        trail: list[tuple[int, Any, int, int, int, list[_Move]]] = []
        moves = self._moves(state, used)
        while base < size:
            if not moves:
                if not trail:
                    return SearchedOrders(
                        False, steps - left, self._operations[(self._furthest[1] - 1) >> 1]
                    )
                entry, state, base, window, used, moves = trail.pop()
                if entry:
                    self._restore(entry)
                continue
            if not left:
                return SearchedOrders(None, steps)
            left -= 1
            entry, after, more = moves.pop()
            at, wide = base, window
            if entry:
                wide |= 1 << ((entry >> 1) - base)
                while wide & 1:
                    wide >>= 1
                    at += 1
            if not visited.is_new((after, at, wide), used + more):
                continue
            trail.append((entry, state, base, window, used, moves))
            state, base, window, used = after, at, wide, used + more
            if entry:
                self._lift(entry)
            moves = self._moves(state, used)
        return SearchedOrders(True, steps - left)

    def _moves(self, state: Any, used: int) -> list[_Move]:
        """What may come next, the best last."""
        following, at, operations, alike = self._next, self._at, self._operations, self._alike
        apply, agrees, pure = self._model.apply, self._model.agrees, self._model.pure
        found: dict[int, _Move] = {}
        entry = following[0]
        while entry & 1:  # up to the first return
            one = operations[entry >> 1]
            try:
                after, answer = apply(state, one.f, one.argument)
            except Refused:
                entry = following[entry]
                continue
            if agrees(one.f, answer, one.result):
                if one.f in pure:
                    return [(entry, after, 0)]
                same = alike[entry >> 1]
                other = found.get(same)
                if other is None or at[entry + 1] < at[other[0] + 1]:
                    found[same] = (entry, after, 0)
            entry = following[entry]
        self._furthest = max(self._furthest, (at[entry], entry))
        moves = []
        for kind, (f, argument, calls) in enumerate(self._kinds):
            taken = used_of(used, kind)
            if taken < len(calls) and calls[taken] < at[entry]:
                try:
                    after, _ = apply(state, f, argument)
                except Refused:
                    continue
                moves.append((0, after, one_of(kind)))
        moves += reversed(found.values())
        if self._late and len(moves) > 1:
            urgent = operations[(entry - 1) >> 1]
            moves.sort(key=lambda move: self._rank(move, urgent, entry), reverse=True)
        return moves

    def _rank(self, move: _Move, urgent: Operation, back: int) -> tuple[bool, int]:
        """Lowest first: leads to where the operation that ends next fits; ends early itself."""
        entry, after, _ = move
        if entry + 1 == back:
            return False, -1
        try:
            _, answer = self._model.apply(after, urgent.f, urgent.argument)
            fits = self._model.agrees(urgent.f, answer, urgent.result)
        except Refused:
            fits = False
        return not fits, self._at[entry + 1] if entry else _NEVER

    def _lift(self, call: int) -> None:
        """Out of the list, with its return."""
        following, before = self._next, self._before
        for entry in (call, call + 1):
            left, right = before[entry], following[entry]
            following[left], before[right] = right, left

    def _restore(self, call: int) -> None:
        following, before = self._next, self._before
        for entry in (call + 1, call):
            following[before[entry]] = before[following[entry]] = entry


STEPS_PER_SECOND = 100_000
"""What one core of a laptop does; a slower one takes longer, with the same answer."""
SECONDS = 10.0  # of all keys together
_FIRST_STEPS = 2_000  # of a key in the first round, or as many for each operation as below
_STEPS_PER_OPERATION = 4  # an easy history needs one or two
_GROWTH = 4


class Judgement(Enum):
    """What a checker says."""

    YES = "holds"
    NO = "violated"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class PartFinding:
    """The verdict on one key.

    last: the operation whose end no order explains; the history up to there is the smallest failing
    prefix.  text: why, in one line.  prefix: its operations on this key, by begin.
    """

    answer: Judgement
    key: Any = None
    operations: int = 0
    last: Operation | None = None
    text: str = ""
    prefix: tuple[Operation, ...] = ()


def check_linearizable(
    model: Model, operations: Sequence[Operation], *, seconds: float = SECONDS
) -> list[PartFinding]:
    """One finding per key, in order of first use.

    seconds: for all keys together, as `STEPS_PER_SECOND` counts them.
    """
    keys: dict[Any, list[Operation]] = {}
    for one in operations:
        keys.setdefault(one.key, []).append(one)
    left = int(seconds * STEPS_PER_SECOND)
    found: dict[Any, PartFinding] = {}
    factor = 1
    while len(found) < len(keys):
        for key, ours in keys.items():
            if key not in found:
                steps = factor * max(_FIRST_STEPS, _STEPS_PER_OPERATION * len(ours))
                finding, spent = _one_key(model, key, ours, min(steps, max(left, 0)))
                left -= spent
                if finding.answer is not Judgement.UNKNOWN or left <= 0:
                    found[key] = finding
        factor *= _GROWTH
    return [found[key] for key in keys]


def worst(findings: Sequence[PartFinding]) -> Judgement:
    """The verdict on the whole: one "violated" decides, then one "unknown"."""
    answers = {one.answer for one in findings}
    return next(
        one
        for one in (Judgement.NO, Judgement.UNKNOWN, Judgement.YES)
        if one in answers or one is Judgement.YES
    )


def first_value(
    model: Model, operations: Sequence[Operation], findings: Sequence[PartFinding], seconds: float
) -> Any:
    """What all keys would have to begin with for the history to hold; None where that does not help.

    findings: of the same history, where each begins with nothing.  A history does not say what was there
    before it, and Jepsen's registers often begin with 0.
    """
    if not isinstance(model, Register | KeyValue) or model.initial is not None:
        return None
    broken = [one.last for one in findings if one.answer is Judgement.NO and one.last is not None]
    wanted = {one.argument[0] if one.f == "cas" else one.result for one in broken}
    if len(wanted) != 1 or None in wanted:
        return None
    value = wanted.pop()
    other = check_linearizable(replace(model, initial=value), operations, seconds=seconds)
    return value if worst(other) is Judgement.YES else None


def _one_key(
    model: Model, key: Any, operations: list[Operation], steps: int
) -> tuple[PartFinding, int]:
    """(the verdict when each of the two checkers may take that many steps, the steps of both)"""
    counted = relevant(model, operations)
    found, spent = search(model, counted, steps), 0
    if found.holds is None:
        spent, found = found.steps, search(model, counted, steps, late=True)
    spent += found.steps
    if found.holds:
        return PartFinding(Judgement.YES, key, len(operations)), spent
    answer, sweep, broke, more = swept(model, counted, steps)
    spent += more
    if answer is Judgement.YES:
        return PartFinding(Judgement.YES, key, len(operations)), spent
    last = broke or found.last
    if last is None:
        text = "the budget was not enough to tell: too many operations overlap"
        return PartFinding(Judgement.UNKNOWN, key, len(operations), None, text), spent
    text = why(last, sweep) if broke else f"{last.text}; no order explains it"
    prefix = tuple(one for one in operations if one.call <= (last.back or last.call))
    return PartFinding(Judgement.NO, key, len(operations), last, text, prefix), spent


def relevant(model: Model, operations: Sequence[Operation]) -> list[Operation]:
    """Without what cannot matter: failures, reads of unknown result, indefinite writes nobody saw."""
    counted = [one for one in operations if one.status != FAIL]
    indefinite = any(one.back is None for one in counted)
    if not indefinite:
        return counted
    spare = model.spare([one for one in counted if one.status == OK or one.f not in model.pure])
    return [
        one
        for one in counted
        if one.back is not None or (one.f not in model.pure and (one.f, one.argument) not in spare)
    ]


def swept(
    model: Model, operations: Sequence[Operation], steps: int
) -> tuple[Judgement, Sweep, Operation | None, int]:
    """(answer, the last configurations that were not empty, the operation whose end emptied them, steps)."""
    ends = [(one.call, one, True) for one in operations]
    ends += [(one.back, one, False) for one in operations if one.back is not None]
    ends.sort(key=lambda end: end[0])
    sweep, left = beginning(model), steps
    slots: dict[int, int] = {}
    for _, one, begins in ends:
        if begins:
            slot = slots[one.call] = sweep.free_slot()
            known = one.back is not None
            begun = PendingOperation(slot, one.f, one.argument, known, one.result, one.back or 0)
            sweep = sweep.invoked(begun)
            if not known:
                sweep = sweep.abandoned(slot)
            continue
        after, spent = sweep.led_on(slots.pop(one.call), one.result, left)
        left -= spent
        if after.lost:
            return Judgement.UNKNOWN, sweep, None, steps
        if not after.configurations:
            return Judgement.NO, sweep, one, steps - left
        sweep = after
    return Judgement.YES, sweep, None, steps - left


def why(broke: Operation, sweep: Sweep) -> str:
    """`c2: read(x) -> 1, but every order leaves 2 there`."""
    states = sweep.states
    shown = " or ".join(brief(state) for state in states[:3]) + (
        " or ..." if len(states) > 3 else ""
    )
    under = [one for one in sweep.pending if one.f not in sweep.model.pure]
    also = f" or of {len(under)} operations under way" if len(under) > 1 else ""
    return f"{broke.text}; no order explains it: before it the value is {shown}{also}"
