"""Threads that only run, of programs that block the signal which would say so (SIGXCPU), such as MongoDB.

The kernel counts how often a thread has waited, and one that is stopped for a call has.  So a thread that has
used seconds of processor time since the last count made no call, and is stopped by a signal that nobody
blocks.

Not here: what follows then (`stops.py`, `spinning.py`).
"""

from __future__ import annotations

import os
import re
import signal
import threading
from contextlib import suppress
from time import sleep

from demi.interpose.processes.launch import BUSY_SECONDS
from demi.interpose.processes.ptrace import NUMBERS, libc
from demi.interpose.processes.signals import bit

_STATUS = re.compile(
    rb"State:\t(\w).*\nTracerPid:\t(\d+)\n.*\nSigBlk:\t(\w+)\n.*\nvoluntary_ctxt_switches:\t(\d+)",
    re.S,
)


class _Watch(threading.Thread):
    """Looks at processes with several threads.  stopped: threads that it has stopped, each taken out once."""

    def __init__(self) -> None:
        super().__init__(name="demi-watch", daemon=True)
        self.processes: set[int] = set()
        self.stopped: set[int] = set()

    def run(self) -> None:
        known: dict[int, tuple[int, int]] = {}  # thread -> (waits, processor time then)
        while True:
            sleep(1)
            now = {}
            for pid in [*self.processes]:
                try:
                    threads = [int(name) for name in os.listdir(f"/proc/{pid}/task")]
                except OSError:
                    self.processes.discard(pid)
                    continue
                for tid in threads:
                    found = _only_runs(pid, tid)
                    if found is None:
                        continue
                    begun = known.get(tid, found)
                    now[tid] = begun if begun[0] == found[0] else found
                    if found[1] - now[tid][1] > BUSY_SECONDS * 1_000_000_000:
                        self.stopped.add(tid)
                        libc().syscall(NUMBERS["tgkill"], pid, tid, signal.SIGSTOP)
                        del now[tid]
            known = now


def _only_runs(pid: int, tid: int) -> tuple[int, int] | None:
    """How often a thread has waited, and its processor time in nanoseconds.

    None for one that does not run, hears the signal, is gone, or is not ours.
    """
    with suppress(OSError):
        with open(f"/proc/{pid}/task/{tid}/status", "rb") as file:
            found = _STATUS.search(file.read())
        if found is None or found[1] != b"R" or int(found[2]) != os.getpid():
            return None
        if int(found[3], 16) & bit(signal.SIGXCPU):
            with open(f"/proc/{pid}/task/{tid}/schedstat", "rb") as file:
                return int(found[4]), int(file.read().split()[0])
    return None


_watch = _Watch()


def watch(pid: int) -> None:
    """Look at the threads of a process from now on."""
    global _watch  # noqa: PLW0603 - a fork of this process has no threads
    if not _watch.is_alive():
        _watch = _Watch()
        _watch.start()
    _watch.processes.add(pid)


def was_stopped(tid: int) -> bool:
    """Was it stopped since it only runs?  True once."""
    found = tid in _watch.stopped
    _watch.stopped.discard(tid)
    return found
