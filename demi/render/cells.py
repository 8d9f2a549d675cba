"""Lay out text in terminal cells: escaping, clipping, styled rows, and the columns of a lane view.

After `safe`, every character is visible and has a known width. Rows are painted into a fixed number of
cells instead of being joined from strings, so no text can exceed the width or shift what follows it. They
are never parsed as markup. Styles are names, to which `ansi` and the viewer each assign colours.

Every symbol is one cell wide, so the Unicode and ASCII pictures have the same layout. When the terminal
gets narrower, labels move from the lanes into the text beside them, and finally the lanes disappear.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from rich.cells import cell_len
from rich.color import ColorSystem
from rich.style import Style
from rich.text import Text

from demi.core.quoting import visible
from demi.history.operations import CLIENT_EVENT, describe_client_event


@dataclass(frozen=True, slots=True)
class Glyphs:
    """A set of symbols. Each is one cell wide, except `to` and `more`, which appear in running text."""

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
    deciding: str = "★"
    code: str = "•"  # a line that a thread runs
    dot: str = "·"
    rule: str = "─"
    flight: str = "┃"  # a message in flight, on its sender's lane
    same: str = "="  # precedes the number of a step with an equal message


UNICODE = Glyphs()
ASCII = Glyphs(
    lane="|",
    down=":",
    paused="%",
    dash="-",
    dash_lost="-",
    cross="+",
    tail_right="+",
    tail_left="+",
    head_right=">",
    head_left="<",
    lost="x",
    timer="@",
    loop="o",
    crash="X",
    restart="^",
    start="^",
    inject="*",
    involved="#",
    here=">",
    to="->",
    more="~",
    deciding="*",
    code="o",
    dot="-",
    rule="-",
    flight="!",
    round="|",
)


TEXT_MIN = 26  # the least width of the text beside wide lanes
TEXT_MIN_NARROW = 34  # beside narrow lanes, the text must also name the event
TEXT_NOTES = 80  # for the sentences of a causal sequence
TEXT_FULL = 60
"""The width that suffices for most texts. Lanes may use the rest, to show the names of their nodes."""
GAP_MIN = 14  # below it most labels would be cut: `├─Append#1───▶`
GAP_MAX = 30
GAPS_NARROW = (4, 3, 2)
ARROW_CELLS = 3  # what an arrow needs beside its label: `├─label─▶`, without the receiver's lane
MARK_CELLS = 4  # what a mark needs beside its label: `◷ label` and two blanks


@dataclass(frozen=True, slots=True)
class Layout:
    """The horizontal positions of a lane view.

    Attributes:
        cells: The total width.
        gutter: The width of the step number.
        lanes: The column of each lane. It is empty if there is no room for lanes.
        ends: For each lane, the column before which its label must end.
        side: The first column of the text beside the lanes.
        wide: Whether labels are drawn on the lanes.
    """

    cells: int
    gutter: int
    lanes: tuple[int, ...]
    ends: tuple[int, ...]
    side: int
    wide: bool


def plan_layout(
    cells: int,
    names: Sequence[str],
    labels: Iterable[tuple[int, Sequence[str]]],
    last_step: int,
    clock: int = 0,
    text: int = TEXT_FULL,
    has_notes: bool = False,
    least_text: int = TEXT_MIN,
) -> Layout:
    """Return the layout of one lane for each name within a width of `cells`.

    `labels` has the width of each event's label, and the one or two nodes on which it is drawn. `clock`
    is the width of a column of times after the step numbers, and `text` what narrow lanes leave free.
    With `has_notes`, sentences stand beside the lanes and say more than the labels, so they get more room.
    The lanes have labels only if that leaves `least_text` cells.
    """
    wanted, mark = _wanted_widths(names, labels)
    gutter = 1 + max(4, len(str(last_step)))  # the mark of the violation, then the number
    gutter += clock
    room = cells - gutter - 1
    if not names:
        return Layout(cells, gutter, (), (), gutter + 1, False)
    between = len(names) - 1
    tail = min(GAP_MAX, max(mark, width(names[-1]) + 2))
    gap = min(wanted, (room - least_text - tail) // max(1, between))
    if gap >= GAP_MIN:
        if has_notes:
            gap = max(GAP_MIN, min(gap, (room - TEXT_NOTES - tail) // max(1, between)))
        return _layout(cells, gutter, gap, tail, between)
    named = min(max(map(width, names)) + 2, (room - text) // len(names))
    for gap in (max(named, GAPS_NARROW[0]), *GAPS_NARROW):
        if room - (between + 1) * gap >= TEXT_MIN_NARROW:
            return _layout(cells, gutter, gap, gap, between, False)
    return Layout(cells, gutter, (), (), gutter + 1, False)


def _wanted_widths(
    names: Sequence[str], labels: Iterable[tuple[int, Sequence[str]]]
) -> tuple[int, int]:
    """Return the gap between lanes, and the width after the last, that every label would fit in."""
    column = {name: index for index, name in enumerate(names)}
    gap = tail = 0
    for cells, ends in labels:
        positions = [column.get(end, 0) for end in ends]
        if len(positions) == 2:
            gap = max(gap, -(-(cells + ARROW_CELLS) // max(1, abs(positions[0] - positions[1]))))
        elif positions == [len(names) - 1]:
            tail = max(tail, cells + MARK_CELLS)
        else:
            gap = max(gap, cells + MARK_CELLS)
    return min(GAP_MAX, max(GAP_MIN, gap)), tail


def _layout(
    cells: int, gutter: int, gap: int, tail: int, between: int, wide: bool = True
) -> Layout:
    """Build the `Layout` for lanes that lie `gap` cells apart, with `tail` cells after the last."""
    lanes = tuple(gutter + 1 + index * gap for index in range(between + 1))
    side = lanes[-1] + tail
    return Layout(
        cells, gutter, lanes, (*[column - 1 for column in lanes[1:]], side - 1), side, wide
    )


PREFIX_MAX = 4  # cells in which the beginning of a name says more without a sign that it is cut


def short_names(names: Sequence[str], rooms: Sequence[int], more: str) -> list[str]:
    """Return lane titles that fit their widths, if necessary without the names' common prefix."""
    if all(map(_fits, names, rooms, strict=False)):
        return list(names)
    common = 0
    while len(names) > 1 and len({name[: common + 1] for name in names}) == 1:
        common += 1
    rest = [name[common:] or name for name in names]
    if all(map(_fits, rest, rooms, strict=False)):
        return rest
    titles = [
        clip(name, room, more if room > PREFIX_MAX else "") or name[:1]
        for name, room in zip(rest, rooms, strict=True)
    ]
    repeated = [index for index, title in enumerate(titles) if titles.count(title) > 1]
    for index in sorted(repeated, key=lambda index: -len(rest[index])):
        if titles[index] != rest[index] and (
            titles.count(titles[index]) > 1 or rest[index][-1].isdigit()
        ):
            variants = _abbreviations(rest[index], rooms[index])
            titles[index] = next(
                (title for title in variants if title not in titles), titles[index]
            )
    return titles


