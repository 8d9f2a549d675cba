"""Which steps are shown, and looking through them: filters, searches, folded runs.

A filter such as `kind:deliver node:n3 term>=2 vote` has parts that must all hold.  What people filter by is
what a row shows (kind, nodes, label, a field's new value, any text), so four forms of words suffice.

The cursor moves over *rows*, each of which stands for something of the trace, and what only
comments on a row (the verdict below the violating step) is a *line* without a row.  Rows and lines are
counted from 0, steps from 1.  Rows are computed from the number of steps, so a million cost nothing; looking
through them is a generator that gives up control every few hundred rows, so that a key can stop it.

Not here: what a row looks like (`lanes.py`), rows of two traces (`comparison.py`).
"""

from __future__ import annotations

import re
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence, Sized
from dataclasses import dataclass
from itertools import chain, groupby
from typing import Any, Protocol

import msgspec

from demi.core.errors import UsageError, nearest
from demi.core.events import EventName, Kind
from demi.trace.model import Entry

Test = Callable[[Entry, EventName], bool]
KEYS = ("kind", "node", "from", "label", "id")
_KINDS = tuple(kind.name.lower() for kind in Kind)
_COMPARED = re.compile(r"([\w.\-]+)(>=|<=|!=|=|>|<)(.+)")
HELP = "kind:deliver node:n1 from:n2 label:Vote id:n1>n2, term>=2, or any text; - before it: not"


def parse(text: str) -> Test:
    """A test of one event.  Raises UsageError that names what it does not understand."""
    tests = [_part(word) for word in text.split()]
    return lambda entry, name: all(test(entry, name) for test in tests)


def _part(word: str) -> Test:
    if word.startswith("-") and len(word) > 1:
        inner = _part(word[1:])
        return lambda entry, name: not inner(entry, name)
    key, colon, value = word.partition(":")
    if colon and key in KEYS:
        return _keyed(key, value)
    compared = _COMPARED.fullmatch(word)
    if compared is not None and not colon:
        return _compare(*compared.groups())
    if colon and key.isalpha() and value:
        raise UsageError(f"no filter {key!r}", where=word, remedy=nearest(key, KEYS))
    wanted = word.lower()
    return lambda entry, name: wanted in searched(entry)


def _keyed(key: str, value: str) -> Test:
    wanted = value.lower()
    if key == "kind":
        if wanted not in _KINDS:
            raise UsageError(f"no kind {value!r}", where="kind", remedy=nearest(wanted, _KINDS))
        return lambda entry, name: name.kind.name.lower() == wanted
    if key == "node":  # what happens there, and what it sends
        return lambda entry, name: value in (*name.nodes, name.peer)
    if key == "from":
        return lambda entry, name: name.peer == value
    if key == "label":
        return lambda entry, name: wanted in name.label.lower()
    return lambda entry, name: wanted in entry.id.lower()


def _compare(field: str, sign: str, value: str) -> Test:
    try:
        wanted: Any = msgspec.json.decode(value)
    except msgspec.DecodeError:
        wanted = value

    def holds(entry: Entry, name: EventName) -> bool:
        for place in (entry.delta, entry.msg):
            if isinstance(place, dict) and field in place and _ordered(place[field], sign, wanted):
                return True
        return False

    return holds


def _ordered(value: Any, sign: str, wanted: Any) -> bool:
    if sign == "=":
        return bool(value == wanted)
    if sign == "!=":
        return bool(value != wanted)
    if not isinstance(value, (int, float)) or not isinstance(wanted, (int, float)):
        return False
    results = {">=": value >= wanted, "<=": value <= wanted, ">": value > wanted}
    return results.get(sign, value < wanted)


def searched(entry: Entry) -> str:
    """The text of an event that a search looks at: id, message, changes, log; lower case."""
    try:
        said = msgspec.json.encode([entry.msg, entry.delta]).decode()
    except (msgspec.MsgspecError, ValueError, TypeError, RecursionError):
        said = ""
    return "\n".join([entry.id, said, *entry.log]).lower()


SLICE = 256  # steps looked at before other work gets its turn

Work = Iterator[None]


class Shown(Protocol):
    """What is needed of the model."""

    note: str
    filter: str

    @property
    def base(self) -> Rows: ...

    def event(self, spot: RowRef) -> Entry: ...

    def show(self, rows: Rows) -> None: ...

    def go(self, step: int, side: int) -> None: ...

    def bad(self, side: int) -> int: ...


def filtered(model: Shown, text: str, test: Test) -> Work:
    """Show the rows that pass, and the violation; when none passes, say so and change nothing."""
    kept, others = array("L"), 0
    count = len(model.base)
    for row in range(count):
        spot = model.base.spot(row)
        entry = model.event(spot)
        passes = test(entry, entry.name)
        if passes or spot.step == model.bad(spot.side):
            kept.append(row)
            others += not passes
        if row % SLICE == SLICE - 1:
            model.note = f"filter: {row + 1} of {count} searched, {len(kept)} match"
            yield
    if len(kept) == others:
        model.note = f"no step matches {text!r}"
        return
    model.filter = text
    model.show(FilteredRows(model.base, kept))
    besides = " and the violation" if others else ""
    model.note = f"{len(kept) - others} of {count} steps{besides}; esc: all"


