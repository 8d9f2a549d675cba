"""Simulate the locks that the standard library takes in code which all nodes share.

The real ones belong to the operating system's thread, in which all simulated threads run. They would
let a second thread in, or reject it as a reentrant call. The replacements are no preemption points:
they only make a thread wait while another one is suspended inside.
"""

from __future__ import annotations

import io
import types
from collections.abc import Callable
from typing import Any

from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import CURRENT, Task
from demi.interpose.threads.kernel import kernel


class HiddenLock:
    """A reentrant lock that is free again when its owner has ended, as with its run."""

    __slots__ = ("_depth", "_waiting", "owner")

    def __init__(self) -> None:
        self.owner: Task | None = None
        self._depth = 0
        self._waiting: list[Task] = []

    def _is_free(self) -> bool:
        """Return whether no living thread holds the lock."""
        return self.owner is None or self.owner not in self.owner.host.tasks

    def __enter__(self) -> None:
        task = CURRENT.task
        if task is None or CURRENT.dying:
            return
        if self.owner is not task:
            if not self._is_free():
                if collecting:
                    return
                self._wait(task)
            self.owner = task
            self._depth = 0
        self._depth += 1

    def _wait(self, task: Task) -> None:
        """Block a thread until the lock is free."""
        task.lock = self
        try:
            kernel().wait(self._waiting, self._is_free, None, "a lock")
        finally:
            task.lock = None

    def __exit__(self, *error: object) -> None:
        if self.owner is not None and self.owner is CURRENT.task:
            self._depth -= 1
            if not self._depth:
                self.owner = None
                if self._waiting:
                    kernel().notify(self._waiting)


def _with_lock(kind: type, methods: str) -> type:
    """Return a subclass of a buffered stream in which these methods exclude each other."""

    def guard(method: Callable[..., object]) -> Callable[..., object]:
        """Wrap a method so that it holds the stream's lock."""

        def call(self: Any, *args: object) -> object:
            """Call the method while holding the stream's lock."""
            with self._hidden_lock:
                return method(self, *args)

        return call

    def init(self: Any, *args: object, **options: object) -> None:
        """Create the stream's lock, and initialize the stream."""
        self._hidden_lock = HiddenLock()
        kind.__init__(self, *args, **options)  # type: ignore[misc]

    guarded = {name: guard(getattr(kind, name)) for name in methods.split()}
    return type(kind.__name__, (kind,), {"__module__": "_io", "__init__": init, **guarded})


_READING = "read read1 readinto readinto1 readline peek close"
_WRITING = "write flush close"
_SOCKET_IO = types.ModuleType("io")
vars(_SOCKET_IO).update(
    vars(io),
    BufferedReader=_with_lock(io.BufferedReader, _READING),
    BufferedWriter=_with_lock(io.BufferedWriter, _WRITING),
)


def hold_socket_files(module: types.ModuleType) -> None:
    """Patch a node's `socket`, so that threads can share what `makefile` returns."""
    vars(module)["io"] = _SOCKET_IO
