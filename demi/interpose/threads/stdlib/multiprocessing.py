"""Replace `_multiprocessing`, so that the locks and semaphores of `multiprocessing` work for threads.

Libraries such as tqdm take them in case the program forks. A node has no child processes, so they
only have to exclude its own threads.
"""

from __future__ import annotations

import importlib

from demi.interpose.python.locks import BaseLock
from demi.interpose.python.patching import StubModule
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.stdlib.threading import Lock, get_ident

RECURSIVE_MUTEX = 0
"""The `kind` of a `SemLock` that its owner may acquire again."""


class SemLock:
    """A counting semaphore or recursive lock, with the interface of `_multiprocessing.SemLock`.

    Its state is a `Lock` and plain numbers, which are restored between runs like the program's own.
    """

    SEM_VALUE_MAX = 2**31 - 1
    handle = 0
    name = None
    """Without a name, `multiprocessing` starts no process to clean up after it."""

    def __init__(self, kind: int, value: int, maxvalue: int, name: str, unlink: bool) -> None:
        if value < 0:
            raise ValueError("semaphore initial value must be >= 0")
        self.kind = kind
        self.maxvalue = maxvalue
        self._value = value
        self._depth = 0
        self._owner = 0
        self._exhausted = Lock(is_internal=True)  # It is held while the value is 0.
        self._exhausted.load(value == 0)

    def acquire(self, block: bool = True, timeout: float | None = None) -> bool:
        """Take one unit. Return False if there is none, at once or after `timeout` seconds."""
        if self.kind == RECURSIVE_MUTEX and self._is_mine():
            self._depth += 1
            return True
        seconds = -1 if timeout is None or not block else max(0.0, timeout)
        if not self._exhausted.acquire(block, seconds):
            return False
        self._value, self._depth, self._owner = self._value - 1, self._depth + 1, get_ident()
        if self.maxvalue > 1:
            self._exhausted.owner = None  # Any thread may release it, so waiting is no deadlock.
        if self._value:
            BaseLock.release(self._exhausted)  # Unlike `Lock.release`, this is no preemption point.
        return True

    def release(self) -> None:
        """Give one unit back. Raises as CPython does if there is none to give back."""
        if CURRENT.dying:
            return
        if self.kind == RECURSIVE_MUTEX:
            if not self._is_mine():
                raise AssertionError("attempt to release recursive lock not owned by thread")
            if self._depth > 1:
                self._depth -= 1
                return
        elif self._value >= self.maxvalue:
            raise ValueError("semaphore or lock released too many times")
        self._value, self._depth = self._value + 1, self._depth - 1
        if self._value == 1:
            self._exhausted.release()

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *error: object) -> None:
        self.release()

    def _count(self) -> int:
        """Return how often the lock is currently held."""
        return self._depth

    def _is_mine(self) -> bool:
        """Return whether the running thread holds the lock."""
        return self._depth > 0 and self._owner == get_ident()

    def _get_value(self) -> int:
        """Return the semaphore's current value."""
        return self._value

    def _is_zero(self) -> bool:
        """Return whether the semaphore's value is 0, so that acquiring it would block."""
        return self._value == 0


def multiprocessing_module() -> StubModule:
    """Return a node's replacement for `_multiprocessing`, which offers only `SemLock`."""
    return StubModule(
        "_multiprocessing",
        {"SemLock": SemLock},
        importlib.import_module("_multiprocessing"),
        remedy="use threads instead, or run the program with demi.processes",
        why="child processes are not supported",
    )
