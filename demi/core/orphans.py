"""Reap the ended processes of runs whose parents have ended before them.

They would go to the machine's first process, which in a container often reaps nothing. So demi adopts them.
It waits only for those that it knows, since others may be awaited by `subprocess`.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

_PR_SET_CHILD_SUBREAPER = 36
_ANY_KIND_OF_CHILD = 0x40000000  # __WALL
_DYING_SECONDS = 0.5
_POLL_SECONDS = 0.005


class _Status(NamedTuple):
    is_zombie: bool
    start_time: bytes
    """It tells a process from a later one with the same id."""


def _read_status(pid: int) -> _Status | None:
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
        return _Status(fields[0] == b"Z", fields[19])
    except OSError, IndexError:
        return None


def _list_descendants(pid: int) -> Iterator[int]:
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children", "rb") as file:
                children = [*map(int, file.read().split())]
            for child in children:
                yield child
                yield from _list_descendants(child)


class Orphans:
    """The processes that this one may have to reap."""

    def __init__(self) -> None:
        self._is_allowed = False
        self._adopter = 0
        self._expected: dict[int, bytes] = {}

    def allow_adoption(self) -> None:
        """Declare that this process is demi's own. That of a library's caller is left as it is."""
        self._is_allowed = sys.platform == "linux"

    def adopt(self) -> None:
        """Become the parent of all descendants that lose theirs from now on, if that is allowed."""
        if self._is_allowed and self._adopter != os.getpid():
            import ctypes

            ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            self._adopter = os.getpid()
            self._expected = {}

    def expect(self, pid: int) -> None:
        """Note a process that has ended or is about to, unless it is gone already."""
        if self._adopter and (status := _read_status(pid)):
            self.reap()
            self._expected[pid] = status.start_time

    def reap(self) -> None:
        """Reap the expected processes that have become zombies of this one."""
        for pid, start_time in [*self._expected.items()]:
            status = _read_status(pid)
            if status is None or status.start_time != start_time:
                self._expected.pop(pid, None)
            elif status.is_zombie:
                with suppress(ChildProcessError):  # Its parent still lives.
                    os.waitpid(pid, os.WNOHANG | _ANY_KIND_OF_CHILD)

    @contextmanager
    def outliving(self, workers: Iterable[int]) -> Iterator[None]:
        """Reap the descendants of the workers that are killed within this context."""
        found = [pid for worker in workers if self._adopter for pid in _list_descendants(worker)]
        self._expected |= {pid: status.start_time for pid in found if (status := _read_status(pid))}
        yield
        end = time.monotonic() + _DYING_SECONDS
        while self._expected.keys() & found and time.monotonic() < end:
            time.sleep(_POLL_SECONDS)
            self.reap()


orphans = Orphans()
