"""The viewer's overlay screens: the help, the full details of a step, and a menu of events."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import ClassVar

import msgspec
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.events import Resize
from textual.geometry import Size
from textual.screen import ModalScreen
from textual.scroll_view import ScrollView
from textual.strip import Strip

from demi.core.quoting import decode_length_prefixed
from demi.render.cells import (
    ASCII,
    UNICODE,
    Row,
    StyledSpan,
    clip,
    safe,
    styled_row,
    width,
    wrap_text,
)
from demi.viewer.comparison import WORDS
from demi.viewer.keys import GROUPS
from demi.viewer.lanes import LEGEND, MARKS, MARKS_ASCII
from demi.viewer.model import ViewerModel
from demi.viewer.panels import sections
from demi.viewer.panes import describe_violation
from demi.viewer.search import HELP, SAME
from demi.viewer.widgets import Palette, Sheet, plain_strip
from demi.viewer.wording import name_rows

KEYS_HERE = " esc back  j k up, down  space next page  g G begin, end"
CONTENT_MAX = 4 << 20  # characters of one step's content that can be read in full

SIGNS = (
    ("timer", "timer"),
    ("inject", "input"),
    ("start", "start"),
    ("crash", "crash"),
    ("restart", "restart"),
    ("loop", "message to itself"),
    ("lost", "lost"),
    ("down", "node is down"),
    ("flight", "message on its way"),
    ("same", "a duplicate of that step"),
    ("here", "violation"),
    ("deciding", "deciding step"),
)
"""The name of each lane symbol, with its description for the help."""

Rows = Callable[[int], list[Row]]
"""A function that returns rows for a given width."""


class ReadingScreen(ScrollView, can_focus=True):
    """A scrollable view of rows, which are regenerated when the width changes."""

    def __init__(self, rows: Rows, palette: Callable[[], Palette]) -> None:
        super().__init__(id="reading")
        self._make = rows
        self.palette = palette
        self._rows: list[Row] = []

    def on_resize(self, event: Resize) -> None:
        """Generate the rows again for the new width."""
        cells = self.scrollable_content_region.width
        self._rows = self._make(max(1, cells))
        self.virtual_size = Size(cells, len(self._rows))
        self.refresh()

    def render_line(self, y: int) -> Strip:
        """Render the row that is visible at screen line `y`."""
        index = self.scroll_offset.y + y
        row = self._rows[index] if index < len(self._rows) else Row("")
        return plain_strip(row, self.size.width, self.rich_style, self.palette())


class Page(ModalScreen[None]):
    """A modal page of scrollable text; escape, q and the key that opened it close it."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,enter,question_mark,f1", "dismiss_page", "close"),
        Binding("j,down", "by(1)", "down"),
        Binding("k,up", "by(-1)", "up"),
        Binding("pagedown,space", "page(1)", "page down"),
        Binding("pageup", "page(-1)", "page up"),
        Binding("g,home", "edge(0)", "top"),
        Binding("G,end", "edge(1)", "end"),
    ]

    def __init__(self, rows: Rows, palette: Callable[[], Palette], plain: bool) -> None:
        super().__init__()
        self._rows = rows
        self._palette = palette
        self._plain = plain

    def compose(self) -> ComposeResult:
        """Create the widgets: the scrollable text and a line of key hints."""
        reading = ReadingScreen(self._rows, self._palette)
        if self._plain:
            reading.styles.scrollbar_size_vertical = 0
        yield reading
        yield Sheet(lambda cells, height: [Row(KEYS_HERE[:cells])], self._palette, "hints")

    def action_dismiss_page(self) -> None:
        """Close this page."""
        self.dismiss(None)

    def action_by(self, lines: int) -> None:
        """Scroll by a number of lines."""
        self.query_one(ReadingScreen).scroll_relative(y=lines, animate=False)

    def action_page(self, screens: int) -> None:
        """Scroll by a number of pages."""
        reading = self.query_one(ReadingScreen)
        reading.scroll_relative(y=screens * max(1, reading.size.height - 1), animate=False)

    def action_edge(self, end: int) -> None:
        """Scroll to the end, or to the top if `end` is 0."""
        reading = self.query_one(ReadingScreen)
        reading.scroll_to(y=reading.max_scroll_y if end else 0, animate=False)


def help_rows(plain: bool, unit: str = "step") -> Rows:
    """Return the help page, with the marks, symbols, keys and filter syntax."""

    def make(cells: int) -> list[Row]:
        """Render the help for a width of `cells`."""
        marks = MARKS_ASCII if plain else MARKS
        glyphs = ASCII if plain else UNICODE
        rows = [_head(name_rows("marks before a step", unit), cells, plain)]
        told = [f"{getattr(marks, name)} {said}" for name, said in LEGEND]
        rows += _columns(told, cells)
        rows += [Row(""), _head("signs on the lanes", cells, plain)]
        told = [f"{getattr(glyphs, name)} {name_rows(said, unit)}" for name, said in SIGNS]
        rows += _columns(told, cells)
        rows += [Row(""), _head("keys", cells, plain)]
        for word, keys in GROUPS:
            for key in keys:
                head = f"{word if key is keys[0] else '':<5} {key.shown:<10}"
                rows += _entry(head, name_rows(key.help, unit), cells)
        rows += [Row(""), _head("marks between two traces", cells, plain)]
        for mark, said in WORDS.items():
            rows += _entry(f"{'' if mark == SAME else mark:<2}", said, cells)
        rows += [Row(""), _head("filter and search", cells, plain)]
        rows += [Row(text) for text in wrap_text(HELP, cells, "")]
        return rows

    return make


