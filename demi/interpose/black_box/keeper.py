"""A helper process that kills leftover children when demi dies: `python keeper.py`.

Each line on its standard input is the pid of a process group leader, negated once that has ended. When
the pipe closes, the remaining groups and their descendants are killed.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from typing import IO


class Keeper:
    """A handle on a helper process that kills demi's child processes if demi dies. The helper is started
    on first use.
    """

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None

    def watch(self, pid: int) -> None:
        """Have the keeper kill this child's process group if this process dies."""
        if self._process is None:
            self._process = subprocess.Popen(
                [sys.executable, "-I", __file__],
                stdin=subprocess.PIPE,
                start_new_session=True,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        self._tell(pid)

    def forget(self, pid: int) -> None:
        """Tell the keeper that a child has ended."""
        self._tell(-pid)

    def _tell(self, number: int) -> None:
        """Write one pid line to the keeper."""
        if self._process is not None and self._process.stdin is not None:
            with contextlib.suppress(BrokenPipeError):
                self._process.stdin.write(b"%d\n" % number)
                self._process.stdin.flush()

    def close(self) -> None:
        """Close the keeper's input, and wait for it to exit."""
        process, self._process = self._process, None
        if process is not None:
            assert process.stdin is not None
            with contextlib.suppress(BrokenPipeError):
                process.stdin.close()
            process.wait()


def _main(lines: IO[str]) -> None:
    """Track the pids on the input, and kill those that remain when it ends."""
    watched: dict[int, None] = {}
    for line in lines:
        number = int(line)
        if number > 0:
            watched[number] = None
        else:
            watched.pop(-number, None)
    for pid in watched:
        _end(pid)


def _end(pid: int) -> None:
    """Kill a process group and all descendants of its leader."""
    tree = []
    with contextlib.suppress(
        Exception
    ):  # without psutil, or when it is gone: the group is what is left
        import psutil

        tree = psutil.Process(pid).children(recursive=True)
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)
    for process in tree:
        with contextlib.suppress(Exception):
            process.kill()


if __name__ == "__main__":
    _main(sys.stdin)
