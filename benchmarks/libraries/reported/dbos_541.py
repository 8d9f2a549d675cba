"""DBOS #541: two processes that share a SQLite file both run the same enqueued workflow."""

import os
import sys

import demi

RUNNERS = demi.Server(
    f"{sys.executable} programs/workflows.py",
    environment={"PYTHONPATH": os.environ.get("PYTHONPATH", "")},
)
target = demi.processes("dbos_541", {"box": RUNNERS}, steps=100)


@target.invariant
def each_workflow_runs_once(view):
    runs = [line for line in view.printed("box") if line.startswith("ran ")]
    return next((f"{line} twice" for line in runs if runs.count(line) > 1), None)
