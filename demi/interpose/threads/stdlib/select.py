"""Replace the `select` module with one that polls simulated descriptors."""

from __future__ import annotations

import errno
import os
import select as real_select
from collections.abc import Sequence
from typing import Any

from demi.interpose.network.host import NVAL, Waitable
from demi.interpose.network.nodes import NodePorts
from demi.interpose.python.patching import StubModule
from demi.interpose.threads.descriptors import ClosedThing
from demi.interpose.threads.host import CURRENT, ThreadHost, Threadlets, WaitSlot, here, monotonic
from demi.interpose.threads.kernel import Kernel, kernel
from demi.machine.tcp import CLOSED, ERR, HUP, IN, LISTEN, OUT

TEXTS = {code: os.strerror(code) for code in errno.errorcode}


def net() -> NodePorts:
    """The network of the running node."""
    found: NodePorts = kernel().network
    return found


def fail(code: int) -> OSError:
    """The OSError of a code, as its subclass."""
    return OSError(code, TEXTS.get(code) or os.strerror(code))


def keep(host: ThreadHost, thing: Any) -> int:
    """A descriptor for something that threads may wait for."""
    fd = host.next_fd
    host.next_fd += 1
    host.fds[fd] = thing
    host.changes += 1
    return fd


def close_fd(host: ThreadHost, fd: int) -> None:
    thing = host.fds.pop(fd, None)
    host.changes += 1
    if thing is not None and not CURRENT.dying:
        if getattr(thing, "state", CLOSED) == LISTEN:
            net().net.step.wide = True  # others may find nobody now
        thing.close()
    held = CURRENT.kernel
    if thing is not None and isinstance(held, Kernel):
        held.notify_waiters(thing)


def _fd(thing: Any) -> int:
    fd = thing if isinstance(thing, int) else thing.fileno()
    if fd < 0:
        raise ValueError(f"Invalid file descriptor: {fd}")
    return int(fd)


class Poll:
    """`select.poll`; timeouts in milliseconds.

    What the descriptors stand for is looked up once and kept until one of either changes.
    """

    def __init__(self, units: int = 1000) -> None:
        self._units = units  # of a timeout, in a second
        self._masks: dict[int, int] = {}
        self._known = -1  # `changes` of the host when they were looked up
        self._wanted: list[tuple[int, Any, int]] = []
        self._seat = WaitSlot()
        self._waits = 0  # for these; from the second one on it has a seat

    def register(self, thing: Any, mask: int = IN | OUT | 2) -> None:
        fd = _fd(thing)
        if self._masks.get(fd) != mask:  # some set the same one after each message
            self._masks[fd] = mask
            self._known = -1

    def modify(self, thing: Any, mask: int) -> None:
        if _fd(thing) not in self._masks:
            raise fail(errno.ENOENT)
        self._masks[_fd(thing)] = mask
        self._known = -1

    def unregister(self, thing: Any) -> None:
        del self._masks[_fd(thing)]
        self._known = -1

    def poll(  # noqa: PLR0912 - hot: most programs of this kind end each step here
        self, timeout: float | None = None
    ) -> list[tuple[int, int]]:
        held, host = CURRENT.kernel or kernel(), CURRENT.host or here()
        if self._known != host.changes:
            self._look(host)
        found = []
        for fd, thing, mask in self._wanted:
            if thing.bits & mask:
                found.append((fd, thing.bits & mask))
        if found or timeout == 0:
            if not found:
                monotonic()  # it counts as a look at the clock
            return found
        clocks, clock, seat = held.clocks, host.clock, self._seat
        wait = timeout is not None and timeout >= 0
        end = clocks[clock] + timeout / self._units if wait else None  # type: ignore[operator]
        while True:
            left = None if end is None else end - clocks[clock]
            if self._waits > 1 and seat.task is None:
                seat.task = CURRENT.task
                try:
                    woken = held.block(left, "a descriptor")
                finally:
                    seat.task = None
            else:
                woken = self._first(held, left)
            if self._known != host.changes:
                self._look(host)
            elif not woken:
                return found  # what arrives wakes
            for fd, thing, mask in self._wanted:
                if thing.bits & mask:
                    found.append((fd, thing.bits & mask))
            if found or not woken:
                return found

    def _first(self, held: Threadlets, left: float | None) -> bool:
        """Wait without a seat: most that wait once are used once."""
        woken = held.watch([thing.watch for _, thing, _ in self._wanted], left, "a descriptor")
        self._waits += 1
        if self._waits == 2:
            for _, thing, _ in self._wanted:
                thing.seats.append(self._seat)
        return woken

    def _look(self, host: ThreadHost) -> None:
        """What do the descriptors stand for now?"""
        if self._waits > 1:
            for _, thing, _ in self._wanted:
                thing.seats.remove(self._seat)
        fds, closed = host.fds, ClosedThing(host)
        self._wanted = [
            (fd, fds.get(fd, closed), mask | ERR | HUP | NVAL) for fd, mask in self._masks.items()
        ]
        self._known, self._waits = host.changes, 0