def looked(model: Shown, test: Test, start: int, forward: bool, what: str) -> Work:
    """Go to the first hit, row by row from `start`, around the end; then count them all."""
    count = len(model.base)
    ahead, behind = range(start + 1, count), range(max(0, start))
    order = chain(ahead, behind) if forward else chain(behind[::-1], ahead[::-1])
    first, hits, place, around = -1, 0, 0, ""
    for passed, row in enumerate(chain(order, [start] if start >= 0 else []), 1):
        spot = model.base.spot(row)
        entry = model.event(spot)
        if test(entry, entry.name):
            if not hits:
                past_end = row < start if forward else row > start
                around = ", around the end" if past_end and start >= 0 else ""
                model.go(spot.step, spot.side)
                first = row
            hits += 1
            place += row <= first
        if passed % SLICE == 0:
            if not hits:
                model.note = f"looking for {what[:30]}: {passed} of {count} steps"
            yield
    model.note = f"match {place} of {hits}{around}" if hits else f"not found: {what[:40]}"


SAME, CHANGED = "=", "~"  # marks of a row that two traces share
FOLD_MIN = 4  # rows of a run that are worth a row of their own instead


@dataclass(frozen=True, slots=True)
class RowRef:
    """What a row stands for.  side: 0, or 1 for the second of two traces.  step: the step there.

    mark: how two traces differ there, "" otherwise.  other: the step in the other trace, 0 for none.
    folded: rows that this one stands for, when it stands for several; it has the step of the first.
    """

    side: int
    step: int
    mark: str = ""
    other: int = 0
    folded: int = 0

    @property
    def shared(self) -> bool:
        """Is it a row of both traces?"""
        return self.mark in (SAME, CHANGED)

    def on(self, side: int) -> int:
        """The step in a trace, 0 when it has none."""
        return self.step if side == self.side else self.other


class Rows(Protocol):
    def __len__(self) -> int: ...

    def spot(self, row: int) -> RowRef: ...

    def row(self, step: int, side: int = 0) -> int:
        """The row of a step; the nearest one before it when it has none, else 0."""

    def has(self, step: int, side: int = 0) -> bool: ...


class ComparedRows(Rows, Protocol):
    """The rows of two traces."""

    def kind(self, row: int) -> str:
        """Rows of a run that may be folded: those of only one trace."""

    def differences(self, left: int, right: int) -> list[str]:
        """What an event did otherwise; steps from 1."""

    def races_of(self, event: str) -> Sequence[Any]:
        """The races in which an event takes part."""


class AllRows:
    """All steps of one trace, however many there are by now."""

    def __init__(self, source: Sized) -> None:
        self._source = source

    def __len__(self) -> int:
        return len(self._source)

    def spot(self, row: int) -> RowRef:
        return RowRef(0, row + 1)

    def row(self, step: int, side: int = 0) -> int:
        return max(0, min(step, len(self)) - 1)

    def has(self, step: int, side: int = 0) -> bool:
        return 0 < step <= len(self)


class FilteredRows:
    """Some rows of others.  kept: their numbers there, ascending."""

    def __init__(self, base: Rows, kept: Sequence[int]) -> None:
        self._base = base
        self._kept = kept

    def __len__(self) -> int:
        return len(self._kept)

    def spot(self, row: int) -> RowRef:
        return self._base.spot(self._kept[row])

    def row(self, step: int, side: int = 0) -> int:
        return max(0, bisect_right(self._kept, self._base.row(step, side)) - 1)

    def has(self, step: int, side: int = 0) -> bool:
        wanted = self._base.row(step, side)
        at = bisect_left(self._kept, wanted)
        found = at < len(self._kept) and self._kept[at] == wanted
        return found and self._base.has(step, side)


class Folded:
    """Rows of others with each long run of one kind in one row.

    kind(row): rows of a run have an equal kind; "" is never folded.
    """

    def __init__(self, base: Rows, kind: Callable[[int], str]) -> None:
        self._base = base
        self._starts: list[int] = []
        self._counts: list[int] = []
        at = 0
        for name, run in groupby(range(len(base)), kind):
            count = sum(1 for _ in run)
            if name and count >= FOLD_MIN:
                self._starts.append(at)
                self._counts.append(count)
            else:
                self._starts += range(at, at + count)
                self._counts += [1] * count
            at += count

    def __len__(self) -> int:
        return len(self._starts)

    def spot(self, row: int) -> RowRef:
        spot, count = self._base.spot(self._starts[row]), self._counts[row]
        return spot if count == 1 else RowRef(spot.side, spot.step, spot.mark, spot.other, count)

    def row(self, step: int, side: int = 0) -> int:
        return max(0, bisect_right(self._starts, self._base.row(step, side)) - 1)

    def has(self, step: int, side: int = 0) -> bool:
        if not len(self) or not self._base.has(step, side):
            return False
        return self._counts[self.row(step, side)] == 1


@dataclass(frozen=True, slots=True)
class ShownLines:
    """Rows with the lines that comment on them.  below: rows that have such a line, ascending."""

    rows: int
    below: tuple[int, ...] = ()

    def __len__(self) -> int:
        return self.rows + len(self.below)

    def line(self, row: int) -> int:
        return row + bisect_left(self.below, row)

    def at(self, line: int) -> tuple[int, bool]:
        """(the row of a line, is it the comment below that row?)"""
        for passed, row in enumerate(self.below):
            if line <= row + passed:
                return line - passed, False
            if line == row + passed + 1:
                return row, True
        return line - len(self.below), False
