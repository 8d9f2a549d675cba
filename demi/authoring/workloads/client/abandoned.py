"""Close the connections of a client whose operation has timed out.

Its thread waits for a response that may never come, and nobody else can reach its connection. A server that
takes few connections would then lock the steady clients out. Python's audit events name each socket.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import threading
import weakref
from typing import Any

SHUT_RDWR = 2
_of_thread = threading.local()


class ThreadSockets:
    """The sockets that one thread has connected through the module `socket`."""

    def __init__(self) -> None:
        self._sockets: list[Any] = []
        self._is_abandoned = False

    def watch_this_thread(self) -> None:
        _install_hook()
        _of_thread.sockets = self

    def note_connection(self, socket: Any) -> None:
        if (
            self._is_abandoned
        ):  # A library must not take the shutdown for a reason to repeat a write.
            raise ConnectionAbortedError("the operation has timed out")
        # Some operations leave it to Python to close a socket, so this must not keep it alive.
        with contextlib.suppress(TypeError):  # A bare `_socket.socket` takes no weak reference.
            self._sockets.append(weakref.ref(socket))

    def abandon(self) -> None:
        self._is_abandoned = True
        for socket in filter(None, [reference() for reference in self._sockets]):
            with contextlib.suppress(OSError):
                socket.shutdown(SHUT_RDWR)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and hasattr(_of_thread, "sockets"):
        _of_thread.sockets.note_connection(arguments[0])


@functools.cache
def _install_hook() -> None:
    sys.addaudithook(_audit)
