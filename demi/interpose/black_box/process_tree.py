"""Inspect and kill real process trees.

On one machine, a thread that receives bytes is runnable before the `send` returns. Two equal snapshots
of /proc with every thread asleep therefore mean that the processes are idle. Without /proc, a short
silence is taken to mean the same.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import psutil

LOOK_SECONDS = 0.0005  # between two looks
LOOK_SECONDS_MAX = 0.01  # at programs that work on
QUIET_SECONDS = 0.02  # without /proc
GONE_SECONDS = 1.0  # to wait for what was killed
_PROC = Path("/proc")


def sample_cpu_use(pid: int) -> object:
    """Return a snapshot of the CPU use of all threads in a process tree, or None while one is running."""
    if not _PROC.is_dir():
        time.sleep(QUIET_SECONDS)
        return "quiet"
    found = []
    pids = [f"{pid}"]
    try:
        for process in pids:
            for task in sorted(os.listdir(f"/proc/{process}/task")):
                place = f"/proc/{process}/task/{task}"
                state = _read(f"{place}/stat").rpartition(")")[2].split()[0]
                if state not in "SITZ":  # asleep, idle, suspended or gone
                    return None
                found.append((task, _read(f"{place}/schedstat")))
                pids += _read(f"{place}/children").split()
    except OSError:
        return None
    return found


def pause(before: float, looked: object) -> float:
    """Return the delay before the next poll, which grows while the programs are busy."""
    return LOOK_SECONDS if looked is not None else min(1.5 * before, LOOK_SECONDS_MAX)


class Patience:
    """A timeout for process trees that does not count their time waiting for a CPU."""

    def __init__(self, seconds: float, *leaders: int) -> None:
        """Start a timeout of `seconds` for the process trees below `leaders`."""
        self._leaders = leaders
        self._end = time.monotonic() + seconds
        self._late = self._end - 0.9 * seconds  # until then nothing is read: most waiting is short
        self._held: float | None = None

    def has_expired(self) -> bool:
        """Return whether the timeout has expired. Call this repeatedly."""
        now = time.monotonic()
        if now >= self._late and self._held is None:
            self._held = _longest_cpu_wait(self._leaders)
        if now < self._end or self._held is None:
            return False
        before = self._held
        self._held = max(self._held, _longest_cpu_wait(self._leaders))
        self._end += self._held - before
        return time.monotonic() >= self._end


def _longest_cpu_wait(leaders: Sequence[int]) -> float:
    """Return the longest time that any thread of these process trees has waited for a CPU."""
    longest = 0
    pids = [f"{pid}" for pid in leaders]
    for process in pids:
        with contextlib.suppress(OSError):  # it ended, or there is no /proc
            for task in os.listdir(f"/proc/{process}/task"):
                place = f"/proc/{process}/task/{task}"
                longest = max(longest, int(_read(f"{place}/schedstat").split()[1]))
                pids += _read(f"{place}/children").split()
    return longest / 1e9


def _read(path: str) -> str:
    """Read a small file of /proc, three times faster than `open` would."""
    file = os.open(path, os.O_RDONLY)
    try:
        return os.read(file, 1 << 16).decode("utf-8", "replace")
    finally:
        os.close(file)


def tree_of(pid: int) -> list[psutil.Process]:
    """Return a process and its living descendants."""
    try:
        top = psutil.Process(pid)
        return [top, *top.children(recursive=True)]
    except psutil.Error:
        return []


def end_tree(leader: subprocess.Popen[bytes]) -> None:
    """Kill a child that leads a group, the group and all its descendants; wait until they are gone."""
    tree = tree_of(leader.pid)
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(leader.pid, signal.SIGKILL)
    for process in tree:
        with contextlib.suppress(psutil.Error):
            process.kill()
    leader.wait()
    psutil.wait_procs(tree, timeout=GONE_SECONDS)
    await_group(leader.pid)


def await_group(group: int) -> None:
    """Wait until killed orphans of a process group are gone (as zombies they may stay)."""
    end = time.monotonic() + GONE_SECONDS
    with contextlib.suppress(ProcessLookupError, PermissionError):
        while time.monotonic() < end:
            os.killpg(group, 0)
            time.sleep(LOOK_SECONDS)


def free_port() -> int:
    """Return a loopback TCP port that is currently free."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port
