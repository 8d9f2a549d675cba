"""Which sockets of hosts are ready, and who is called then: what asyncio asks a selector.

A simulated socket changes only when something arrives or its program does something, so
who waits for it is told at that moment, and nothing is ever polled.  As with epoll, who reads less than there
is gets called again in the next turn.

The methods with an underscore are those that the transports, servers and `sock_*` calls of asyncio use.
"""

from __future__ import annotations

import contextvars
from collections import deque
from collections.abc import Callable
from operator import call
from typing import Any

import msgspec

from demi.interpose.asyncio.host import HOST, refusal
from demi.interpose.asyncio.sockets import INSTEAD
from demi.machine.tcp import ERR, HUP, IN, OUT

READABLE, WRITABLE = IN | ERR | HUP, OUT | ERR | HUP


_CANCELLED = (bool,)  # does nothing, so that nobody has to ask before a call


class Ready(msgspec.Struct, eq=False):
    """A callback to be run; what asyncio calls a Handle.  A Struct, as `Step` is, since so many are made.

    call: the function, and its arguments.
    """

    call: tuple[Any, ...]
    context: contextvars.Context

    def cancel(self) -> None:
        self.call = _CANCELLED

    def cancelled(self) -> bool:
        return self.call is _CANCELLED


class SocketReadiness:
    """The half of a loop that knows sockets."""

    ready: deque[Ready]
    call_now: Callable[..., None]

    def _watched(self, fd: Any, method: str) -> Any:
        """A socket of the host that runs, by its number or itself."""
        host = HOST.get()
        found = None
        if host is not None:
            found = host.descriptors.get(fd if type(fd) is int else fd.fileno())
        if found is None and method:
            raise refusal(
                f"loop.{method}() is not supported for what is no socket of this host", INSTEAD
            )
        return found

    def _add_reader(self, fd: Any, *what: Any) -> Ready:
        return self.reads(self._watched(fd, "add_reader"), what)

    def reads(self, sock: Any, what: tuple[Any, ...]) -> Ready:
        """Call this whenever a socket can be read."""
        if sock.reader is not None:
            sock.reader.cancel()
        sock.reader = made = Ready(what, contextvars.copy_context())
        if sock.bits & READABLE:
            self.ready.append(Ready((self._reads, sock, made), made.context))
        return made

    def _add_writer(self, fd: Any, *what: Any) -> Ready:
        sock = self._watched(fd, "add_writer")
        if sock.writer is not None:
            sock.writer.cancel()
        sock.writer = made = Ready(what, contextvars.copy_context())
        if sock.bits & WRITABLE:
            self.ready.append(Ready((self._writes, sock, made), made.context))
        return made

    def _remove_reader(self, fd: Any) -> bool:
        sock = self._watched(fd, "")
        if sock is None or sock.reader is None:
            return False
        sock.reader.cancel()
        sock.reader = sock.plain = None
        return True

    def _remove_writer(self, fd: Any) -> bool:
        sock = self._watched(fd, "")
        if sock is None or sock.writer is None:
            return False
        sock.writer.cancel()
        sock.writer = None
        return True

    def changed(self, sock: Any) -> None:
        """What its own machine did to a socket may make it ready."""
        reader, writer = sock.reader, sock.writer
        if reader is not None and sock.bits & READABLE:
            self.ready.append(Ready((self._reads, sock, reader), reader.context))
        if writer is not None and sock.bits & WRITABLE:
            self.ready.append(Ready((self._writes, sock, writer), writer.context))

    def arrived(self, sock: Any) -> None:
        """A step begins with something for a socket: who waits for it is called at once."""
        reader = sock.reader
        if reader is not None:
            self.call_now(reader.context, self._reads, sock, reader)
        writer = sock.writer
        if writer is not None:
            self.call_now(writer.context, self._writes, sock, writer)

    def _reads(self, sock: Any, reader: Ready) -> None:
        if sock.reader is reader and reader.call is not _CANCELLED and sock.bits & READABLE:
            call(*reader.call)
            if sock.reader is reader and sock.bits & READABLE:
                self.ready.append(Ready((self._reads, sock, reader), reader.context))

    def _writes(self, sock: Any, writer: Ready) -> None:
        if sock.writer is writer and writer.call is not _CANCELLED and sock.bits & WRITABLE:
            call(*writer.call)
            if sock.writer is writer and sock.bits & WRITABLE:
                self.ready.append(Ready((self._writes, sock, writer), writer.context))
