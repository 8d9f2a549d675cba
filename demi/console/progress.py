"""Show the progress of a running search on standard error.

It is one live line in a terminal, and a plain line every ten seconds elsewhere. With `--ui` it is a
full screen (`viewer/campaign.py`) in another process, so that the search neither waits for it nor
ends with it. A search's line is drawn only when the caller reports, because a drawing thread would be
forked into the workers.
"""

from __future__ import annotations

import contextlib
import io
import os
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from demi.console.writer import WIDTH, Line, layout, wants_color
from demi.core.formatting import clock, pace, plural
from demi.core.phase import STARTING, work_listeners
from demi.core.quoting import visible
from demi.engine.status import ProgressStats, StatusFile
from demi.webapp.slow_start import listening_to_starts

if TYPE_CHECKING:
    from rich.live import Live


PLAIN_SECONDS = 10.0  # some CI services kill a job that is silent for long

FIRST_SECONDS = 1.0  # the first line comes early, to show that the search is running

LIVE_SECONDS = 0.25

TICK_SECONDS = 2.0

ESTIMATE_RUNS_MIN = 20  # the time of fewer runs is mostly that of starting up

COSTLY_RUN_SECONDS = 5.0  # without the end of a run; a usual cluster's run takes less

STANDARD_ERROR = 2