def _abbreviations(name: str, room: int) -> list[str]:
    """Return other short forms of a name that fit: `wo1` for `worker1`, `p-r` for `postgres-rows`."""
    last = re.search(r"\d+$|[-_.][^-_.](?=[^-_.]*$)", name)
    ends = [last[0]] if last else []
    ends += [name[-length:] for length in range(1, room + 1)]
    forms = [name[: room - len(end)] + end for end in ends if len(end) <= room]
    return [form for form in forms if _fits(form, room)]


def _fits(name: str, room: int) -> bool:
    """Return whether a name fits into `room` terminal cells."""
    return width(name) <= room


SCAN_MAX = 400  # characters of one foreign value that are looked at; no row shows more
DEPTH_MAX = 4  # levels of a nested value that are shown


@dataclass(frozen=True, slots=True)
class AbbreviatedValue:
    """The short form of a long value. `count` is the length of a list, and 0 for other values."""

    text: str
    count: int = 0

    def __str__(self) -> str:
        return f"{self.count} items {self.text}" if self.count else self.text


def safe(text: str, ascii_only: bool = False, scan: int = SCAN_MAX) -> str:
    """Return the first `scan` characters of a text on one line, with invisible ones escaped."""
    return visible(text[:scan], ascii_only)


@lru_cache(maxsize=4096)
def _clusters(text: str) -> tuple[tuple[str, int], ...]:
    """Split a text into grapheme clusters, such as a letter with its accents, each with its width."""
    found: list[str] = []
    for character in text:
        if found and (not cell_len(character) or found[-1].endswith("\u200d")):
            found[-1] += character
        else:
            found.append(character)
    return tuple((cluster, cell_len(cluster)) for cluster in found)


