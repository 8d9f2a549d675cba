"""Filter, search and fold the rows of the viewer.

A filter such as `kind:deliver node:n3 term>=2 vote` consists of words that must all match.

The cursor moves over rows, each of which stands for a step. The text below a violating step is a line
without a row. Rows and lines are counted from 0, and steps from 1. Rows are computed on demand, and
searching is a generator that yields every few hundred rows so that a key can stop it.
"""

from __future__ import annotations

import re
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from dataclasses import dataclass
from itertools import chain, groupby
from typing import Any, Protocol

import msgspec

from demi.core.errors import UsageError, nearest
from demi.core.events import EventName, Kind
from demi.render.differences import Race
from demi.trace.message_details import content_of, list_undelivered
from demi.trace.message_names import message_name
from demi.trace.model import Entry

Test = Callable[[Entry, EventName], bool]
KEYS = ("kind", "node", "from", "label", "id")
_KINDS = tuple(kind.name.lower() for kind in Kind)
_COMPARED = re.compile(r"([\w.\-]+)(>=|<=|!=|=|>|<)(.+)")
HELP = "kind:deliver node:n1 from:n2 label:Vote id:n1>n2, term>=2, or any text; - before it: not"


def parse(text: str) -> Test:
    """Parse a filter into a predicate on events; raise UsageError for a word it does not understand."""
    tests = [_part(word) for word in text.split()]
    return lambda entry, name: all(test(entry, name) for test in tests)


def _part(word: str) -> Test:
    """Parse one word of a filter into a predicate."""
    if word.startswith("-") and len(word) > 1:
        inner = _part(word[1:])
        return lambda entry, name: not inner(entry, name)
    key, colon, value = word.partition(":")
    if colon and key in KEYS:
        return _parse_key_value(key, value)
    compared = _COMPARED.fullmatch(word)
    if compared is not None and not colon:
        return _compare(*compared.groups())
    if colon and key.isalpha() and value:
        raise UsageError(
            f"there is no filter called {key!r}", where=word, remedy=nearest(key, KEYS)
        )
    wanted = word.lower()
    return lambda entry, name: wanted in searchable_text(entry)


def _parse_key_value(key: str, value: str) -> Test:
    """Return the predicate for a `key:value` word, such as `kind:deliver` or `node:n1`."""
    wanted = value.lower()
    if key == "kind":
        if wanted not in _KINDS:
            raise UsageError(
                f"there is no kind of event called {value!r}",
                where="kind",
                remedy=nearest(wanted, _KINDS),
            )
        return lambda entry, name: name.kind.name.lower() == wanted
    if key == "node":  # what happens there, and what it sends
        return lambda entry, name: value in (*name.nodes, name.peer)
    if key == "from":
        return lambda entry, name: name.peer == value
    if key == "label":
        return lambda entry, name: wanted in f"{name.label} {message_name(entry)}".lower()
    return lambda entry, name: wanted in entry.id.lower()


def _compare(field: str, sign: str, value: str) -> Test:
    """Return the predicate for a comparison such as `term>=2`."""
    try:
        wanted: Any = msgspec.json.decode(value)
    except msgspec.DecodeError:
        wanted = value

    def holds(entry: Entry, name: EventName) -> bool:
        """Return whether the field satisfies the comparison in the event's state changes or message."""
        for place in (entry.delta, content_of(entry)):
            if (
                isinstance(place, dict)
                and field in place
                and _evaluate_comparison(place[field], sign, wanted)
            ):
                return True
        return False

    return holds


def _evaluate_comparison(value: object, sign: str, wanted: object) -> bool:
    """Evaluate `value sign wanted`; an ordering holds only between numbers."""
    if sign == "=":
        return bool(value == wanted)
    if sign == "!=":
        return bool(value != wanted)
    if not isinstance(value, (int, float)) or not isinstance(wanted, (int, float)):
        return False
    results = {">=": value >= wanted, "<=": value <= wanted, ">": value > wanted}
    return results.get(sign, value < wanted)


