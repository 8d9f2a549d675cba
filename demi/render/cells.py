"""Text in cells: foreign text made harmless, rows with styles, marks, and the layout of a lane view.

After `safe`, every character is visible and has a width, so cells can be counted; and
painting into cells instead of joining strings makes it impossible to exceed the width or to shift what
stands to the right, whatever the text is.

What is visible, `demi/core/quoting.py` says.  Square brackets stay: rows are text and never parsed as markup.
Styles are names; colours are chosen here for plain terminals (`ansi`) and by the viewer for itself.

Every mark is one cell wide, so Unicode and ASCII draw the same picture.  Lanes get the gap that their labels
want while the text keeps enough room; when both do not fit, labels move into the text and lanes shrink to
marks, and at last the lanes go.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import repeat
from typing import Any

from rich.cells import cell_len
from rich.color import ColorSystem
from rich.style import Style
from rich.text import Text

from demi.core.quoting import visible
from demi.history.operations import CLIENT_EVENT, sentence


@dataclass(frozen=True, slots=True)
class Glyphs:
    """One set of marks; each field is one cell, but for `to` and `more`, which stand in text."""

    lane: str = "│"
    down: str = "┊"
    paused: str = "╏"
    dash: str = "─"
    dash_lost: str = "╌"
    cross: str = "┼"
    tail_right: str = "├"  # an arrow leaves a lane to the right
    tail_left: str = "┤"
    head_right: str = "▶"
    head_left: str = "◀"
    lost: str = "x"
    timer: str = "◷"
    loop: str = "↺"
    crash: str = "✖"
    restart: str = "↻"
    start: str = "○"
    inject: str = "◆"
    involved: str = "●"
    here: str = "▌"
    round: str = "║"  # a step of a loop that can go on for ever
    to: str = "→"
    more: str = "…"
    dot: str = "·"
    rule: str = "─"
    flight: str = "┃"  # a message under way, on its sender's lane
    same: str = "="  # says the same as the step that follows


UNICODE = Glyphs()
ASCII = Glyphs(
    lane="|", down=":", paused="%", dash="-", dash_lost="-", cross="+", tail_right="+", tail_left="+",
    head_right=">", head_left="<", lost="x", timer="@", loop="o", crash="X", restart="^",
    start="^", inject="*", involved="#", here=">", to="->", more="~", dot="-", rule="-", flight="!",
    round="|",
)  # fmt: skip


TEXT_MIN = 26  # cells of text beside wide lanes; less says nothing
TEXT_MIN_NARROW = 34  # beside narrow lanes the text names the event too
TEXT_FULL = 60
"""Enough for most texts; lanes take what is beyond it, up to the names of their nodes."""
GAP_MIN = 14  # below it most labels would be cut: `├─Append#1───▶`
GAP_MAX = 30
GAPS_NARROW = (4, 3, 2)
ARROW_CELLS = 3  # what an arrow needs beside its label: `├─label─▶`, without the receiver's lane
MARK_CELLS = 4  # what a mark needs beside its label: `◷ label` and two blanks


@dataclass(frozen=True, slots=True)
class Layout:
    """wide: labels stand on the lanes.  lanes: cell of each lane, none when there is no room.

    gutter: cells of the step number.  ends: for each lane the cell before which what stands to its
    right must end.  side: first cell of the text.
    """

    cells: int
    gutter: int
    lanes: tuple[int, ...]
    ends: tuple[int, ...]
    side: int
    wide: bool


def plan(
    cells: int, names: Sequence[str], labels: Iterable[tuple[int, Sequence[str]]], last_step: int
) -> Layout:
    """The layout of one lane per name in `cells` cells.

    labels: for each event the cells of its label and the nodes it is drawn on, one or two.
    """
    wanted, mark = _wishes(names, labels)
    gutter = 1 + max(4, len(str(last_step)))  # the mark of the violation, then the number
    room = cells - gutter - 1
    if not names:
        return Layout(cells, gutter, (), (), gutter + 1, False)
    between = len(names) - 1
    tail = min(GAP_MAX, max(mark, width(names[-1]) + 2))
    gap = min(wanted, (room - TEXT_MIN - tail) // max(1, between))
    if gap >= GAP_MIN:
        return _layout(cells, gutter, gap, tail, between)
    named = min(max(map(width, names)) + 2, (room - TEXT_FULL) // len(names))
    for gap in (max(named, GAPS_NARROW[0]), *GAPS_NARROW):
        if room - (between + 1) * gap >= TEXT_MIN_NARROW:
            return _layout(cells, gutter, gap, gap, between, False)
    return Layout(cells, gutter, (), (), gutter + 1, False)


def _wishes(names: Sequence[str], labels: Iterable[tuple[int, Sequence[str]]]) -> tuple[int, int]:
    """The gap between lanes, and the cells after the last one, at which every label has room."""
    column = {name: at for at, name in enumerate(names)}
    gap = tail = 0
    for cells, ends in labels:
        at = [column.get(end, 0) for end in ends]
        if len(at) == 2:
            gap = max(gap, -(-(cells + ARROW_CELLS) // max(1, abs(at[0] - at[1]))))
        elif at == [len(names) - 1]:
            tail = max(tail, cells + MARK_CELLS)
        else:
            gap = max(gap, cells + MARK_CELLS)
    return min(GAP_MAX, max(GAP_MIN, gap)), tail


def _layout(
    cells: int, gutter: int, gap: int, tail: int, between: int, wide: bool = True
) -> Layout:
    lanes = tuple(gutter + 1 + at * gap for at in range(between + 1))
    side = lanes[-1] + tail
    return Layout(cells, gutter, lanes, (*[at - 1 for at in lanes[1:]], side - 1), side, wide)


PREFIX_MAX = 4  # cells in which the beginning of a name says more without a sign that it is cut


def short_names(names: Sequence[str], rooms: Sequence[int], more: str) -> list[str]:
    """Lane titles that fit into their rooms: the names, or what is left without their common start."""
    if all(map(_fits, names, rooms)):
        return list(names)
    common = 0
    while len(names) > 1 and len({name[: common + 1] for name in names}) == 1:
        common += 1
    rest = [name[common:] or name for name in names]
    if all(map(_fits, rest, rooms)):
        return rest
    return [
        clip(name, room, more if room > PREFIX_MAX else "") or name[:1]
        for name, room in zip(rest, rooms, strict=True)
    ]


def _fits(name: str, room: int) -> bool:
    return width(name) <= room


SCAN_MAX = 400  # characters of one foreign value that are looked at; no row shows more
DEPTH_MAX = 4  # levels of a nested value that are shown


@dataclass(frozen=True, slots=True)
class Abbreviated:
    """A long value by its brief form.  count: items of a list, 0 for another value."""

    text: str
    count: int = 0

    def __str__(self) -> str:
        return f"{self.count} items {self.text}" if self.count else self.text


def safe(text: str, ascii_only: bool = False, scan: int = SCAN_MAX) -> str:
    """`text` on one line, all of it visible; at most `scan` characters are read."""
    return visible(text[:scan], ascii_only)


@lru_cache(maxsize=4096)
def _clusters(text: str) -> tuple[tuple[str, int], ...]:
    """What a terminal draws as one: a letter with its marks, an emoji of several; and the cells of each."""
    found: list[str] = []
    for character in text:
        if found and (not cell_len(character) or found[-1].endswith("\u200d")):
            found[-1] += character
        else:
            found.append(character)
    return tuple((one, cell_len(one)) for one in found)


def width(text: str) -> int:
    """Cells that `text` takes."""
    return len(text) if text.isascii() else sum([cells for _, cells in _clusters(text)])


def clip(text: str, cells: int, more: str) -> str:
    """`text` in at most `cells` cells; `more` (one cell, or nothing) stands for what is missing."""
    if width(text) <= cells:
        return text
    if cells < 1:
        return ""
    kept, used = [], 0
    for one, wide in _clusters(text):
        used += wide
        if used > cells - len(more):
            break
        kept.append(one)
    return "".join(kept) + more


def clip_label(label: str, cells: int, more: str) -> str:
    """`RequestVote#12` in few cells, keeping its number: `Reque…#12`; "" when that says nothing.

    What stands behind a point is kept as well: `create_account.SELECT#1` becomes `crea…SELECT#1`.
    """
    if width(label) <= cells:
        return label
    stem, mark, nth = label.rpartition("#")
    room = cells - len(nth) - 1
    if not mark or room < 4:
        return ""
    first, _, last = stem.rpartition(".")
    if first and last.isidentifier():  # not a path with a point, as in `GET /v1.0/users`
        left = room - width(last)
        stem = clip(first + ".", left, more) + last if left > 0 else last
    return clip(stem, room, more) + mark + nth


def brief(value: Any, budget: int = 40, more: str = "…", ascii_only: bool = False) -> str:
    """A JSON value for people, about `budget` characters: `{term: 2, log: [a, b]}`."""
    parts: list[str] = []
    _brief(value, parts, [budget], 0, more, ascii_only)
    return "".join(parts)


def _brief(
    value: Any, parts: list[str], left: list[int], depth: int, more: str, ascii_only: bool
) -> None:
    """Append the text of `value`; `left` is what remains of the budget, shared by all levels."""

    def put(text: str) -> None:
        parts.append(text)
        left[0] -= len(text)

    if isinstance(value, Mapping) and value.keys() == CLIENT_EVENT:
        put(safe(sentence(value), ascii_only))
        return
    if not isinstance(value, (Mapping, list, tuple)):
        put(clip(_scalar(value, ascii_only), max(8, left[0]), more))
        return
    named = isinstance(value, Mapping)
    put("{" if named else "[")
    items: Iterable[Any] = value.items() if isinstance(value, Mapping) else value
    for at, item in enumerate(items):
        if left[0] <= 0 or depth >= DEPTH_MAX:
            put(more)
            break
        put(", " if at else "")
        if named:
            put(clip(safe(str(item[0]), ascii_only), 24, more) + ": ")
        _brief(item[1] if named else item, parts, left, depth + 1, more, ascii_only)
    put("}" if named else "]")


def _scalar(value: Any, ascii_only: bool) -> str:
    if value is None:
        return "none"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int) and abs(value) >= 1 << 64:
        return f"{value:#x}"  # decimal is quadratic, and refused beyond 4,300 digits
    return safe(str(value), ascii_only) if value != "" else '""'


STYLES = {
    "head": "bold", "dim": "dim", "lane": "dim", "deliver": "cyan", "timer": "yellow",
    "input": "green", "fault": "magenta", "lost": "dim magenta", "payload": "dim", "bad": "bold red",
    "same": "yellow", "flight": "bold cyan",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class StyledSpan:
    """Characters `start` to `end` (not included) of a row have a style."""

    start: int
    end: int
    style: str


@dataclass(frozen=True, slots=True)
class Row:
    """One line of a picture.  step: the step it shows, from 1; 0 for a line that shows none."""

    text: str
    spans: tuple[StyledSpan, ...] = ()
    step: int = 0


def styled(text: str, style: str = "") -> Row:
    """A row in one style."""
    return Row(text, (StyledSpan(0, len(text), style),) if style and text else ())


class Strip:
    """`cells` cells to paint on; what does not fit is not painted."""

    __slots__ = ("_cells", "_styles")

    def __init__(self, cells: int) -> None:
        self._cells = [" "] * cells
        self._styles = [""] * cells

    def put(self, at: int, text: str, style: str = "", end: int | None = None) -> int:
        """Paint `text` from cell `at`, at most up to `end`; returns the cell after it."""
        limit = len(self._cells) if end is None else min(end, len(self._cells))
        cells = self._cells
        for character, wide in zip(text, repeat(1)) if text.isascii() else _clusters(text):
            if at < 0 or at + wide > limit:
                break
            for over in range(at, at + wide):
                self._erase(over)
                cells[over] = ""
                self._styles[over] = style
            cells[at] = character
            at += wide
        return at

    def is_free(self, first: int, end: int) -> bool:
        """Is nothing painted from cell `first` up to `end`?"""
        return self._cells[first:end] == [" "] * (end - first)

    def _erase(self, at: int) -> None:
        """Make room at a cell; half of a wide character takes the other half with it."""
        cells = self._cells
        if cells[at] == "" and at > 0:
            cells[at - 1] = " "
        if at + 1 < len(cells) and cells[at + 1] == "" and cells[at] != "":
            cells[at + 1] = " "

    def row(self, step: int = 0) -> Row:
        """What was painted, without trailing blanks."""
        text = "".join(self._cells).rstrip()
        spans: list[StyledSpan] = []
        position = 0
        for character, style in zip(self._cells, self._styles, strict=True):
            if position >= len(text):
                break
            end = position + len(character)
            if style and end > position:
                if spans and spans[-1].end == position and spans[-1].style == style:
                    spans[-1] = StyledSpan(spans[-1].start, end, style)
                else:
                    spans.append(StyledSpan(position, end, style))
            position = end
        return Row(text, tuple(spans), step)


def ansi(row: Row) -> str:
    """A row for a terminal that takes colours."""
    parts, at = [], 0
    for span in row.spans:
        style = Style.parse(STYLES.get(span.style, "none"))
        inside = style.render(row.text[span.start : span.end], color_system=ColorSystem.STANDARD)
        parts += [row.text[at : span.start], inside]
        at = span.end
    return "".join(parts) + row.text[at:]


def as_text(row: Row) -> Text:
    """A row for rich and Textual; its text is never parsed as markup."""
    text = Text(row.text, no_wrap=True, end="")
    for span in row.spans:
        text.stylize(Style.parse(STYLES.get(span.style, "none")), span.start, span.end)
    return text
