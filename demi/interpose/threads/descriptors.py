"""Simulate the pipes and socket pairs of threaded programs.

Each object has poll bits that say whether a thread must wait, and any change to them wakes the waiting
threads.
"""

from __future__ import annotations

from demi.interpose.network.host import NVAL, Waitable
from demi.interpose.threads.host import Task, ThreadHost, WaitSlot
from demi.machine.pipes import Pipe, PipeEnd
from demi.machine.tcp import TcpSocket
from demi.machine.unix import UnixSocket


class ClosedThing(Waitable):
    """The object behind a closed descriptor; polling it reports POLLNVAL."""

    __slots__ = ()

    def __init__(self, host: ThreadHost) -> None:
        super().__init__(host)
        self.bits = NVAL


class HostPipe(PipeEnd):
    """One end of a pipe in a threaded program; see `Waitable`."""

    __slots__ = ("host", "seats", "timeout", "watch")
    serving = ""

    def __init__(self, host: ThreadHost, pipe: Pipe, *, reads: bool) -> None:
        """Open the reading end of a pipe if `reads`, and otherwise the writing end."""
        self.host = host
        self.watch: list[Task] = []
        self.seats: list[WaitSlot] = []
        self.timeout: float | None = None
        super().__init__(pipe, reads=reads, writes=not reads)

    def changed(self, about: int = 0) -> None:
        """Wake the threads that wait for this end of the pipe."""
        self.host.machine.changed(self)


class HostPair(UnixSocket):
    """One end of a socket pair in a threaded program; see `Waitable`."""

    __slots__ = ("host", "seats", "timeout", "watch")
    serving = ""

    def __init__(self, host: ThreadHost, kind: int) -> None:
        """Create an unconnected Unix socket of the socket type `kind`."""
        super().__init__({}, kind)
        self.host = host
        self.watch: list[Task] = []
        self.seats: list[WaitSlot] = []
        self.timeout: float | None = None

    def changed(self, about: int = 0) -> None:
        """Wake the threads that wait for this end of the socket pair."""
        self.host.machine.changed(self)


def pipe(host: ThreadHost) -> tuple[HostPipe, HostPipe]:
    """Create a pipe and return its (read end, write end)."""
    made = Pipe()
    return HostPipe(host, made, reads=True), HostPipe(host, made, reads=False)


def pair(host: ThreadHost, kind: int) -> tuple[HostPair, HostPair]:
    """Create a pair of connected sockets."""
    first = HostPair(host, kind)
    other = HostPair(host, kind)
    first.pairs(other)
    return first, other


def unread_of(thing: object) -> bytes:
    """Return the bytes in a socket or pipe that the program has not read yet."""
    if isinstance(thing, TcpSocket):
        return bytes(thing.buffer)
    if isinstance(thing, HostPipe):
        return b"".join(thing.pipe.filled)[thing.pipe.taken :] if thing.reads else b""
    return b"".join(message.data for message in getattr(thing, "queue", ()))
