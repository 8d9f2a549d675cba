"""Start and watch searches, each in a process of its own.

A search is `demi fuzz`, so it behaves as in a terminal, and a target that crashes or hangs cannot
harm the server, which never imports the user's code. Starting a search runs code, so its target
must be installed, configured, or a file inside the project.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from demi.core.errors import UsageError, nearest
from demi.core.formatting import pace
from demi.dashboard.forms import FormError
from demi.engine.status import list_running_searches

POINTS_MAX = 240  # of a curve: as many as there are pixels for
OUTPUT_MAX = 20_000  # characters of a hunt's output that are shown; its end says what came out
END_SECONDS = 10.0  # for a hunt to save what it found when the server ends
FILE = re.compile(r"[\w./-]+\.(?:py|toml|ya?ml)(?::\w+)?")
MODULE = re.compile(r"\w+(?:\.\w+)*:\w+")
STATES = {
    None: "running",
    0: "nothing new found",
    1: "violation found",
    2: "refused",
    5: "inconclusive",
    130: "stopped",
}
"""By exit code."""
_FINDING = re.compile(r"(?m)^(?:next| {4}) +demi view (\d+)$")
OPTIONS = ("runs", "max-time", "strategy", "seed", "bug")  # of a hunt that is started here


@dataclass(slots=True)
class Curve:
    """The progress of one search over time.

    points: tuples of seconds, runs and states.
    newest: the time at which the last new state was seen.
    """

    points: list[tuple[float, int, int]] = field(default_factory=list)
    newest: float = 0.0

    def take(self, seconds: float, runs: int, states: int) -> None:
        """Add a point. If there are too many, every second one of the older ones is dropped."""
        if self.points and self.points[-1][0] == seconds:
            return
        if not self.points or states > self.points[-1][2]:
            self.newest = seconds
        if len(self.points) >= POINTS_MAX:
            del self.points[1::2]
        self.points.append((seconds, runs, states))


class SearchMonitor:
    """Follows all running searches of a project through their status files in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._curves: dict[int, Curve] = {}

    def now(self) -> list[dict[str, object]]:
        """Return the data that the page draws for each running search."""
        rows = []
        for search in list_running_searches(self._folder):
            figures = search.figures
            curve = self._curves.setdefault(search.pid, Curve())
            counts = figures.counts
            runs = counts.get("runs", counts.get("executions", 0))
            try:  # The clock of the figures stands while a violation is dealt with.
                seconds = round(time.time() - psutil.Process(search.pid).create_time())
            except psutil.NoSuchProcess:
                continue
            curve.take(seconds, runs, counts.get("states", 0))
            rows.append(
                {
                    "pid": search.pid,
                    "title": search.title,
                    "phase": search.phase,
                    "seconds": seconds,
                    "runs": runs,
                    "pace": pace(runs - figures.earlier_runs, figures.seconds).strip(),
                    "states": counts.get("states", 0),
                    "left": figures.left,
                    "violations": figures.violations,
                    "points": curve.points,
                    "newest": curve.newest,
                }
            )
        for gone in self._curves.keys() - {search["pid"] for search in rows}:
            del self._curves[gone]
        return rows


@dataclass(frozen=True, slots=True)
class StartedSearch:
    """A search that the dashboard has started. `words` are the arguments of `demi fuzz`."""

    number: int
    words: tuple[str, ...]
    process: subprocess.Popen[bytes]
    output: Path

    @property
    def state(self) -> str:
        """The text `running`, or how the search ended."""
        code = self.process.poll()
        return STATES.get(code, f"ended with exit code {code}")

    @property
    def findings(self) -> list[int]:
        """The numbers of the findings that the search's output offers to view."""
        return sorted({*map(int, _FINDING.findall(self.output_text))})

    @property
    def output_text(self) -> str:
        """The end of the search's output."""
        try:
            return self.output.read_text("utf-8", "replace")[-OUTPUT_MAX:]
        except OSError as error:
            return f"its output cannot be read: {error.strerror}"


class Hunts:
    """Starts and stops searches in the directory `root`. `names` are the known targets."""

    def __init__(self, root: Path, names: Sequence[str]) -> None:
        self.root = root
        self.names = names
        self.started: list[StartedSearch] = []
        self._folder = tempfile.TemporaryDirectory(prefix="demi-serve-")
        self._starting = threading.Lock()  # Each request has a thread of its own.

    def start(self, target: str, chosen: Mapping[str, str]) -> StartedSearch:
        """Start a search with the non-empty `OPTIONS` among `chosen`. Raise UsageError."""
        self._check(target)
        options = [f"--{name}={chosen[name]}" for name in OPTIONS if chosen.get(name)]
        words = (target, *options)
        with self._starting:
            for search in self.started:
                if search.words == words and search.process.poll() is None:
                    remedy = "stop it, or change a value such as the seed"
                    raise FormError("this search is running already", remedy=remedy)
            return self._spawn(words)

    def _spawn(self, words: tuple[str, ...]) -> StartedSearch:
        number = len(self.started) + 1
        output = Path(self._folder.name) / f"{number}.txt"
        with output.open("wb") as file:
            process = subprocess.Popen(
                [sys.executable, "-m", "demi", "--quiet", "--color=never", "fuzz", *words],
                cwd=self.root,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # Ctrl-C in the server's terminal is for the server
            )
        self.started.append(StartedSearch(number, words, process, output))
        return self.started[-1]

    def _check(self, target: str) -> None:
        """Raise UsageError unless the target is a known name or a file inside the project."""
        if target in self.names:
            return
        file = self.root / target.rpartition(":")[0] if ":" in target else self.root / target
        is_module = bool(MODULE.fullmatch(target)) and not FILE.fullmatch(target)
        if is_module:
            file = self.root / f"{target.partition(':')[0].replace('.', '/')}.py"
        inside = file.resolve().is_relative_to(self.root.resolve())
        if not ((is_module or FILE.fullmatch(target)) and inside and os.path.isfile(file)):
            raise UsageError(
                f"there is no target {target!r} in this project",
                where="a new search",
                remedy=f"give a file of this project or a known name: {nearest(target, self.names)}",
            )

    def stop(self, number: int) -> None:
        """Interrupt a search as Ctrl-C does, so that it keeps what it has found. Raise UsageError."""
        for search in self.started:
            if search.number == number:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(search.process.pid, signal.SIGINT)
                return
        raise UsageError(
            f"search {number} was not started here", remedy="stop it where it was started"
        )

    def close(self) -> None:
        """Stop all searches that are still running."""
        left = [search for search in self.started if search.process.poll() is None]
        for search in left:
            self.stop(search.number)
        for search in left:
            try:
                search.process.wait(END_SECONDS)
            except subprocess.TimeoutExpired:
                search.process.kill()
                search.process.wait()
        self._folder.cleanup()
