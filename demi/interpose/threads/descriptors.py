"""What the descriptors of an intercepted program stand for, besides the sockets of its network.

Whether a thread has to wait is a few bits that change only when something happens to the thing,
and whatever changes it wakes who waits.
"""

from __future__ import annotations

from typing import Any

from demi.interpose.network.host import NVAL, Waitable
from demi.interpose.threads.host import Task, ThreadHost, WaitSlot
from demi.machine.pipes import ENDLESS, Pipe, PipeEnd
from demi.machine.tcp import TcpSocket
from demi.machine.unix import UnixSocket


class ClosedThing(Waitable):
    """What a descriptor that is not open stands for."""

    __slots__ = ()

    def __init__(self, host: ThreadHost) -> None:
        super().__init__(host)
        self.bits = NVAL


class HostPipe(PipeEnd):
    """An end of a pipe of a threaded program; see `Waitable`."""

    __slots__ = ("host", "seats", "timeout", "watch")
    serving = ""

    def __init__(self, host: ThreadHost, pipe: Pipe, *, reads: bool) -> None:
        self.host = host
        self.watch: list[Task] = []
        self.seats: list[WaitSlot] = []
        self.timeout: float | None = None
        super().__init__(pipe, reads=reads, writes=not reads)

    def changed(self, about: int = 0) -> None:
        self.host.machine.changed(self)


class HostPair(UnixSocket):
    """One of two joined sockets of a threaded program; see `Waitable`."""

    __slots__ = ("host", "seats", "timeout", "watch")
    serving = ""

    def __init__(self, host: ThreadHost, kind: int) -> None:
        super().__init__({}, kind)
        self.host = host
        self.watch: list[Task] = []
        self.seats: list[WaitSlot] = []
        self.timeout: float | None = None

    def changed(self, about: int = 0) -> None:
        self.host.machine.changed(self)


def pipe(host: ThreadHost) -> tuple[HostPipe, HostPipe]:
    """A new one: where it is read, and where it is written."""
    made = Pipe(ENDLESS) if host.machine.lax else Pipe()
    return HostPipe(host, made, reads=True), HostPipe(host, made, reads=False)


def pair(host: ThreadHost, kind: int) -> tuple[HostPair, HostPair]:
    """Two joined sockets."""
    one, other = HostPair(host, kind), HostPair(host, kind)
    if host.machine.lax:
        one.most = other.most = ENDLESS
    one.pairs(other)
    return one, other


def unread_of(thing: Any) -> bytes:
    """The bytes of a stream that its program has not read."""
    if isinstance(thing, TcpSocket):
        return bytes(thing.buffer)
    if isinstance(thing, HostPipe):
        return b"".join(thing.pipe.filled)[thing.pipe.taken :] if thing.reads else b""
    return b"".join(one.data for one in getattr(thing, "queue", ()))
