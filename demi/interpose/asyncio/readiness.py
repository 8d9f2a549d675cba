"""Call the readers and writers of sockets that have become ready, in place of a selector.

A simulated socket changes only when a packet arrives or its program acts, so callbacks are scheduled
at that moment and nothing is polled. As with epoll, a reader that leaves data in the buffer is called
again in the next turn. The methods with an underscore are those that asyncio's own code calls.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from operator import call
from typing import Any

import msgspec

from demi.interpose.asyncio.host import HOST, refusal
from demi.interpose.asyncio.sockets import INSTEAD
from demi.machine.tcp import ERR, HUP, IN, OUT

READABLE = IN | ERR | HUP
WRITABLE = OUT | ERR | HUP


_CANCELLED = (bool,)  # a call without effect, which saves a check before every call


class Ready(msgspec.Struct, eq=False):
    """A scheduled callback, like `asyncio.Handle`. It is a Struct because so many are created.

    `call` holds the function followed by its arguments.
    """

    call: tuple[Any, ...]
    context: Context

    def cancel(self) -> None:
        """Cancel the callback, so that the loop skips it."""
        self.call = _CANCELLED

    def cancelled(self) -> bool:
        """Return whether the callback has been cancelled."""
        return self.call is _CANCELLED

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """asyncio's own class, which programs test for with `isinstance`."""
        return asyncio.Handle


class SocketReadiness:
    """The part of the event loop that watches sockets."""

    ready: deque[Ready]
    call_now: Callable[..., None]

    def _watched(self, fd: Any, method: str) -> Any:
        """Return the running host's socket for a descriptor or socket object.

        If there is none, refuse the call of `method`, or return None if that is "".
        """
        host = HOST.get()
        found = None
        if host is not None:
            found = host.descriptors.get(fd if type(fd) is int else fd.fileno())
        if found is None and method:
            raise refusal(f"loop.{method}() supports only sockets of this host", INSTEAD)
        return found

    def _add_reader(self, fd: object, *callback: object, context: Context | None = None) -> Ready:
        """Register a callback for when a simulated socket is readable."""
        return self.reads(self._watched(fd, "add_reader"), callback, context)

    def reads(self, sock: Any, callback: tuple[object, ...], context: Context | None) -> Ready:
        """Register the callback for when a socket is readable."""
        if sock.reader is not None:
            sock.reader.cancel()
        sock.reader = handle = Ready(callback, context or copy_context())
        if sock.bits & READABLE:
            self.ready.append(Ready((self._reads, sock, handle), handle.context))
        return handle

    def _add_writer(self, fd: Any, *callback: object, context: Context | None = None) -> Ready:
        """Register a callback for when a simulated socket is writable."""
        sock = self._watched(fd, "add_writer")
        if sock.writer is not None:
            sock.writer.cancel()
        sock.writer = handle = Ready(callback, context or copy_context())
        if sock.bits & WRITABLE:
            self.ready.append(Ready((self._writes, sock, handle), handle.context))
        return handle

    def _remove_reader(self, fd: Any) -> bool:
        """Cancel a socket's read callback, and return whether it had one."""
        sock = self._watched(fd, "")
        if sock is None or sock.reader is None:
            return False
        sock.reader.cancel()
        sock.reader = sock.plain = None
        return True

    def _remove_writer(self, fd: Any) -> bool:
        """Cancel a socket's write callback, and return whether it had one."""
        sock = self._watched(fd, "")
        if sock is None or sock.writer is None:
            return False
        sock.writer.cancel()
        sock.writer = None
        return True

    def changed(self, sock: Any) -> None:
        """Schedule the callbacks of a socket that its own host may have made ready."""
        reader = sock.reader
        writer = sock.writer
        if reader is not None and sock.bits & READABLE:
            self.ready.append(Ready((self._reads, sock, reader), reader.context))
        if writer is not None and sock.bits & WRITABLE:
            self.ready.append(Ready((self._writes, sock, writer), writer.context))

    def arrived(self, sock: Any) -> None:
        """Call the callbacks of a socket at once, because a step begins with a packet for it."""
        reader = sock.reader
        if reader is not None:
            self.call_now(reader.context, self._reads, sock, reader)
        writer = sock.writer
        if writer is not None:
            self.call_now(writer.context, self._writes, sock, writer)

    def _reads(self, sock: Any, reader: Ready) -> None:
        """Run a socket's read callback, and schedule it again while the socket stays readable."""
        if sock.reader is reader and reader.call is not _CANCELLED and sock.bits & READABLE:
            call(*reader.call)
            if sock.reader is reader and sock.bits & READABLE:
                self.ready.append(Ready((self._reads, sock, reader), reader.context))

    def _writes(self, sock: Any, writer: Ready) -> None:
        """Run a socket's write callback, and schedule it again while the socket stays writable."""
        if sock.writer is writer and writer.call is not _CANCELLED and sock.bits & WRITABLE:
            call(*writer.call)
            if sock.writer is writer and sock.bits & WRITABLE:
                self.ready.append(Ready((self._writes, sock, writer), writer.context))