class ProgressLine:
    """A context manager that shows the text of the latest `update`, at a limited rate.

    If a `status_file` is given, `publish` writes the figures there for the dashboard.
    """

    def __init__(
        self, quiet: bool = False, color: str = "auto", status_file: StatusFile | None = None
    ) -> None:
        """Start the clock for a progress line, which `quiet` hides. `color` is the value of `--color`,
        and `status_file` publishes the figures to a dashboard.
        """
        self._quiet = quiet
        self._status_file = status_file
        self._color = color
        self._live: Live | None = None
        self._started = time.monotonic()
        self._due = self._started + FIRST_SECONDS

    def __enter__(self) -> ProgressLine:
        """Start the live progress line if standard error is a terminal."""
        if not self._quiet and sys.stderr.isatty():
            from rich.console import Console
            from rich.live import Live

            console = Console(
                stderr=True, markup=False, highlight=False, no_color=not self._uses_color()
            )
            self._live = Live("", console=console, transient=True, auto_refresh=False)
            self._live.start()
            self._due = self._started
        return self

    def __exit__(self, *error: object) -> None:
        """Stop the live progress line."""
        if self._live is not None:
            self._live.stop()

    def _uses_color(self) -> bool:
        """Return whether the progress line on standard error is coloured."""
        return wants_color(self._color, sys.stderr)

    @property
    def elapsed(self) -> float:
        """The seconds since this object was created."""
        return time.monotonic() - self._started

    def take_over(self, earlier: ProgressLine) -> None:
        """Continue the schedule of an earlier line, so that replacing it delays no update."""
        self._due = earlier._due

    def update(self, text: str) -> None:
        """Show a text, unless the last one was shown too recently."""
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

    @contextlib.contextmanager
    def ticking(self, text: str) -> Iterator[None]:
        """Show a text and the elapsed time during a block. A thread draws them, so start no workers in it."""
        is_done = threading.Event()

        def tick() -> None:
            while not is_done.wait(TICK_SECONDS):
                self.update(f"{text}  {clock(self.elapsed)}")

        thread = threading.Thread(target=tick, name="demi-progress", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()

    def remark(self, line: Line) -> None:
        """Print a line that stays, for something that should not wait until the end."""
        if self._quiet:
            return
        for row in layout(line):
            if self._live is not None:
                self._live.console.print(row)
            else:
                print(row, file=sys.stderr, flush=True)

    @property
    def is_watched(self) -> bool:
        """Whether a full screen or a dashboard displays the figures."""
        return self._status_file is not None and self._status_file.is_watched

    def publish(self, now: ProgressStats) -> None:
        """Pass the figures of a search to the full screen or the dashboard."""
        if self._status_file is not None:
            self._status_file.update(now)


@contextlib.contextmanager
def report_slow_start(name: str, quiet: bool) -> Iterator[None]:
    """Print progress lines while a web application inside this context is slow to start."""

    def show(cpu_seconds: int) -> None:
        """Print how many CPU seconds the application has spent on starting so far."""
        line = f"fuzz {visible(name)[:40]}  starting, {cpu_seconds} CPU seconds so far\n"
        standard_error.write(line.encode())

    if quiet or sys.__stderr__ is None:
        yield
        return
    # While the application runs, `sys.stderr` and `os.write` are its own.
    with io.FileIO(STANDARD_ERROR, "w", closefd=False) as standard_error, listening_to_starts(show):
        yield


@contextlib.contextmanager
def showing_long_work(is_quiet: Callable[[], bool]) -> Iterator[None]:
    """Print progress lines for what `report_work` announces inside this context."""
    line: ProgressLine | None = None

    def show(text: str) -> None:
        nonlocal line
        line = line or ProgressLine(is_quiet())
        if line.elapsed > TICK_SECONDS:
            line.update(text)

    work_listeners.append(show)
    try:
        yield
    finally:
        work_listeners.pop()


def describe_search(
    name: str, seed: int | None, stats: ProgressStats, phase: str = "", costs: str = ""
) -> str:
    """Return a line such as `fuzz raft  1 240 runs  38/s  61 234 events  seed 1240  0:32 left`.

    `seed` is the search's first seed, or None if its runs do not depend on a seed. `phase` says what it
    is doing if it is not making runs. `costs` are those of a run that has become costly.
    """
    runs = stats.counts["runs"]
    steps = stats.counts["steps"]
    if phase.startswith(f"{STARTING},"):  # It needs the whole line.
        return f"fuzz {clock(stats.seconds)} {phase}"
    if costs:
        return f"fuzz {clock(stats.seconds)} {costs}; {phase or f'run {runs + 1}'}"
    if phase or not runs:
        doing = phase or "making the first run"
        return f"fuzz {name[:16]}  {plural(runs, 'run')}  {doing}  {clock(stats.seconds)}"
    left = f"  {clock(stats.left)} left" if runs >= ESTIMATE_RUNS_MIN and stats.left >= 0 else ""
    rate = pace(runs - stats.earlier_runs, stats.seconds)
    return (
        f"fuzz {name[:16]}  {plural(runs, 'run')}{rate}  {plural(steps, 'event')}"
        f"{'' if seed is None else f'  seed {seed}'}{left}"
    )


END_SECONDS = 5.0  # for the screen to restore the terminal; then it is killed

RESET_TERMINAL = "\x1b[?1049l\x1b[?25h\x1b[?1000l\x1b[?1003l\x1b[?1006l"
"""Switches to the normal screen, shows the cursor, and turns mouse reporting off."""


class Screen(ProgressLine):
    """Shows progress on a full screen. Use it as a context manager around the search."""

    def __init__(
        self,
        title: str,
        quiet: bool,
        color: str,
        plain: bool,
        status_file: StatusFile | None = None,
    ) -> None:
        """Prepare a full-screen display with this `title`, in ASCII if `plain` is set. The other
        arguments are those of `ProgressLine`.
        """
        super().__init__(quiet, color, status_file)
        self._title = title
        self._plain = plain
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1
        self._next_update = 0.0
        self._terminal_modes: list[Any] = []

    def __enter__(self) -> Screen:
        """Save the terminal's modes and start the process that draws the full screen."""
        read_end, self._pipe = os.pipe()
        os.set_blocking(self._pipe, False)  # a screen that hangs must not stop the search
        self._terminal_modes = termios.tcgetattr(sys.stdin.fileno())
        environment = dict(os.environ) if self._uses_color() else {**os.environ, "NO_COLOR": "1"}
        options = ["--ascii"] if self._plain else []
        self._process = subprocess.Popen(
            [sys.executable, "-m", "demi.viewer.campaign", str(read_end), self._title, *options],
            pass_fds=(read_end,),
            env=environment,
        )
        os.close(read_end)
        return self

    def __exit__(self, *error: object) -> None:
        """Leave the full screen, then stop the progress line."""
        self._leave()
        super().__exit__(*error)

    @property
    def is_watched(self) -> bool:
        """Whether the screen is still open. Once it has been closed, the usual line takes over."""
        if self._process is not None and self._process.poll() is not None:
            self._leave()
            super().__enter__()
        return self._process is not None

    def update(self, text: str) -> None:
        """Show a text on the ordinary progress line, but only after the full screen has been closed."""
        if not self.is_watched:
            super().update(text)

    def remark(self, line: Line) -> None:
        """Print a permanent line, but only after the full screen has been closed."""
        if not self.is_watched:  # else it is among the notes of the figures
            super().remark(line)

    def publish(self, now: ProgressStats) -> None:
        """Send the search's figures to the dashboard and, at a limited rate, to the full screen."""

        super().publish(now)
        if now.seconds < self._next_update or not self.is_watched:
            return
        self._next_update = now.seconds + LIVE_SECONDS
        self._send(msgspec.json.encode(now) + b"\n")

    def _send(self, line: bytes) -> None:
        """Write a line to the screen's process, ignoring errors."""
        with contextlib.suppress(OSError):  # full: the screen hangs; closed: it was left
            os.write(self._pipe, line)

    def _leave(self) -> None:
        """Close the screen and restore the terminal, even if the screen's process has crashed."""
        process = self._process
        self._process = None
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
            sys.stderr.write(RESET_TERMINAL)
            sys.stderr.flush()  # or it would arrive after the result, and erase it
        termios.tcsetattr(sys.stdin.fileno(), termios.TCSADRAIN, self._terminal_modes)
