"""The viewer's widgets and colours: the scrolling lanes, the panels, the title and the bottom line.

Each widget produces its lines from the model when they are drawn (Textual's Line API), so the length of
a trace costs nothing. Rows carry semantic styles such as `deliver` and `bad`, so a theme is one small
table; without colour, bold, dim and reverse remain.

Writing to a terminal that has gone can block forever, so a thread that never writes ends the process.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, ClassVar

from rich.segment import Segment, Segments
from rich.style import Style
from textual import events
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.color import Color, ColorParseError
from textual.containers import Container
from textual.geometry import Region, Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.scrollbar import ScrollBarRender
from textual.strip import Strip
from textual.widget import Widget
from textual.widgets import Input, Static

from demi.render.cells import Row, safe
from demi.viewer.keys import KEYS
from demi.viewer.lanes import Highlight, Picture
from demi.viewer.layout import PANES
from demi.viewer.model import ViewerModel

VARIABLES = {
    "deliver": "text-primary",
    "timer": "text-warning",
    "input": "text-success",
    "fault": "text-accent",
    "lost": "text-accent",
    "bad": "text-error",
    "same": "text-warning",
    "flight": "text-primary",
    "changed": "text-success",
    "hit": "text-warning",
    "focus": "text-success",
    "keyword": "text-accent",
    "string": "text-success",
    "number": "text-warning",
    "function": "text-primary",
}
"""The theme variable that colours each row style."""
BOLD = {"head", "bad", "flight", "changed", "section", "focus"}
DIM = {"dim", "lane", "payload", "lost", "border", "comment"}
STRIPS_CACHED = 512
TONES = {
    "self": Style(reverse=True, bold=True),
    "cause": Style(bold=True),
    "effect": Style(bold=True),
    "past": Style(bold=True),
    "concurrent": Style(dim=True),
}


class Palette:
    """The Rich styles for the viewer's row styles, built from a theme's variables."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        """Build a Rich style for each row style from the colours in a Textual theme's `variables`."""
        self._styles: dict[str, Style] = {}
        for name in {*VARIABLES, *BOLD, *DIM}:
            underline = name == "hit" or None
            style = Style(bold=name in BOLD or None, dim=name in DIM or None, underline=underline)
            self._styles[name] = style + _colour_style(variables.get(VARIABLES.get(name, ""), ""))
        self._marked = Style(bold=True, bgcolor=_colour_style(variables.get("panel", "")).color)
        # A key changes few lines of the screen.
        self.strip = lru_cache(STRIPS_CACHED)(self._make_strip)

    def style(self, name: str) -> Style:
        """Return the Rich style for the name of a row style. A `+` at its end adds a background."""
        if name.endswith("+"):
            return self.style(name[:-1]) + self._marked
        return self._styles.get(name, Style.null())

    def _make_strip(self, lit: Highlight, cells: int, base: Style) -> Strip:
        """Convert a highlighted row to a strip of exactly `cells` cells, on top of the style `base`."""
        base = base + TONES.get(lit.tone, Style.null())
        segments = []
        offset = 0
        text = lit.row.text
        for span in lit.row.spans:
            if span.start > offset:
                segments.append(Segment(text[offset : span.start], base))
            style = base + self.style(span.style)
            if lit.tone == "self":  # one bar, which colours would break; the marks say the same
                style = base + Style(underline=span.style == "hit")
            if lit.tone == "concurrent":
                style += Style(dim=True, bold=False)
            segments.append(Segment(text[span.start : span.end], style))
            offset = span.end
        segments.append(Segment(text[offset:], base))
        return Strip(segments).adjust_cell_length(cells, base)


def plain_strip(row: Row, cells: int, base: Style, palette: Palette) -> Strip:
    """Convert a row without a highlight to a strip of exactly `cells` cells."""
    return palette.strip(Highlight(row), cells, base)


class ThemedApp[Result](App[Result]):
    """A Textual application that provides a `Palette` for its current theme."""

    _palette_of: tuple[str, Palette] | None = None

    def colours(self) -> Palette:
        """Return the palette of the current theme."""
        if self._palette_of is None or self._palette_of[0] != self.theme:
            self._palette_of = self.theme, Palette(self.theme_variables)
        return self._palette_of[1]


def _colour_style(value: str) -> Style:
    """Return a style with the given colour, or an empty style if it is not a valid colour."""
    try:
        return Style(color=Color.parse(value).rich_color) if value else Style.null()
    except ColorParseError:  # `auto 60%`: the theme leaves it to the background
        return Style.null()