def searchable_text(entry: Entry) -> str:
    """Return the lower-case text in which a search looks: the event's id, message, changes and log."""
    try:
        parts = [entry.msg, entry.delta]
        if entry.extra:
            parts += message_name(entry), *map(content_of, (entry, *list_undelivered(entry)))
        said = msgspec.json.encode(parts).decode()
    except msgspec.MsgspecError, ValueError, TypeError, RecursionError:
        said = ""
    return "\n".join([entry.id, said, *entry.log]).lower()


SLICE = 256  # steps looked at before other work gets its turn

Work = Iterator[None]


class SearchableModel(Protocol):
    """The part of the viewer's model that filtering and searching need."""

    note: str
    filter: str

    @property
    def base(self) -> Rows:
        """All rows, without any filter."""
        ...

    def event(self, spot: RowRef) -> Entry:
        """Return the trace entry that a row refers to."""
        ...

    def show(self, rows: Rows) -> None:
        """Show these rows."""

    def go(self, step: int, side: int) -> None:
        """Select a step of the trace `side`."""

    def violating_step_of(self, side: int) -> int:
        """Return the violating step of the trace `side`, or 0."""
        ...


def apply_filter(model: SearchableModel, text: str, test: Test) -> Work:
    """Show only the matching rows and the violation, as background work; if none match, only say so."""
    kept = array("L")
    others = 0
    count = len(model.base)
    for row in range(count):
        spot = model.base.ref_at(row)
        entry = model.event(spot)
        passes = test(entry, entry.name)
        if passes or spot.step == model.violating_step_of(spot.side):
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


def search_rows(model: SearchableModel, test: Test, start: int, forward: bool, what: str) -> Work:
    """Go to the first match after row `start`, wrapping around, and count all matches, as background work."""
    count = len(model.base)
    ahead = range(start + 1, count)
    behind = range(max(0, start))
    order = chain(ahead, behind) if forward else chain(behind[::-1], ahead[::-1])
    first = -1
    hits = 0
    place = 0
    around = ""
    for passed, row in enumerate(chain(order, [start] if start >= 0 else []), 1):
        spot = model.base.ref_at(row)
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


# marks of a row that two traces share
SAME = "="
CHANGED = "~"
FOLD_MIN = 4  # rows of a run that are worth a row of their own instead


@dataclass(frozen=True, slots=True)
class RowRef:
    """What a row of the viewer refers to.

    Attributes:
        side: 0, or 1 for the second of two traces.
        step: The step in that trace.
        mark: How two traces differ in this row, or "".
        other: The corresponding step in the other trace, or 0.
        folded: For a folded row, the number of rows it stands for; `step` is then the first.
    """

    side: int
    step: int
    mark: str = ""
    other: int = 0
    folded: int = 0

    @property
    def is_shared(self) -> bool:
        """Whether the row shows an event that both traces have at this position."""
        return self.mark in (SAME, CHANGED)

    def step_in(self, side: int) -> int:
        """Return the row's step in the trace `side`, or 0 if it has none there."""
        return self.step if side == self.side else self.other


class Rows(Protocol):
    """A sequence of viewer rows, with a mapping between rows and steps."""

    def __len__(self) -> int: ...

    def ref_at(self, row: int) -> RowRef:
        """Return what a row refers to."""
        ...

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of a step, or the nearest row before it, or 0."""

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether a step of the trace `side` has a row of its own."""
        ...


class ComparedRows(Rows, Protocol):
    """The aligned rows of two compared traces."""

    def kind(self, row: int) -> str:
        """Return a non-empty mark for a row that only one trace has and that may be folded, else ""."""

    def differences(self, left: int, right: int) -> list[str]:
        """Describe how an event's effects differ between step `left` and step `right`, counted from 1."""

    def races_of(self, event: str) -> Sequence[Race]:
        """Return the races in which an event takes part."""


class AllRows:
    """One row for each step of a single trace, which may still be growing."""

    def __init__(self, source: Sized) -> None:
        self._source = source

    def __len__(self) -> int:
        return len(self._source)

    def ref_at(self, row: int) -> RowRef:
        """Return a reference to the step in a row; row 0 shows step 1."""
        return RowRef(0, row + 1)

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of a step, clamped to the rows that exist."""
        return max(0, min(step, len(self)) - 1)

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether the trace has this step so far."""
        return 0 < step <= len(self)


