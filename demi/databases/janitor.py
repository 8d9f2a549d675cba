"""Remove a database copy even if the process that made it is killed."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress


class Janitor:
    """A child process that runs `action` once: on `clean_up`, or when its parent is gone."""

    def __init__(self, action: Callable[[], object]) -> None:
        """Fork a detached child that waits for its pipe from this process to close, and then runs
        `action`.
        """
        self._action = action
        watched, self._held = os.pipe()
        self._pid = os.fork()
        if self._pid:
            os.close(watched)
            return
        try:
            os.setsid()  # A signal to the parent's process group must not reach it.
            # It has its parent's name, so `pkill` reaches it too.
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, signal.SIG_IGN)
            os.dup2(watched, 0)
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, 1)
            os.dup2(null, 2)
            os.closerange(3, os.sysconf("SC_OPEN_MAX"))
            os.read(0, 1)
            action()
        finally:
            os._exit(0)

    def clean_up(self) -> None:
        """Run the action now and wait for its end."""
        if self._pid:
            with suppress(BrokenPipeError):
                os.write(self._held, b"!")
            os.close(self._held)
            pid = self._pid
            self._pid = 0
            if os.waitpid(pid, 0)[1]:  # Somebody has killed it.
                with suppress(Exception):
                    self._action()
