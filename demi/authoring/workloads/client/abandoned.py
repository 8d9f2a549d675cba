"""Close the connections of a client whose operation has timed out.

Its thread waits for a response that may never come, and nobody else can reach its connection. A server that
takes few connections would then lock the steady clients out. Python's audit events name each socket
of the module `socket`. A library in C, such as libpq, is asked for its descriptor.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
import threading
import weakref
from collections.abc import Iterator
from typing import Any

SHUT_RDWR = 2
_of_thread = threading.local()


class ThreadSockets:
    """The sockets that one thread has connected."""

    def __init__(self) -> None:
        self._sockets: list[Any] = []
        self._foreign: tuple[int, object] | None = None
        self._is_abandoned = False

    def watch_this_thread(self) -> None:
        _install_hook()
        _of_thread.sockets = self

    def note_connection(self, socket: Any) -> None:
        # A library must not take the shutdown for a reason to repeat a write.
        if self._is_abandoned:
            raise ConnectionAbortedError("the operation has timed out")
        # Some operations leave it to Python to close a socket, so this must not keep it alive.
        with contextlib.suppress(TypeError):  # A bare `_socket.socket` takes no weak reference.
            self._sockets.append(weakref.ref(socket))

    def note_library_object(self, connection: Any) -> None:
        """Note the socket of what `connect` has returned, while no call can hold that object's lock."""
        if self._sockets or not callable(getattr(type(connection), "fileno", None)):
            return
        with contextlib.suppress(Exception):
            descriptor = connection.fileno()
            self._foreign = descriptor, _read_addresses(descriptor)

    def abandon(self) -> None:
        self._is_abandoned = True
        with contextlib.suppress(OSError):
            # The library may have closed it, and another client may have got the same descriptor.
            if self._foreign and _read_addresses(self._foreign[0]) == self._foreign[1]:
                with _borrow_socket(self._foreign[0]) as socket:
                    socket.shutdown(SHUT_RDWR)
        for socket in filter(None, [reference() for reference in self._sockets]):
            with contextlib.suppress(OSError):
                socket.shutdown(SHUT_RDWR)


@contextlib.contextmanager
def _borrow_socket(descriptor: int) -> Iterator[Any]:
    socket = importlib.import_module("_socket").socket(fileno=descriptor)
    try:
        yield socket
    finally:
        socket.detach()


def _read_addresses(descriptor: int) -> object:
    with _borrow_socket(descriptor) as socket:
        return socket.getsockname(), socket.getpeername()


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and hasattr(_of_thread, "sockets"):
        _of_thread.sockets.note_connection(arguments[0])


@functools.cache
def _install_hook() -> None:
    sys.addaudithook(_audit)
