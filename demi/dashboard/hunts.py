"""Processes of this project: hunts, wherever they were started, and questions to targets.

A hunt is `demi fuzz` in a process of its own, so it does what the same command does in a
terminal, and a target that ends its process, or hangs, is no matter to the server.

What would have happened if another event had come first is asked of the target in the same way, one process
for each question, so the server imports no code of the user.

Who starts a hunt runs code, so a target is one that is installed, configured or a file of this project.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from demi.core.errors import DemiError, UsageError, nearest
from demi.core.formatting import plural
from demi.engine.status import running

POINTS_MAX = 240  # of a curve: as many as there are pixels for
OUTPUT_MAX = 20_000  # characters of a hunt's output that are shown; its end says what came out
END_SECONDS = 10.0  # for a hunt to save what it found when the server ends
FILE = re.compile(r"[\w./-]+\.(?:py|toml|ya?ml)(?::\w+)?")
OPTIONS = ("runs", "max-time", "strategy", "seed", "bug")  # of a hunt that is started here


@dataclass(slots=True)
class Curve:
    """What a hunt has told so far.

    points: (seconds, runs, states).  newest: the seconds at which the last new state came.
    """

    points: list[tuple[float, int, int]] = field(default_factory=list)
    newest: float = 0.0

    def take(self, seconds: float, runs: int, states: int) -> None:
        """Newer figures; every second one of the older ones goes when there are too many."""
        if self.points and self.points[-1][0] == seconds:
            return
        if not self.points or states > self.points[-1][2]:
            self.newest = seconds
        if len(self.points) >= POINTS_MAX:
            del self.points[1::2]
        self.points.append((seconds, runs, states))


class Watched:
    """All hunts of the project that run now.  folder: of the findings."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._curves: dict[int, Curve] = {}

    def now(self) -> list[dict[str, Any]]:
        """What the page draws of each."""
        told = []
        for one in running(self._folder):
            figures = one.figures
            curve = self._curves.setdefault(one.pid, Curve())
            counts = figures.counts
            runs = counts.get("runs", counts.get("executions", 0))
            curve.take(figures.seconds, runs, counts.get("states", 0))
            told.append(
                {
                    "pid": one.pid, "title": one.title, "seconds": figures.seconds, "counts": counts,
                    "goals": figures.goals, "left": figures.left, "violations": figures.violations,
                    "points": curve.points, "newest": curve.newest,
                }
            )  # fmt: skip
        for gone in self._curves.keys() - {one["pid"] for one in told}:
            del self._curves[gone]
        return told


@dataclass(frozen=True, slots=True)
class Started:
    """A hunt that was started here.  words: behind `demi fuzz`."""

    number: int
    words: tuple[str, ...]
    process: subprocess.Popen[bytes]
    output: Path

    @property
    def state(self) -> str:
        """`running`, or how it ended."""
        code = self.process.poll()
        ends = {None: "running", 0: "nothing found", 1: "violation found", 130: "stopped"}
        return ends.get(code, f"ended with exit code {code}")

    @property
    def said(self) -> str:
        """The end of what it printed."""
        try:
            return self.output.read_text("utf-8", "replace")[-OUTPUT_MAX:]
        except OSError as error:
            return f"its output cannot be read: {error.strerror}"