LOOK_SECONDS = 0.5
GRACE_SECONDS = 3.0  # for the application to end by itself
GONE = 128 + signal.SIGHUP  # the exit code, as if the signal had come


def is_terminal_gone() -> bool:
    """Return whether the terminal has been closed or disconnected."""
    return not os.isatty(sys.__stdin__.fileno()) if sys.__stdin__ else True


def exit_with_terminal() -> None:
    """Start a thread that ends this process shortly after its terminal has gone."""
    threading.Thread(target=_watch, name="terminal", daemon=True).start()


def _watch() -> None:
    """Wait until the terminal has gone, allow a grace period, and exit the process."""
    while not is_terminal_gone():
        time.sleep(LOOK_SECONDS)
    time.sleep(GRACE_SECONDS)
    os._exit(GONE)


def marked_scrollbar(model: Callable[[], ViewerModel]) -> type[ScrollBarRender]:
    """Return a scroll bar renderer that marks where the violation is."""

    class MarkedScrollBar(ScrollBarRender):
        """A scroll bar with a red mark at each violating step."""

        @classmethod
        def render_bar(cls, size: int = 25, *args: Any, **options: Any) -> Segments:
            """Draw the scroll bar, with a red mark at the position of each violating step."""
            bar = super().render_bar(size, *args, **options)
            lines = model().lines
            cells = list(bar.segments)
            for row in lines.below if cells else ():
                index = lines.line(row) * len(cells) // len(lines)
                style = (cells[index].style or Style.null()) + Style(color="red", reverse=False)
                cells[index] = Segment("▐", style)
            return Segments(cells, new_lines=bar.new_lines)

    return MarkedScrollBar


ROWS_ABOVE = 2  # lines kept in sight before and behind the selected one


class LanesWidget(ScrollView, can_focus=True, inherit_bindings=False):
    """The scrolling lanes pane, which also holds all key bindings.

    The mouse wheel scrolls, and a click selects a row.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        *(
            Binding(key.keys, f"app.act('{key.action}')", key.word or key.help, show=False)
            for key in KEYS
            if key.action != "command_palette"  # bound by the application, for every screen
        ),
        *(
            Binding(str(key), f"app.pane('{pane}')", show=False)
            for key, pane in enumerate(PANES, 1)
        ),
    ]

    class Picked(Message):
        """The Textual message that reports a click on a row."""

        def __init__(self, row: int) -> None:
            """Store the index of the row that was clicked."""
            super().__init__()
            self.row = row

    def __init__(self, model: Callable[[], ViewerModel], palette: Callable[[], Palette]) -> None:
        super().__init__(id="lanes")
        self._model = model
        self.palette = palette
        self.picture = Picture(model(), 80)
        self._in_sight: tuple[object, int, Size] | None = None
        self._look = 0, Style.null()

    def on_mount(self) -> None:
        """Install the scroll bar that marks the violation."""
        self.vertical_scrollbar.renderer = marked_scrollbar(self._model)  # type: ignore[misc]

    @property
    def model(self) -> ViewerModel:
        """The model that is currently shown."""
        return self._model()

    def renew(self) -> None:
        """Redraw after the model or the size has changed, scrolling the selected row into view."""
        cells = self.scrollable_content_region.width
        model = self.model
        old = self.picture
        version = model.version, model.is_prose
        if (cells and (old.cells, old.version) != (cells, version)) or old.model is not model:
            self.picture = Picture(model, max(1, cells))
        lines = model.lines
        self.virtual_size = Size(cells, len(lines))
        sight = model.rows, model.row, self.size
        if len(lines) and sight != self._in_sight:  # else the wheel may have moved it away
            is_first = self._in_sight is None or self._in_sight[2] != self.size
            self._in_sight = sight
            line = lines.line(model.row)
            height = max(1, self.size.height)
            last = min(lines.line(model.row + 1) - 1, line + height - 1)
            margin = min(ROWS_ABOVE, (height - (last - line) - 1) // 2)
            if (
                is_first
            ):  # What follows the deciding step leads to the violation, so all of it may show.
                last = max(last, min(len(lines) - 1, line + height - 1 - max(margin, height // 3)))
                last -= margin * (last < len(lines) - 1)
            above = max(0, line - margin)
            below = min(len(lines) - 1, last + margin)
            region = Region(0, above, 1, below - above + 1)
            self.scroll_to_region(region, animate=False, force=True, immediate=True)
            self.scroll_target_y = self.scroll_y  # The wheel moves on from there.
        self.refresh()

    class Placed(Message):
        """The Textual message that reports that the lanes were resized."""

    def on_resize(self, event: events.Resize) -> None:
        """Redraw the lanes for the new size, and notify the application."""
        self.renew()
        self.post_message(self.Placed())

    def render_lines(self, crop: Region) -> list[Strip]:
        """Draw some lines, after asking Textual once for what it computes at each access."""
        self._look = self.size.width, self.rich_style
        return super().render_lines(crop)

    def render_line(self, y: int) -> Strip:
        """Render the line of the lanes that is visible at screen line `y`."""
        lit = self.picture.line(self.scroll_offset.y + y)
        return self.palette().strip(lit, *self._look)

    def on_click(self, event: events.Click) -> None:
        """Tell the application which row was clicked."""
        line = self.scroll_offset.y + event.y
        if line < len(self.model.lines):
            self.post_message(self.Picked(self.model.lines.row_at(line)[0]))


class Sheet(Widget):
    """A widget that shows the rows returned by `rows(width, height)` each time it is drawn."""

    def __init__(
        self, rows: Callable[[int, int], list[Row]], palette: Callable[[], Palette], id: str
    ) -> None:
        super().__init__(id=id)
        self._make = rows
        self.palette = palette
        self._rows: list[Row] = []
        self._look = 0, Style.null()

    def render_lines(self, crop: Region) -> list[Strip]:
        """Generate the rows for the widget's current size, then draw them."""
        self._rows = self._make(self.size.width, self.size.height)
        self._look = self.size.width, self.rich_style  # Textual computes both at each access.
        return super().render_lines(crop)

    def render_line(self, y: int) -> Strip:
        """Render the row at screen line `y`, or an empty line past the last row."""
        row = self._rows[y] if y < len(self._rows) else Row("")
        return plain_strip(row, *self._look, self.palette())


