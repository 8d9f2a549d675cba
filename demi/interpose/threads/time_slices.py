"""Preempt a thread that never waits, as the interpreter does, so that the others can run.

A script that provokes a race often calls a library in an endless loop, or spins until a flag is set.
Such a thread is made to wait whenever it has executed a number of statements. That costs time and cuts
a long computation short at the step limit, so a search uses it only if an ordinary run gets stuck.
"""

from __future__ import annotations

from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import CURRENT, SLICED, Task
from demi.interpose.threads.kernel import exit_thread, kernel
from demi.interpose.threads.watchdog import stop_running

MIN_SLICE_STATEMENTS = 100
_LENGTH_STRIDE = 37
_LENGTH_SPREAD = 101
"""The lengths of slices vary by this pattern, so that they do not all end at one statement of a loop."""
PAUSE_SECONDS = 0.005
"""How long a thread waits after the first slices of its node: CPython's switch interval."""
SLICES_PER_DOUBLING = 8
MAX_PAUSE_SECONDS = 1.0
"""Later pauses are longer, so that a run reaches the timers of other threads within its step limit."""
MAX_LONELY_SLICES = 60
"""A thread is stuck after so many slices in a row during which no other thread could have run."""


def end_slice(task: Task) -> None:
    """Make the running thread wait, because it has used up its time slice."""
    host = task.host
    if CURRENT.dying:
        exit_thread()
    if collecting:
        return
    task.lonely_slices = 0 if host.is_starving(task) else task.lonely_slices + 1
    if task.lonely_slices > MAX_LONELY_SLICES:
        stop_running("never waits")
    host.slices += 1
    host.slice_length = MIN_SLICE_STATEMENTS + host.slices * _LENGTH_STRIDE % _LENGTH_SPREAD
    doublings = min(host.slices // SLICES_PER_DOUBLING, 10)
    kernel().block(min(PAUSE_SECONDS * 2**doublings, MAX_PAUSE_SECONDS), SLICED)
