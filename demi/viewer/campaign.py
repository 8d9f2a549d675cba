"""The full-screen progress display of a search, in its own process: rates, coverage and violations.

The campaign does not know whether anybody looks; leaving ends this process and nothing
more, and when the campaign ends (or dies) this process gives the terminal back and ends too.  What is drawn
follows from the figures that have come so far, so it is tested without a terminal.

    python -m demi.viewer.campaign FD TITLE [--ascii]

FD: an inherited file descriptor with one `Figures` per line, as JSON, and an empty line at the end.
Not here: sending them (`demi/console/progress.py`).
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import ClassVar

import msgspec
from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from demi.core.formatting import clock, count, pace
from demi.engine.status import ProgressStats
from demi.render.cells import ASCII, UNICODE, Glyphs, Row, StyledSpan, clip, safe, styled_row
from demi.viewer.widgets import Hints, Sheet, ThemedApp, exit_with_terminal, is_terminal_gone

RECENT_SECONDS = 10.0  # what counts as new
KEPT_MAX = 4096  # figures that are remembered; then every second one goes
CURVE_ROWS = 6
STEPS_UNICODE = " ▁▂▃▄▅▆▇█"
STEPS_ASCII = " .:-=+*#%"


@dataclass(slots=True)
class Curves:
    """The history of a running search's figures.

    Attributes:
        title: A description of the search.
        past: Its figures so far, oldest first.
    """

    title: str
    past: list[ProgressStats] = field(default_factory=list)

    def add_sample(self, figures: ProgressStats) -> None:
        """Add the latest figures, thinning out the older ones if there are too many."""
        if len(self.past) >= KEPT_MAX:
            del self.past[1::2]
        self.past.append(figures)

    def sample_before(self, seconds: float) -> ProgressStats:
        """Return the figures of `seconds` ago, or else the oldest."""
        now = self.past[-1].seconds
        older = [sample for sample in reversed(self.past[:-1]) if now - sample.seconds >= seconds]
        return older[0] if older else self.past[0]

    def value_at(self, name: str, seconds: float) -> int:
        """Return the value that a count had at a given time."""
        index = bisect_right(self.past, seconds, key=lambda sample: sample.seconds)
        return self.past[index - 1].counts.get(name, 0) if index else 0


def rows(history: Curves, cells: int, height: int, plain: bool) -> list[Row]:
    """Render the whole progress screen in `height` rows of `cells` columns, dropping the least important."""
    glyphs = ASCII if plain else UNICODE
    lines = [styled_row(f"demi  {safe(history.title, plain)}", "head")]
    if not history.past:
        return _fit_to_screen([*lines, styled_row("no figures yet", "dim")], cells, height, glyphs)
    now = history.past[-1]
    lines += [styled_row(_time(now), "dim"), *_counts(history, glyphs)]
    lines += [styled_row(safe(note, plain), "dim") for note in now.notes]
    found = [
        styled_row(f"violations so far: {len(now.violations)}", "bad" if now.violations else "head")
    ]
    found += [styled_row(f"  {safe(violation, plain)}", "bad") for violation in now.violations]
    curves: list[Row] = []
    for name in now.covers:
        if len(lines) + len(found) + len(curves) + CURVE_ROWS + 3 <= height:
            curves += [styled_row(""), *_curve(history, name, cells, plain)]
    return _fit_to_screen([*lines, *curves, styled_row(""), *found], cells, height, glyphs)


def _fit_to_screen(lines: Sequence[Row], cells: int, height: int, glyphs: Glyphs) -> list[Row]:
    """Cut rows to the screen's width and height, with a last row that says how many were left out."""
    shown = list(lines)
    if len(shown) > height:
        more = len(shown) - height + 1
        shown = [*shown[: max(0, height - 1)], styled_row(f"{glyphs.more} {more} more", "dim")]
    fitted = []
    for row in shown[:height]:
        text = clip(row.text, cells, glyphs.more)
        spans = tuple(StyledSpan(s.start, min(s.end, len(text)), s.style) for s in row.spans)
        fitted.append(Row(text, tuple(span for span in spans if span.start < span.end)))
    return fitted


def _time(now: ProgressStats) -> str:
    """Format the elapsed and remaining time."""
    left = f", at most {clock(now.left)} left" if now.left >= 0 else ""
    return f"running for {clock(now.seconds)}{left}"


def _counts(history: Curves, glyphs: Glyphs) -> list[Row]:
    """Return one row per count, with its value, its goal and its recent rate."""
    now = history.past[-1]
    recent = history.sample_before(RECENT_SECONDS)
    span = now.seconds - recent.seconds
    rows = []
    for name, value in now.counts.items():
        goal = f" of {count(now.goals[name])}" if now.goals.get(name) else ""
        gained = value - recent.counts.get(name, 0)
        if name in now.covers:
            rate = f"{count(gained)} new in the last {span:.0f} s" if span > 0 else ""
        else:
            rate = pace(gained, span).strip()
        text = f"{safe(name):<12}{count(value) + goal:<24}{rate}".rstrip()
        rows.append(Row(text, (StyledSpan(0, min(12, len(text)), "dim"),)))
    return rows