_NARROW = re.compile("[ -~·•…★✖\u2190-\u21ff\u2500-\u25fc]*")


def _is_narrow(text: str) -> bool:
    """Return whether each character fills one cell, as in ASCII and in the symbols of a picture."""
    return text.isascii() or _NARROW.fullmatch(text) is not None


def width(text: str) -> int:
    """Return the number of terminal cells that a text occupies."""
    return len(text) if _is_narrow(text) else sum([cells for _, cells in _clusters(text)])


def clip(text: str, cells: int, more: str) -> str:
    """Shorten a text to a width, ending it with `more`, which is empty or one cell wide."""
    if width(text) <= cells:
        return text
    if cells < 1:
        return ""
    if text.isprintable() and _is_narrow(text):
        return text[: max(0, cells - len(more))] + more
    kept = []
    used = 0
    for cluster, wide in _clusters(text):
        used += wide
        if used > cells - len(more):
            break
        kept.append(cluster)
    return "".join(kept) + more


def clip_label(label: str, cells: int, more: str) -> str:
    """Shorten a label but keep its number, as in `Reque…#12`. Return "" if too little would remain.

    The part after a dot is kept as well: `create_account.SELECT#1` becomes `crea…SELECT#1`.
    """
    if width(label) <= cells:
        return label
    stem, mark, nth = label.rpartition("#" if "#" in label else ":")
    room = cells - len(nth) - 1
    if not mark or room < 4:
        return ""
    first, _, last = stem.rpartition(".")
    if first and last.isidentifier():  # not a path with a point, as in `GET /v1.0/users`
        left = room - width(last)
        stem = clip(first + ".", left, more) + last if left > 0 else last
    return clip(stem, room, more) + mark + nth


def brief(value: object, budget: int = 40, more: str = "…", ascii_only: bool = False) -> str:
    """Format a JSON value in about `budget` characters, as in `{term: 2, log: [a, b]}`."""
    parts: list[str] = []
    _brief(value, parts, [budget], 0, more, ascii_only)
    return "".join(parts)


def _brief(
    value: Any, parts: list[str], left: list[int], depth: int, more: str, ascii_only: bool
) -> None:
    """Append the text of a value to `parts`. `left` holds the remaining budget, which all levels share."""

    def put(text: str) -> None:
        """Append text to the output, and subtract its length from the remaining budget."""
        parts.append(text)
        left[0] -= len(text)

    if isinstance(value, Mapping) and value.keys() == CLIENT_EVENT:
        put(safe(describe_client_event(value), ascii_only))
        return
    if not isinstance(value, (Mapping, list, tuple)):
        put(clip(_format_scalar(value, ascii_only), max(8, left[0]), more))
        return
    named = isinstance(value, Mapping)
    put("{" if named else "[")
    items: Iterable[Any] = value.items() if isinstance(value, Mapping) else value
    for index, item in enumerate(items):
        if left[0] <= 0 or depth >= DEPTH_MAX:
            put(more)
            break
        put(", " if index else "")
        if named:
            put(clip(safe(str(item[0]), ascii_only), 24, more) + ": ")
        _brief(item[1] if named else item, parts, left, depth + 1, more, ascii_only)
    put("}" if named else "]")


def _format_scalar(value: object, ascii_only: bool) -> str:
    """Format a JSON scalar for display, with very large integers in hexadecimal."""
    if value is None:
        return "none"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int) and abs(value) >= 1 << 64:
        return f"{value:#x}"  # decimal is quadratic, and refused beyond 4,300 digits
    return safe(str(value), ascii_only) if value != "" else '""'


STYLES = {
    "head": "bold",
    "dim": "dim",
    "lane": "dim",
    "deliver": "cyan",
    "timer": "yellow",
    "input": "green",
    "fault": "magenta",
    "lost": "dim magenta",
    "payload": "dim",
    "bad": "bold red",
    "same": "yellow",
    "flight": "bold cyan",
}


@dataclass(frozen=True, slots=True)
class StyledSpan:
    """The style of a row's characters from `start` up to, but not including, `end`."""

    start: int
    end: int
    style: str


@dataclass(frozen=True, slots=True)
class Row:
    """One line of a picture. `step` is the step that it shows, counted from 1, or 0 for none."""

    text: str
    spans: tuple[StyledSpan, ...] = ()
    step: int = 0