def _columns(items: Sequence[str], cells: int) -> list[Row]:
    """Arrange short items in as many columns as fit."""
    room = max(map(len, items)) + 2
    most = max(1, cells // room)
    lines = [items[start : start + most] for start in range(0, len(items), most)]
    return [Row("".join(item.ljust(room) for item in line).rstrip()[:cells]) for line in lines]


def _head(text: str, cells: int, plain: bool) -> Row:
    """Return a heading inside a horizontal rule across the page."""
    dash = "-" if plain else "─"
    return styled_row(f"{dash * 2} {text} ".ljust(cells, dash)[:cells], "head")


def _entry(head: str, said: str, cells: int) -> list[Row]:
    """Return the rows of a help entry: `head`, followed by its wrapped description."""
    room = max(8, cells - len(head) - 1)
    lines = wrap_text(said, room, "", "")
    return [
        Row(
            f"{head if not number else ' ' * len(head)} {line}", (StyledSpan(0, len(head), "head"),)
        )
        for number, line in enumerate(lines)
    ]


def detail_rows(model: ViewerModel) -> Rows:
    """Return the details page: every section in full, then the step's whole message as JSON."""

    def make(cells: int) -> list[Row]:
        """Render the details for a width of `cells`."""
        rows: list[Row] = []
        for section in sections(model):
            rows.append(_head(section.title, cells, model.plain))
            for text, style in section.lines:
                rows += [styled_row(line, style) for line in wrap_text(text, cells, "")]
            rows.append(Row(""))
        if model.explanation.violation is not None:
            title = _head(safe(model.explanation.label, model.plain), cells, model.plain)
            is_first = model.step in (model.violating_step, model.opening_step)
            position = 0 if is_first and model.pairs is None else len(rows)
            rows[position:position] = [title, *describe_violation(model, cells), Row("")]
        entry = model.entry_at(model.step) if model.step else None
        if entry is not None and entry.msg is not None:
            rows.append(_head("whole content", cells, model.plain))
            rows += [
                styled_row(line, "")
                for line in _content(decode_length_prefixed(entry.msg), cells, model.plain)
            ]
        return rows

    return make


def _content(value: object, cells: int, plain: bool) -> list[str]:
    """Format a value as indented JSON, with long lines split and control characters escaped."""
    try:
        text = msgspec.json.format(msgspec.json.encode(value), indent=2).decode()
    except msgspec.MsgspecError, ValueError, TypeError, RecursionError:
        text = repr(value)
    cut = text[:CONTENT_MAX]
    lines = []
    for line in cut.split("\n"):
        shown = safe(line, plain, CONTENT_MAX)
        while width(shown) > cells > 0:
            piece = _fitting_prefix(shown, cells)
            lines.append(piece)
            shown = shown[len(piece) :]
        lines.append(shown)
    if len(cut) < len(text):
        lines.append(f"... {len(text) - len(cut)} more characters: demi export TRACE --to text")
    return lines


def _fitting_prefix(text: str, cells: int) -> str:
    """Return the longest prefix of `text` that fits in `cells` columns."""
    piece = text[:cells]
    while len(piece) > 1 and width(piece) > cells:
        piece = piece[:-1]
    return piece


class MenuChoice(ModalScreen[str]):
    """A modal menu of events; it returns the chosen id, or "" on escape."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q", "leave", "none"),
        Binding("enter", "take", "this"),
        Binding("j,down", "by(1)", "down"),
        Binding("k,up", "by(-1)", "up"),
    ]

    def __init__(
        self, title: str, events: Sequence[str], palette: Callable[[], Palette], plain: bool
    ) -> None:
        super().__init__()
        self._title = title
        self._events = events
        self._palette = palette
        self._plain = plain
        self._at = 0

    def compose(self) -> ComposeResult:
        """Create the single widget that draws the menu."""
        yield Sheet(self._rows, self._palette, "choice")

    def _rows(self, cells: int, height: int) -> list[Row]:
        """Render the part of the menu around the highlighted event."""
        glyphs = ASCII if self._plain else UNICODE
        room = max(1, height - 2)
        first = max(0, min(self._at - room // 2, len(self._events) - room))
        rows = [_head(clip(self._title, max(0, cells - 4), glyphs.more), cells, self._plain)]
        for number, event in enumerate(self._events[first : first + room], first):
            chosen = number == self._at
            text = f"{glyphs.here if chosen else ' '} {safe(event, self._plain)}"
            rows.append(styled_row(clip(text, cells, glyphs.more), "flight" if chosen else ""))
        place = f"{self._at + 1} of {len(self._events)}; enter: see what follows, esc: none"
        return [*rows, styled_row(clip(place, cells, glyphs.more), "dim")]

    def action_by(self, rows: int) -> None:
        """Move the highlight by a number of rows."""
        self._at = max(0, min(self._at + rows, len(self._events) - 1))
        self.query_one(Sheet).refresh()

    def action_take(self) -> None:
        """Close the menu with the highlighted event."""
        self.dismiss(self._events[self._at])

    def action_leave(self) -> None:
        """Close the menu without choosing an event."""
        self.dismiss("")