_EPOLL_FLAGS = {
    "EPOLLIN": IN,
    "EPOLLPRI": 0x2,
    "EPOLLOUT": OUT,
    "EPOLLERR": ERR,
    "EPOLLHUP": HUP,
    "EPOLLRDHUP": 0x2000,
    "EPOLLONESHOT": 1 << 30,
    "EPOLLET": 1 << 31,
}
"""Linux's values. Nodes have `epoll` on every system, so a trace replays on all of them."""
_ONCE, _EDGE = _EPOLL_FLAGS["EPOLLONESHOT"], _EPOLL_FLAGS["EPOLLET"]


class _Edge:
    """A thing of which an epoll tells once for each change (EPOLLET)."""

    __slots__ = ("seat", "thing")

    def __init__(self, thing: Waitable) -> None:
        self.thing, self.seat = thing, WaitSlot()
        thing.seats.append(self.seat)

    @property
    def bits(self) -> int:
        return self.thing.bits if self.seat.fresh else 0

    @property
    def watch(self) -> list[Any]:
        return self.thing.watch

    @property
    def seats(self) -> list[WaitSlot]:
        return self.thing.seats

    def close(self) -> None:
        self.thing.seats.remove(self.seat)


class Epoll(Poll):
    """`select.epoll`; timeouts in seconds."""

    def __init__(self, sizehint: int = -1, flags: int = 0) -> None:
        super().__init__(1)
        self.closed = False
        self._told: set[int] = (
            set()
        )  # with EPOLLONESHOT, which are not asked for until they are set again
        self._edges: dict[int, _Edge] = {}

    def register(self, thing: Any, mask: int = IN | OUT | 2) -> None:
        if _fd(thing) in self._masks:
            raise fail(errno.EEXIST)
        super().register(thing, mask)

    def unregister(self, thing: Any) -> None:
        if self._masks.pop(_fd(thing), None) is None:
            raise fail(errno.ENOENT)
        self._told.discard(_fd(thing))
        self._forget_edge(_fd(thing))

    def modify(self, thing: Any, mask: int) -> None:
        self._told.discard(_fd(thing))
        self._forget_edge(_fd(thing))
        super().modify(thing, mask)

    def _forget_edge(self, fd: int) -> None:
        if fd in self._edges:
            self._edges.pop(fd).close()
        self._known = -1

    def _look(self, host: ThreadHost) -> None:
        super()._look(host)
        self._wanted = [one for one in self._wanted if one[0] not in self._told]
        for at, (fd, thing, mask) in enumerate(self._wanted):
            if mask & _EDGE:
                if fd not in self._edges or self._edges[fd].thing is not thing:
                    self._forget_edge(fd)
                    self._edges[fd] = _Edge(thing)
                    self._known = host.changes
                self._wanted[at] = fd, self._edges[fd], mask

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        fds = here().fds
        for fd in [fd for fd in self._masks if fd not in fds]:  # closed: forgotten, as in Linux
            del self._masks[fd]
            self._forget_edge(fd)
        found = super().poll(timeout)
        if maxevents >= 0:
            found = found[:maxevents]
        for fd in self._edges.keys() & {fd for fd, _ in found} if self._edges else ():
            self._edges[fd].seat.fresh = False
        once = {fd for fd, _ in found if self._masks.get(fd, 0) & _ONCE}
        if once:
            self._told |= once
            self._known = -1
        return found

    def fileno(self) -> int:
        return 999

    def close(self) -> None:
        self.closed = True
        for fd in [*self._edges]:
            self._forget_edge(fd)

    def __enter__(self) -> Epoll:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def select(
    rlist: Sequence[Any], wlist: Sequence[Any], xlist: Sequence[Any], timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    """`select.select`."""
    masks: dict[int, int] = {}
    for things, bit in ((rlist, IN), (wlist, OUT)):
        for thing in things:
            fd = _fd(thing)
            if fd not in here().fds:
                raise fail(errno.EBADF)
            masks[fd] = masks.get(fd, 0) | bit
    if not masks and timeout is not None:
        kernel().block(timeout, "time to pass")
        return [], [], []
    once = Epoll()
    once._masks = masks
    found = dict(once.poll(timeout))
    return (
        [thing for thing in rlist if found.get(_fd(thing), 0) & (IN | ERR | HUP)],
        [thing for thing in wlist if found.get(_fd(thing), 0) & (OUT | ERR)],
        [],
    )


def select_module() -> StubModule:
    """The substitute for `select`."""
    offers = {"select": select, "poll": Poll, "epoll": Epoll, "error": OSError, **_EPOLL_FLAGS}
    return StubModule("select", offers, real_select, absent=["kqueue", "kevent", "devpoll"])