def _curve(history: Curves, name: str, cells: int, plain: bool) -> list[Row]:
    """Draw a count over time as a bar chart."""
    steps = STEPS_ASCII if plain else STEPS_UNICODE
    glyphs = ASCII if plain else UNICODE
    now = history.past[-1]
    top = max(1, now.counts.get(name, 0))
    label = max(7, len(count(top)) + 1)
    wide = max(1, cells - label - 2)
    values = [history.value_at(name, now.seconds * (x + 1) / wide) for x in range(wide)]
    rows = [styled_row(f"{safe(name, plain)} over time", "head")]
    full = len(steps) - 1
    for row in range(CURVE_ROWS - 1, -1, -1):
        said = count(top) if row == CURVE_ROWS - 1 else "0" if row == 0 else ""
        parts = []
        for value in values:
            filled = value * CURVE_ROWS * full // top - row * full
            parts.append(steps[max(0, min(full, filled))])
        text = f"{said:>{label}} {glyphs.lane}" + "".join(parts)
        rows.append(Row(text.rstrip(), (StyledSpan(label + 2, len(text.rstrip()), "timer"),)))
    end = clock(now.seconds)
    rows.append(styled_row(" " * (label + 2) + "0:00" + end.rjust(max(0, wide - 4))))
    return rows


KEYS = [("q", "close, the search goes on", "leave"), ("^c", "stop the search", "stop")]
PARENT_SECONDS = 1.0  # how often one looks whether the campaign lives
CHUNK = 1 << 16


class CampaignScreen(ThemedApp[None]):
    """The Textual application that shows the progress of a running search.

    `source` is the descriptor from which it reads figures, or -1 for none.
    """

    CSS_PATH = "viewer.tcss"
    ENABLE_COMMAND_PALETTE = False
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q,escape,ctrl+q", "leave", "leave"),
        Binding("ctrl+c", "stop", "stop", priority=True),
    ]

    def __init__(self, history: Curves, source: int = -1, plain: bool = False) -> None:
        super().__init__()
        self.history = history
        self.stopped = False
        self._source = source
        self._plain = plain
        self._rest = b""
        self._campaign = os.getppid()

    def compose(self) -> ComposeResult:
        """Create the widgets: the search's figures and the key hints."""
        yield Sheet(self._rows, self.colours, "figures")
        yield Hints([(k, w, a) for k, w, a in KEYS], lambda: "", self.colours, self._plain)

    def _rows(self, cells: int, height: int) -> list[Row]:
        """Render the current figures for the given size."""
        return rows(self.history, cells, height, self._plain)

    def on_mount(self) -> None:
        """Start reading figures from the pipe, and checking that the search process is still alive."""
        if not self.is_headless:
            exit_with_terminal()
        if self._source >= 0:
            os.set_blocking(self._source, False)
            asyncio.get_running_loop().add_reader(self._source, self._read)
            self.set_interval(PARENT_SECONDS, self._check)

    def _check(self) -> None:
        """Exit if the search process or the terminal has gone."""
        lost = not self.is_headless and is_terminal_gone()
        if lost or os.getppid() != self._campaign:
            self.exit()

    def _read(self) -> None:
        """Read new figures from the pipe, and exit when it ends."""
        try:
            data = os.read(self._source, CHUNK)
        except BlockingIOError:
            return
        *lines, self._rest = (self._rest + data).split(b"\n")
        if not data or b"" in lines:
            self.exit()
            return
        for line in lines:
            self.take(msgspec.json.decode(line, type=ProgressStats))

    def take(self, figures: ProgressStats) -> None:
        """Add the latest figures and redraw."""
        self.history.add_sample(figures)
        for sheet in self.query(Sheet):  # none yet, if the figures were there before the screen
            sheet.refresh()

    def action_act(self, name: str) -> None:
        """Perform the action that was clicked in the bottom line."""
        getattr(self, f"action_{name}")()

    def action_leave(self) -> None:
        """Close the progress screen. The search itself continues."""
        self.exit()

    def action_stop(self) -> None:
        """Stop the search as Ctrl-C would, so that it reports what it has found."""
        self.stopped = True
        if self._source >= 0:
            os.kill(self._campaign, signal.SIGINT)
        self.exit()


def main() -> None:
    """Run the progress screen, given the pipe's descriptor and a title as arguments."""
    signal.signal(
        signal.SIGINT, signal.SIG_IGN
    )  # a Ctrl-C before the screen is there is the campaign's
    source, title, *options = sys.argv[1:]
    CampaignScreen(Curves(title), int(source), "--ascii" in options).run()


if __name__ == "__main__":
    main()