class FilteredRows:
    """The subset of `base` rows whose ascending numbers are in `kept`."""

    def __init__(self, base: Rows, kept: Sequence[int]) -> None:
        self._base = base
        self._kept = kept

    def __len__(self) -> int:
        return len(self._kept)

    def ref_at(self, row: int) -> RowRef:
        """Return a reference to the step that a row of the filtered view shows."""
        return self._base.ref_at(self._kept[row])

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of a step, or the nearest earlier row if the filter hides it."""
        return max(0, bisect_right(self._kept, self._base.row(step, side)) - 1)

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether a step exists and passes the filter."""
        wanted = self._base.row(step, side)
        index = bisect_left(self._kept, wanted)
        found = index < len(self._kept) and self._kept[index] == wanted
        return found and self._base.has_step(step, side)


class FoldedRows:
    """The `base` rows with each long run of the same `kind(row)` folded into one; "" is never folded."""

    def __init__(self, base: Rows, kind: Callable[[int], str]) -> None:
        """Group the rows of `base`, folding each run of at least `FOLD_MIN` rows with the same non-empty
        kind.
        """
        self._base = base
        self._starts: list[int] = []
        self._counts: list[int] = []
        row = 0
        for name, run in groupby(range(len(base)), kind):
            count = sum(1 for _ in run)
            if name and count >= FOLD_MIN:
                self._starts.append(row)
                self._counts.append(count)
            else:
                self._starts += range(row, row + count)
                self._counts += [1] * count
            row += count

    def __len__(self) -> int:
        return len(self._starts)

    def ref_at(self, row: int) -> RowRef:
        """Return a reference to a row's first step, with the number of rows that are folded into it."""
        spot = self._base.ref_at(self._starts[row])
        count = self._counts[row]
        return spot if count == 1 else RowRef(spot.side, spot.step, spot.mark, spot.other, count)

    def row(self, step: int, side: int = 0) -> int:
        """Return the row that shows a step, or the fold that contains it."""
        return max(0, bisect_right(self._starts, self._base.row(step, side)) - 1)

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether a step has a row of its own, outside any fold."""
        if not len(self) or not self._base.has_step(step, side):
            return False
        return self._counts[self.row(step, side)] == 1


class OutlineRows:
    """Some steps of a single trace, with a row for each run of at least `least` hidden steps between them."""

    def __init__(self, steps: Iterable[int], count: int, least: int) -> None:
        self._refs: list[RowRef] = []
        previous = 0
        for step in [*sorted(steps), count + 1]:
            if (hidden := step - previous - 1) >= least:
                self._refs.append(RowRef(0, previous + 1, folded=hidden))
            if step <= count:
                self._refs.append(RowRef(0, step))
            previous = step
        self._starts = [ref.step for ref in self._refs]

    def __len__(self) -> int:
        return len(self._refs)

    def ref_at(self, row: int) -> RowRef:
        """Return the step of a row, or the first of those that it folds."""
        return self._refs[row]

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of a step, or the fold that holds it, or the nearest row before it."""
        return max(0, bisect_right(self._starts, step) - 1)

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether a step has a row of its own."""
        return bool(self._refs) and self._refs[self.row(step)] == RowRef(0, step)


@dataclass(frozen=True, slots=True)
class ShownLines:
    """Maps between rows and screen lines, given that some rows have an extra line below them.

    Attributes:
        rows: The number of rows.
        below: The row of each extra line, in ascending order.
    """

    rows: int
    below: tuple[int, ...] = ()

    def __len__(self) -> int:
        return self.rows + len(self.below)

    def line(self, row: int) -> int:
        """Return the screen line of a row."""
        return row + bisect_left(self.below, row)

    def row_at(self, line: int) -> tuple[int, bool]:
        """Return (the row of a screen line, whether the line is the extra one below that row)."""
        # The extra line with the index i is the screen line below[i] + i + 1.
        passed = bisect_right(range(len(self.below)), line, key=lambda i: self.below[i] + i + 1)
        if passed and self.below[passed - 1] + passed == line:
            return self.below[passed - 1], True
        return line - passed, False