class Hunts:
    """Starts and stops hunts in a project.  root: where commands run.  names: the known targets."""

    def __init__(self, root: Path, names: Sequence[str]) -> None:
        self.root = root
        self.names = names
        self.started: list[Started] = []
        self._folder = tempfile.TemporaryDirectory(prefix="demi-serve-")

    def start(self, target: str, chosen: Mapping[str, str]) -> Started:
        """Begin one.  chosen: values of `OPTIONS`; others and empty ones are left out.  Raises UsageError."""
        self._check(target)
        options = [f"--{name}={chosen[name]}" for name in OPTIONS if chosen.get(name)]
        number = len(self.started) + 1
        output = Path(self._folder.name) / f"{number}.txt"
        words = (target, *options)
        with output.open("wb") as file:
            process = subprocess.Popen(
                [sys.executable, "-m", "demi", "--quiet", "--color=never", "fuzz", *words],
                cwd=self.root, stdin=subprocess.DEVNULL, stdout=file, stderr=subprocess.STDOUT,
                start_new_session=True,  # Ctrl-C in the server's terminal is for the server
            )  # fmt: skip
        self.started.append(Started(number, words, process, output))
        return self.started[-1]

    def _check(self, target: str) -> None:
        if target in self.names:
            return
        file = self.root / target.rpartition(":")[0] if ":" in target else self.root / target
        inside = file.resolve().is_relative_to(self.root.resolve())
        if not (FILE.fullmatch(target) and inside and file.is_file()):
            raise UsageError(
                f"no target {target!r} here",
                where="a new hunt",
                remedy=f"a file of this project, or a name: {nearest(target, self.names)}",
            )

    def stop(self, number: int) -> None:
        """As Ctrl-C: what was found is kept.  Raises UsageError."""
        for one in self.started:
            if one.number == number:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(one.process.pid, signal.SIGINT)
                return
        raise UsageError(
            f"no hunt {number} was started here", remedy="stop it where it was started"
        )

    def close(self) -> None:
        """End those that still run."""
        left = [one for one in self.started if one.process.poll() is None]
        for one in left:
            self.stop(one.number)
        for one in left:
            try:
                one.process.wait(END_SECONDS)
            except subprocess.TimeoutExpired:
                one.process.kill()
                one.process.wait()
        self._folder.cleanup()

    @property
    def summary(self) -> str:
        """`2 hunts run`, for the terminal."""
        return (
            f"{plural(sum(one.process.poll() is None for one in self.started), 'hunt')} to be ended"
        )


SECONDS = 60.0  # a replay that takes longer is not waited for


class Answer(msgspec.Struct):
    """events: what could happen instead.  path: the other run.  absent: events that it could not repeat.

    problem: why there is no answer.
    """

    events: list[str] = []
    path: str = ""
    absent: int = 0
    problem: str = ""


class Asker:
    """Asks targets.  root: where their files are found."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._folder = tempfile.TemporaryDirectory(prefix="demi-instead-")
        self.runs: list[tuple[Path, str]] = []  # with what is different in them

    def ask(self, trace: Path, step: int, target: str, hash_seed: str, event: str = "") -> Answer:
        """target: as `--target`, "" for the name in the trace."""
        words = [str(trace.resolve()), str(step), target, self._folder.name, event]
        environment = {**os.environ, **({"PYTHONHASHSEED": hash_seed} if hash_seed else {})}
        try:
            done = subprocess.run(
                [sys.executable, "-m", "demi.dashboard.hunts", *words], cwd=self._root, env=environment,
                stdin=subprocess.DEVNULL, capture_output=True, timeout=SECONDS, check=False,
            )  # fmt: skip
            answer = msgspec.json.decode(done.stdout, type=Answer)
        except subprocess.TimeoutExpired:
            return Answer(problem=f"no answer within {SECONDS:.0f} s")
        except msgspec.MsgspecError:
            return Answer(problem=f"the target ended its process with {done.returncode}")
        if answer.path:
            kept = Path(answer.path).with_name(f"instead-{len(self.runs) + 1}.jsonl")
            self.runs.append((Path(answer.path).replace(kept), f"{event} in place of step {step}"))
        return answer

    def close(self) -> None:
        """Delete the other runs."""
        self._folder.cleanup()


def answered(trace: Path, step: int, target: str, folder: str, event: str) -> Answer:
    """In the process of the target."""
    from demi.console.session import plain_session, subject_of
    from demi.viewer.comparison import choices, opened
    from demi.viewer.target_process import ReplayServer, answer

    session = plain_session()
    server = ReplayServer(lambda path: subject_of(session, path, target), folder, lambda: False)
    _, known = answer(server, ("at", str(trace), step))
    if known.problem:
        return Answer(problem=known.problem)
    possible = choices(opened(trace), step, known)
    if not event:
        return Answer([*possible])
    if event not in possible:
        return Answer(problem=f"{event} cannot happen in place of step {step}")
    _, branch = answer(server, ("what if", str(trace), step, event, possible[event]))
    return Answer([*possible], branch.path, branch.absent, branch.problem)


def main() -> None:
    """`python -m demi.web.hunts TRACE STEP TARGET FOLDER EVENT` prints an `Answer` as JSON.

    What the target prints is no part of it.  EVENT may be empty.  The other run is saved in FOLDER.
    """
    answers = os.dup(1)
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, 1)
    trace, step, target, folder, event = sys.argv[1:]
    try:
        found = answered(Path(trace), int(step), target, folder, event)
    except DemiError as error:
        found = Answer(problem=str(error))
    os.write(answers, msgspec.json.encode(found))


if __name__ == "__main__":
    main()
