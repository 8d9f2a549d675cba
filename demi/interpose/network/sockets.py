"""Implement the methods of Python's `socket` on a simulated socket, for threads and asyncio.

A simulated socket never blocks. The runtimes differ only in what happens when a call would block: a
thread waits and retries, while asyncio gets an error. Socket options with no visible effect are
accepted and ignored. `demi/machine` implements the sockets themselves.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from errno import ENOTCONN
from socket import (
    MSG_OOB,
    MSG_PEEK,
    SO_ERROR,
    SO_LINGER,
    SO_REUSEADDR,
    SO_REUSEPORT,
    SO_TYPE,
    SOL_SOCKET,
)
from typing import Any

from demi.machine.options import ABSENT, unsupported_option_name
from demi.machine.tcp import ANYWHERE, LISTEN, Address, TcpSocket

# Members of an enumeration would make each call microseconds longer.
PEEK = int(MSG_PEEK)
URGENT = int(MSG_OOB)
_LEVEL = int(SOL_SOCKET)
_ERROR = int(SO_ERROR)
_TYPE = int(SO_TYPE)
_LINGER = int(SO_LINGER)
_REUSE = int(SO_REUSEADDR)
_SHARE = int(SO_REUSEPORT)


class SocketCalls:
    """The `socket.socket` methods that both Python runtimes share.

    Attributes:
        end: The simulated socket.
    """

    __slots__ = ()
    end: Any
    type: Any

    # ---- what a way of intercepting says

    def ask(self, call: Callable[..., object], *args: object) -> Any:
        """Call a method of `end` and return its result, waiting if necessary; raise OSError on failure."""
        raise NotImplementedError

    def numeric(self, address: object, anywhere: str) -> Address:
        """Resolve a program's address to a numeric one; an empty host becomes `anywhere`."""
        raise NotImplementedError

    # ---- names and options

    def getsockname(self) -> Any:
        """Return the socket's own address."""
        return self.end.local

    def getpeername(self) -> Any:
        """Return the address of the peer. Raise OSError if the socket is not connected."""
        return self.end.remote if self.end.connected else self.ask(lambda: -ENOTCONN)

    def refuses(self, what: str, remedy: str) -> Exception:
        """Return the exception to raise for a socket feature that is not simulated."""
        raise NotImplementedError

    def setsockopt(self, level: int, option: int, value: Any, length: int = 0) -> None:
        """Apply the options for address reuse and lingering, and ignore harmless others.

        Raise an error for an option whose effect is not simulated.
        """
        end = self.end
        if (level, option) in ABSENT:
            name = unsupported_option_name(
                level, option, value if isinstance(value, int | None) else bytes(value)
            )
            if name:
                raise self.refuses(f"the socket option {name} is not supported", "do without it")
        if level != _LEVEL:
            return
        if option == _REUSE:
            end.reuse = bool(value)
        elif option == _SHARE:
            end.shares = bool(value)
        elif option == _LINGER and isinstance(end, TcpSocket):
            on, seconds = struct.unpack("ii", value)
            end.abrupt = bool(on) and not seconds

    def getsockopt(self, level: int, option: int, length: int = 0) -> Any:
        """Return the pending error or the socket's type, and zero for any other option."""
        if level == _LEVEL and option == _ERROR:
            return self.end.blame()
        if level == _LEVEL and option == _TYPE:
            return int(self.type)
        return bytes(length) if length else 0

    # ---- connections

    def bind(self, address: Any) -> None:
        """Bind the socket to an address. Raise OSError if that fails."""
        self.ask(self.end.bind, self.numeric(address, ANYWHERE))
        self._seen_by_others()

    def listen(self, backlog: int = 128) -> None:
        """Start listening for connections. The backlog's size is ignored."""
        self.ask(self.end.listen)
        self._seen_by_others()

    def _seen_by_others(self) -> None:
        """Mark the step as affecting all nodes, because it changes whether their connections succeed."""
        self.end.wires.net.step.wide = True

    def shutdown(self, how: int) -> None:
        """Shut down reading, writing or both."""
        self.ask(self.end.shutdown, how + 1)

    def ends(self) -> None:
        """Close the simulated socket, once its last descriptor has been closed."""
        end = self.end
        if isinstance(end, TcpSocket) and end.state == LISTEN:
            self._seen_by_others()
        end.close()

    # ---- bytes

    def recv(self, size: int, flags: int = 0) -> Any:
        """Receive up to `size` bytes. Of the flags, only `MSG_PEEK` has an effect."""
        return self.ask(self.end.recv, size, flags & PEEK != 0)

    def recv_into(self, buffer: Any, size: int = 0, flags: int = 0) -> int:
        """Receive bytes into a buffer, and return their number."""
        return _put(self.recv(size or memoryview(buffer).nbytes, flags), buffer)

    def recvfrom(self, size: int, flags: int = 0) -> Any:
        """Receive up to `size` bytes, and return them with the sender's address, which is None for TCP."""
        if isinstance(self.end, TcpSocket):
            return self.recv(size, flags), None
        found = self.ask(self.end.receive, size, flags & PEEK != 0)
        return found[0], found[1] if isinstance(found[1], tuple) else None

    def recvfrom_into(self, buffer: Any, size: int = 0, flags: int = 0) -> Any:
        """Receive bytes into a buffer, and return their number and the sender's address."""
        data, sender = self.recvfrom(size or memoryview(buffer).nbytes, flags)
        return _put(data, buffer), sender

    def send(self, data: Any, flags: int = 0) -> int:
        """Send bytes, and return how many were taken. Urgent data is not supported."""
        if flags & URGENT:
            raise self.refuses("urgent data (MSG_OOB) is not supported", "send it as ordinary data")
        found: int = self.ask(self.end.send, data if type(data) is bytes else bytes(data))
        return found

    def sendto(self, data: Any, *where: object) -> int:
        """Send a datagram to the address in the last argument, and return its size. TCP ignores that."""
        if isinstance(self.end, TcpSocket) or not where or where[-1] is None:
            return self.send(data)
        to = where[-1]
        if type(to) is not tuple or to not in self.end.known:
            to = self.numeric(to, "127.0.0.1")
        found: int = self.ask(self.end.send, bytes(data), to)
        return found


def _put(data: bytes, buffer: Any) -> int:
    """Copy `data` to the start of `buffer` and return its length."""
    memoryview(buffer).cast("B")[: len(data)] = data
    return len(data)
