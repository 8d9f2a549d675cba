"""Ask a target what else could happen at a step, in a process of its own, and keep the other runs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from demi.confinement.scope import own_process
from demi.core.conversion import convert
from demi.core.errors import DemiError, TargetRequiredError, UsageError

if TYPE_CHECKING:
    from demi.export.html import Experiment

PREFIX = "what-if-"
SECONDS = 60.0  # a replay that takes longer is not waited for


class Answer(msgspec.Struct):
    """The result of a what-if question.

    events: the events that could replace the step.
    path: the file of the alternative run.
    absent: the number of recorded events that could not happen in it.
    problem: why there is no result, if there is none.
    """

    events: list[str] = []
    path: str = ""
    absent: int = 0
    problem: str = ""


class KeptRun(NamedTuple):
    """One side of an experiment. `target` is its value of `--target`."""

    path: Path
    title: str
    target: str
    experiment: Experiment | None = None
    """How it was made, if it is the changed side."""


class WhatIfRunner:
    """Runs what-if queries for the targets in the directory `root`, and keeps the alternative runs."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._folder = tempfile.TemporaryDirectory(prefix="demi-instead-")
        self._runs: dict[str, KeptRun] = {}

    def ask(self, trace: Path, step: int, target: str, hash_seed: str, event: str = "") -> Answer:
        """Ask in a new process. `target` is the value of `--target`, or "" for the trace's own."""
        words = [str(trace.resolve()), str(step), target, self._folder.name, event]
        environment = {**os.environ, **({"PYTHONHASHSEED": hash_seed} if hash_seed else {})}
        try:
            done = subprocess.run(
                [sys.executable, "-m", "demi.dashboard.what_if", *words],
                cwd=self._root,
                env=environment,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=SECONDS,
                check=False,
            )
            return convert(msgspec.json.decode(done.stdout), Answer)
        except subprocess.TimeoutExpired:
            return Answer(
                problem=f"no answer within {SECONDS:.0f} s; ask with demi what-if instead"
            )
        except msgspec.MsgspecError:
            ending = f"the target's process exited with code {done.returncode}"
            return Answer(problem=f"{ending}; demi what-if shows its output")

    def keep(self, run: KeptRun) -> str:
        """Copy a run, and return its name. That depends on its content, so no link ever shows another."""
        name = PREFIX + sha256(run.title.encode() + run.path.read_bytes()).hexdigest()[:16]
        copy = Path(self._folder.name, name + "".join(run.path.suffixes[-2:]))
        self._runs[name] = run._replace(path=shutil.copyfile(run.path, copy))
        return name

    def find(self, name: str) -> KeptRun:
        """Return a kept run. Raise UsageError if an earlier server has made it."""
        if name not in self._runs:
            raise UsageError(
                "this link has expired, since an experiment lasts only as long as demi serve runs",
                remedy="open the finding, and ask again what else could happen at that step",
            )
        return self._runs[name]

    def close(self) -> None:
        """Delete the alternative runs."""
        self._folder.cleanup()


def answer_question(trace: Path, step: int, target: str, folder: str, event: str) -> Answer:
    """Answer a what-if question. This runs in the target's process."""
    from demi.console.messages import command
    from demi.console.session import plain_session, read_trace_header, subject_of
    from demi.viewer.comparison import choices, open_trace
    from demi.viewer.target_process import ReplayServer, answer

    session = plain_session()
    server = ReplayServer(lambda path: subject_of(session, path, target), folder, lambda: False)
    try:
        session.project.load_recorded(read_trace_header(trace), target)
    except TargetRequiredError:  # Its advice names an option that the server does not have.
        words = command("what-if", os.path.relpath(trace), "--at", step, "--target", "FILE")
        return Answer(
            problem=f"this trace does not say where its target is; in a terminal, run {words}"
        )
    _, known = answer(server, ("at", str(trace), step))
    if known.problem:
        return Answer(problem=known.problem)
    possible = choices(open_trace(trace), step, known)
    if not event:
        return Answer([*possible])
    if event not in possible:
        return Answer(problem=f"{event} cannot happen in place of step {step}")
    _, branch = answer(server, ("what if", str(trace), step, event, possible[event]))
    return Answer([*possible], branch.path, branch.absent, branch.problem)


def main() -> None:
    """Print an `Answer` as JSON, for `python -m demi.dashboard.what_if TRACE STEP TARGET FOLDER EVENT`.

    The target's own output is discarded. EVENT may be empty. The alternative run is saved in
    FOLDER.
    """
    own_process()  # Only then is an application confined when it is loaded.
    answers = os.dup(1)
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, 1)
    trace, step, target, folder, event = sys.argv[1:]
    try:
        found = answer_question(Path(trace), int(step), target, folder, event)
    except DemiError as error:
        found = Answer(problem=str(error))
    os.write(answers, msgspec.json.encode(found))


if __name__ == "__main__":
    main()
