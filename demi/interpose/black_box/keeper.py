"""A helper process that kills leftover children when demi dies: `python keeper.py`.

A line `TICKET PID` on its standard input announces the leader of a process group, and a line `TICKET`
says that the group has ended. When the pipe closes, the remaining groups and their descendants are killed.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from itertools import count
from typing import IO, Any

_GONE_SECONDS = 5.0  # The wait is limited, since a zombie stays if nobody reaps orphans.
_POLL_SECONDS = 0.01


class Keeper:
    """Starts child processes, and has a helper process kill them if demi dies.

    Attributes:
        held: Descriptors that the helper keeps open until the children are gone. Set them before `start`.
    """

    def __init__(self) -> None:
        self.held: Sequence[int] = ()
        self._process: subprocess.Popen[bytes] | None = None
        self._tickets = count()
        self._ticket_by_pid: dict[int, int] = {}

    def start(
        self, command: Sequence[str], prepare: Callable[[], None] | None = None, **options: Any
    ) -> subprocess.Popen[bytes]:
        """Start a command in a session of its own, with these options of `Popen`. Raises OSError.

        The child calls `prepare` before it executes the command.
        """
        self._start_helper()
        ticket = next(self._tickets)

        def begin_child() -> None:
            # The child announces itself, because demi may be killed before `Popen` returns.
            self._tell(f"{ticket} {os.getpid()}")
            if prepare is not None:
                prepare()

        try:
            child = subprocess.Popen(
                command,
                start_new_session=True,
                preexec_fn=begin_child,  # noqa: PLW1509 - takes no lock
                **options,
            )
        except OSError:
            self._tell(f"{ticket}")
            raise
        self._ticket_by_pid[child.pid] = ticket
        return child

    def forget(self, pid: int) -> None:
        """Tell the helper that a child has ended, so that it spares the next process with this id."""
        if pid in self._ticket_by_pid:
            self._tell(f"{self._ticket_by_pid.pop(pid)}")

    def _start_helper(self) -> None:
        """Start the helper, unless this process has one that still runs."""
        if self._process is None or self._process.poll() is not None:
            self.close()
            self._process = subprocess.Popen(
                [sys.executable, "-I", __file__],
                stdin=subprocess.PIPE,
                start_new_session=True,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=self.held,
            )

    def _tell(self, line: str) -> None:
        """Write a line to the helper. This takes no lock, so it is safe between `fork` and `exec`."""
        if self._process is not None and self._process.stdin is not None:
            with contextlib.suppress(BrokenPipeError):
                os.write(self._process.stdin.fileno(), f"{line}\n".encode())

    def close(self) -> None:
        """Close the helper's input, and wait for it to exit."""
        process = self._process
        self._process = None
        if process is not None:
            assert process.stdin is not None
            process.stdin.close()
            process.wait()


def _main(lines: IO[str]) -> None:
    """Track the groups on the input. When it ends, kill those that remain and wait until they are gone."""
    leaders: dict[str, int] = {}
    for line in lines:
        ticket, _, pid = line.strip().partition(" ")
        if pid:
            leaders[ticket] = int(pid)
        else:
            leaders.pop(ticket, None)
    killed = [victim for leader in leaders.values() for victim in _kill_tree(leader)]
    deadline = time.monotonic() + _GONE_SECONDS
    for victim in killed:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            while time.monotonic() < deadline:
                os.kill(victim, 0)
                time.sleep(_POLL_SECONDS)


def _kill_tree(leader: int) -> list[int]:
    """Kill a process group and all descendants of its leader. Return their ids as `os.kill` takes them."""
    tree = []
    # Without psutil, or if the leader has ended, only the group can be found.
    with contextlib.suppress(Exception):
        import psutil

        tree = psutil.Process(leader).children(recursive=True)
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(leader, signal.SIGKILL)
    for process in tree:
        with contextlib.suppress(Exception):
            process.kill()
    return [-leader, *(process.pid for process in tree)]


if __name__ == "__main__":
    _main(sys.stdin)
