"""Progress while a search runs.

Progress is for a person who waits, so it goes to stderr in every mode and nothing ever
depends on it.  It is one live line on a terminal, a plain line every ten seconds elsewhere, or with `--ui` a
full screen (`demi/viewer/campaign.py`), which is another process that owns the terminal, so the work neither
waits for it nor ends with it.  The line is drawn when the caller reports: a drawing thread would be forked
into the workers of a hunt.

`demi serve` shows the same figures: it makes a folder, and a campaign looks whether that is there and writes
one small file, so neither has to know of the other.  A file whose process is gone says nothing.  Not here:
what a search says at its end."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import termios
import time
from typing import TYPE_CHECKING, Any

import msgspec

from demi.console.writer import WIDTH, Line, layout, wants_color
from demi.core.formatting import clock, count, pace
from demi.core.quoting import visible
from demi.engine.status import ProgressStats, StatusFile

if TYPE_CHECKING:
    from rich.live import Live


PLAIN_SECONDS = 10.0  # a log that says nothing for long is killed by some services

FIRST_SECONDS = 1.0  # the first line comes early: it is alive

LIVE_SECONDS = 0.25


class ProgressLine:
    """A context manager; `tell(text)` as often as you like.  reporter: gets the figures as well."""

    def __init__(
        self, quiet: bool = False, color: str = "auto", reporter: StatusFile | None = None
    ) -> None:
        self._quiet = quiet
        self._reporter = reporter
        self._color = color
        self._live: Live | None = None
        self._started = time.monotonic()
        self._due = self._started + FIRST_SECONDS

    def __enter__(self) -> ProgressLine:
        if not self._quiet and sys.stderr.isatty():
            from rich.console import Console
            from rich.live import Live

            console = Console(
                stderr=True, markup=False, highlight=False, no_color=not self._colored()
            )
            self._live = Live("", console=console, transient=True, auto_refresh=False)
            self._live.start()
            self._due = self._started
        return self

    def __exit__(self, *error: object) -> None:
        if self._live is not None:
            self._live.stop()
        if self._reporter is not None:
            self._reporter.remove()

    def _colored(self) -> bool:
        return wants_color(self._color, sys.stderr)

    @property
    def elapsed(self) -> float:
        """Seconds since it was made."""
        return time.monotonic() - self._started

    def update(self, text: str) -> None:
        """Show `text` now if it is time to."""
        now = time.monotonic()
        if self._quiet or now < self._due:
            return
        self._due = now + (LIVE_SECONDS if self._live is not None else PLAIN_SECONDS)
        line = visible(text)[: WIDTH - 1]
        if self._live is not None:
            from rich.text import Text

            self._live.update(Text(line, no_wrap=True), refresh=True)
        else:
            print(line, file=sys.stderr, flush=True)

    def remark(self, line: Line) -> None:
        """Say, in rows that stay, what whoever waits should know before the end."""
        if self._quiet:
            return
        for row in layout(line):
            if self._live is not None:
                self._live.console.print(row)
            else:
                print(row, file=sys.stderr, flush=True)

    @property
    def watched(self) -> bool:
        """Does somebody look at the figures?"""
        return self._reporter is not None and self._reporter.is_watched

    def publish(self, now: ProgressStats) -> None:
        """Where a campaign stands, for a full screen or a web page."""
        if self._reporter is not None:
            self._reporter.update(now)


def describe_search(name: str, seed: int, stats: ProgressStats) -> str:
    """Return a line such as `fuzz raft  1 240 runs  38/s  61 234 steps  seed 1240  0:32 left`."""
    runs, steps = stats.counts["runs"], stats.counts["steps"]
    left = f"  {clock(stats.left)} left" if runs and stats.left >= 0 else ""
    return (
        f"fuzz {name[:16]}  {count(runs)} runs{pace(runs, stats.seconds)}  {count(steps)} steps  "
        f"seed {seed}{left}"
    )


END_SECONDS = 5.0  # for the screen to give the terminal back; then it is ended and we do it

LEAVE = "\x1b[?1049l\x1b[?25h\x1b[?1000l\x1b[?1003l\x1b[?1006l"

"""The usual screen, cursor, no mouse."""


class Screen(ProgressLine):
    """Progress with a screen.  Used as a context manager around the work."""

    def __init__(
        self, title: str, quiet: bool, color: str, plain: bool, reporter: StatusFile | None = None
    ) -> None:
        super().__init__(quiet, color, reporter)
        self._title = title
        self._plain = plain
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1
        self._next = 0.0
        self._before: list[Any] = []

    def __enter__(self) -> Screen:
        theirs, self._pipe = os.pipe()
        os.set_blocking(self._pipe, False)  # a screen that hangs may not stop the work
        self._before = termios.tcgetattr(sys.stdin.fileno())
        environment = dict(os.environ) if self._colored() else {**os.environ, "NO_COLOR": "1"}
        words = ["--ascii"] if self._plain else []
        self._process = subprocess.Popen(
            [sys.executable, "-m", "demi.viewer.campaign", str(theirs), self._title, *words],
            pass_fds=(theirs,), env=environment,
        )  # fmt: skip
        os.close(theirs)
        return self

    def __exit__(self, *error: object) -> None:
        self._leave()
        super().__exit__(*error)

    @property
    def watched(self) -> bool:
        """Is the screen there?  When it has just gone, the usual line comes."""
        if self._process is not None and self._process.poll() is not None:
            self._leave()
            super().__enter__()
        return self._process is not None

    def update(self, text: str) -> None:
        if not self.watched:
            super().update(text)

    def remark(self, line: Line) -> None:
        if not self.watched:  # else it is among the notes of the figures
            super().remark(line)

    def publish(self, now: ProgressStats) -> None:

        super().publish(now)
        if now.seconds < self._next or not self.watched:
            return
        self._next = now.seconds + LIVE_SECONDS
        self._send(msgspec.json.encode(now) + b"\n")

    def _send(self, line: bytes) -> None:
        with contextlib.suppress(OSError):  # full: the screen hangs; closed: it was left
            os.write(self._pipe, line)

    def _leave(self) -> None:
        """The terminal as it was, whatever became of the screen."""
        process, self._process = self._process, None
        if process is None:
            return
        self._send(b"\n")
        try:
            process.wait(END_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        os.close(self._pipe)
        if process.returncode:
            sys.stderr.write(LEAVE)
            sys.stderr.flush()  # else it would come behind the answer, and take that away
        termios.tcsetattr(sys.stdin.fileno(), termios.TCSADRAIN, self._before)