class Hints(Widget):
    """The bottom line: clickable key hints, or a note in their place."""

    def __init__(
        self,
        hints: list[tuple[str, str, str]],
        note: Callable[[], str],
        palette: Callable[[], Palette],
        plain: bool,
    ) -> None:
        """Show the (key, label, action) `hints`. `note` and `palette` are called to get the current note
        and colours.
        """
        super().__init__(id="hints")
        self.hints = hints
        self._note = note
        self.palette = palette
        self._plain = plain

    def render_line(self, y: int) -> Strip:
        """Render the current note if there is one, and otherwise as many key hints as fit."""
        base = self.rich_style
        note = safe(self._note(), self._plain)  # it may repeat what a target or a file says
        if note:
            return Strip([Segment(f" {note}", base)]).adjust_cell_length(self.size.width, base)
        segments: list[Segment] = []
        left = self.size.width
        for shown, word, action in self.hints:
            left -= len(shown) + len(word) + 3
            if left < 0:
                break
            click = Style.from_meta({"@click": f"app.act('{action}')"})
            segments.append(Segment(f" {shown}", base + Style(bold=True) + click))
            segments.append(Segment(f" {word} ", base + click))
        return Strip(segments).adjust_cell_length(self.size.width, base)


class Prompt(Container):
    """A one-line input field; `what` says whether it asks for a filter, search, step or file name."""

    class Typed(Message):
        """The prompt was submitted with `text`, or cancelled, in which case `text` is None."""

        def __init__(self, what: str, text: str | None) -> None:
            super().__init__()
            self.what = what
            self.text = text

    def __init__(self) -> None:
        super().__init__(id="prompt")
        self.what = ""

    def compose(self) -> ComposeResult:
        """Create the prompt's label and its input field."""
        yield Static("", id="asked", markup=False)
        yield Input(id="typed", select_on_focus=False)

    def ask(self, what: str, text: str, hint: str) -> None:
        """Show the prompt, prefilled with `text`, and give it the focus."""
        self.what = what
        asked = self.query_one("#asked", Static)
        asked.update(f" {what}> ")
        typed = self.query_one(Input)
        typed.placeholder = hint
        typed.value = text
        typed.cursor_position = len(text)
        self.display = True
        typed.focus()

    def done(self) -> None:
        """Hide the prompt."""
        self.display = False

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Send the entered text to the application."""
        event.stop()
        self.post_message(self.Typed(self.what, event.value))

    def on_key(self, event: events.Key) -> None:
        """Cancel the prompt when escape is pressed."""
        if event.key == "escape":
            event.stop()
            self.post_message(self.Typed(self.what, None))
