"""Run a command of demi, and append a line to a file for each run that it makes.

    python benchmarks/findings/run_log.py LOG fuzz cluster.py -j 1

A line is JSON, with the run's purpose, its steps, and the CPU seconds of demi and its servers: in all, for
cold starts, and for checkpoints. `callers` has the functions of demi that have asked for the run. It measures
the demi of the interpreter that runs it, so it also serves for another release.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree

PURPOSES = {
    "preparation": ("_measure_start", "_with_control", "pilot.py", "failover.py", "survey.py"),
    "calibration": ("calibration.py",),
    "lines": ("run_code.py", "new_lines.py", "handlers.py", "changes.py"),
    "leads": ("minimizer/clusters/steps.py",),
    "repetition": (
        "fuzzer/record.py",
        "scheduler/replay.py",
        "is_repeatable",
        "first_run",
        "_record_result",
        "record_run",
    ),
    "candidate": ("minimizer/",),
    "variation": ("_run_variation",),
}
"""The first purpose counts of which a file or a function is on the stack. Any other run is a search's."""


def read_seconds() -> float:
    return cpu_seconds_of_tree(os.getpid())


def list_callers() -> list[str]:
    frame = sys._getframe(2)
    callers = []
    while frame is not None:
        _, is_of_demi, path = frame.f_code.co_filename.rpartition("/demi/")
        if is_of_demi:
            callers.append(f"{path}:{frame.f_code.co_name}")
        frame = frame.f_back
    return callers


def find_purpose(callers: list[str]) -> str:
    stack = " ".join(callers)
    return next(
        (name for name, marks in PURPOSES.items() if any(m in stack for m in marks)), "search"
    )


def measure_runs(log: str) -> None:
    from demi.interpose.processes.checkpoints.branching import BranchingWorld
    from demi.interpose.processes.world import ProcessWorld
    from demi.scheduler import execute as module

    parts = Counter[str]()
    execute = module.execute

    def count_as(part: str, function: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(function)
        def counted(*arguments: Any, **options: Any) -> Any:
            before = read_seconds()
            try:
                return function(*arguments, **options)
            finally:
                parts[part] += max(0.0, read_seconds() - before)

        return counted

    def logged(*arguments: Any, **options: Any) -> Any:
        session = options.get("session")
        earlier = session.steps if session is not None and session.begun else 0
        parts.clear()
        steps = 0
        try:
            outcome = count_as("seconds", execute)(*arguments, **options)
            steps = outcome.steps - earlier
            return outcome
        finally:
            callers = list_callers()
            row = {"purpose": find_purpose(callers), "steps": steps, **parts, "callers": callers}
            with open(log, "a") as file:
                print(json.dumps({**row, "is_new": not earlier}), file=file)

    ProcessWorld.reset = count_as("start", ProcessWorld.reset)
    BranchingWorld._take_checkpoint = count_as("checkpoints", BranchingWorld._take_checkpoint)
    for loaded in [*sys.modules.values()]:
        if vars(loaded).get("execute") is execute:
            loaded.execute = logged


def follow_child_commands(log: str) -> None:
    """`demi again` makes its runs in another process."""
    start = subprocess.Popen.__init__

    def start_logged(process: Any, words: Any, *arguments: Any, **options: Any) -> None:
        if isinstance(words, list) and words[1:4] == ["-P", "-m", "demi"]:
            words = [words[0], os.path.abspath(__file__), log, *words[4:]]
        start(process, words, *arguments, **options)

    subprocess.Popen.__init__ = start_logged


if __name__ == "__main__":
    from demi.cli.main import run

    path = os.path.abspath(sys.argv.pop(1))
    measure_runs(path)
    follow_child_commands(path)
    run()