def styled_row(text: str, style: str = "") -> Row:
    """Return a row that has one style throughout."""
    return Row(text, (StyledSpan(0, len(text), style),) if style and text else ())


def join_rows(*rows: Row, skip: int = 0) -> Row:
    """Return some rows side by side. The last one loses its first `skip` characters."""
    text = ""
    spans = list[StyledSpan]()
    for index, row in enumerate(rows, 1):
        cut = skip if index == len(rows) else 0
        by = len(text) - cut
        kept = (span for span in row.spans if span.end > cut)
        spans += [StyledSpan(max(span.start, cut) + by, span.end + by, span.style) for span in kept]
        text += row.text[cut:]
    return Row(text, tuple(spans))


def clip_row(row: Row, cells: int, more: str) -> Row:
    """Shorten a row to a width, like `clip`."""
    text = clip(row.text, cells, more)
    kept = (span for span in row.spans if span.start < len(text))
    spans = (StyledSpan(span.start, min(span.end, len(text)), span.style) for span in kept)
    return Row(text, tuple(spans), row.step)


class Strip:
    """A line of a fixed number of cells to paint on. What does not fit is dropped."""

    __slots__ = ("_cells", "_styles")

    def __init__(self, cells: int) -> None:
        """Create a blank line that is `cells` columns wide."""
        self._cells = [" "] * cells
        self._styles = [""] * cells

    def put(self, column: int, text: str, style: str = "", end: int | None = None) -> int:
        """Paint a text from column `column` on, but not beyond `end`. Return the column after it."""
        limit = len(self._cells) if end is None else min(end, len(self._cells))
        cells = self._cells
        if _is_narrow(text):
            text = text[: max(0, limit - column)] if column >= 0 else ""
            if text:
                after = column + len(text)
                self._erase(column)
                self._erase(after - 1)
                cells[column:after] = text
                self._styles[column:after] = [style] * len(text)
            return column + len(text)
        for character, wide in _clusters(text):
            if column < 0 or column + wide > limit:
                break
            for over in range(column, column + wide):
                self._erase(over)
                cells[over] = ""
                self._styles[over] = style
            cells[column] = character
            column += wide
        return column

    def is_free(self, first: int, end: int) -> bool:
        """Return whether the cells from `first` up to `end` are still blank."""
        return self._cells[first:end] == [" "] * (end - first)

    def _erase(self, column: int) -> None:
        """Prepare a cell for painting, by blanking the other half of a wide character in it."""
        cells = self._cells
        if cells[column] == "" and column > 0:
            cells[column - 1] = " "
        if column + 1 < len(cells) and cells[column + 1] == "" and cells[column] != "":
            cells[column + 1] = " "

    def row(self, step: int = 0) -> Row:
        """Return what has been painted, without trailing spaces."""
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
    """Return a row with the escape codes of its colours."""
    parts = []
    offset = 0
    for span in row.spans:
        style = Style.parse(STYLES.get(span.style, "none"))
        inside = style.render(row.text[span.start : span.end], color_system=ColorSystem.STANDARD)
        parts += [row.text[offset : span.start], inside]
        offset = span.end
    return "".join(parts) + row.text[offset:]


def as_text(row: Row) -> Text:
    """Convert a row for rich and Textual, without parsing its text as markup."""
    text = Text(row.text, no_wrap=True, end="")
    for span in row.spans:
        text.stylize(Style.parse(STYLES.get(span.style, "none")), span.start, span.end)
    return text


def wrap_text(text: str, room: int, more: str, indent: str = "  ") -> list[str]:
    """Wrap text at spaces into rows of at most `room` cells, splitting words that are longer."""
    if text.startswith(" ") and room > 20:
        margin = " " * min(len(text) - len(text.lstrip(" ")), 8)
        return [
            margin + row for row in wrap_text(text.lstrip(" "), room - len(margin), more, indent)
        ]
    rows: list[str] = []
    row = ""
    for word in text.split(" "):
        longer = f"{row} {word}" if row else word
        if width(longer) <= room:
            row = longer
            continue
        if row:
            rows.append(row)
        row = indent + word if room > 8 else word
        while width(row) > room:
            piece = clip(row, room, "")
            if not piece:
                return [*rows, more]
            rows.append(piece)
            row = row[len(piece) :]
    return [*rows, row] if row or not rows else rows
