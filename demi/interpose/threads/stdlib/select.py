"""Replace the `select` module with one that polls simulated descriptors."""

from __future__ import annotations

import errno
import os
import select as real_select
from collections.abc import Sequence
from typing import Any

from demi.interpose.network.host import NVAL, Waitable
from demi.interpose.network.nodes import NodePorts
from demi.interpose.python.call_sites import importing_modules
from demi.interpose.python.patching import StubModule
from demi.interpose.threads.descriptors import ClosedThing
from demi.interpose.threads.host import CURRENT, ThreadHost, Threadlets, WaitSlot, here, monotonic
from demi.interpose.threads.kernel import Kernel, kernel
from demi.machine.tcp import CLOSED, ERR, HUP, IN, LISTEN, OUT

TEXTS = {code: os.strerror(code) for code in errno.errorcode}


def net() -> NodePorts:
    """Return the network of the running node."""
    found: NodePorts = kernel().network
    return found


def fail(code: int) -> OSError:
    """Return the OSError subclass for an error number."""
    return OSError(code, TEXTS.get(code) or os.strerror(code))


def keep(host: ThreadHost, target: Any) -> int:
    """Allocate a descriptor for a socket or pipe."""
    if CURRENT.task is None:
        host.opened_at_import.update(importing_modules()[:1])
    fd = host.next_fd
    host.next_fd += 1
    host.fds[fd] = target
    host.changes += 1
    return fd


def close_fd(host: ThreadHost, fd: int) -> None:
    """Close a descriptor, and wake the threads that wait for it."""
    target = host.fds.pop(fd, None)
    host.changes += 1
    if target is not None and not CURRENT.dying:
        if getattr(target, "state", CLOSED) == LISTEN:
            net().net.step.wide = True  # other nodes' connections will now be refused
        target.close()
    threads = CURRENT.kernel
    if target is not None and isinstance(threads, Kernel):
        threads.notify_waiters(target)


def _fd(target: Any) -> int:
    """Return the descriptor of an integer or of an object with `fileno()`."""
    fd = target if isinstance(target, int) else target.fileno()
    if fd < 0:
        raise ValueError(f"Invalid file descriptor: {fd}")
    return int(fd)


class Poll:
    """The replacement of `select.poll`, with timeouts in milliseconds.

    The objects behind the descriptors are cached until the registrations or the node's descriptors
    change.
    """

    def __init__(self, units: int = 1000) -> None:
        """Start with no registered descriptors; `units` is the number of timeout units per second."""
        self._units = units  # of a timeout, in a second
        self._masks: dict[int, int] = {}
        self._known = -1  # the host's `changes` at the last lookup
        self._wanted: list[tuple[int, Any, int]] = []
        self._seat = WaitSlot()
        self._waits = 0  # since the last lookup; from the second wait on it is registered

    def register(self, target: Any, mask: int = IN | OUT | 2) -> None:
        """Watch a descriptor for the events in `mask`, replacing an earlier registration."""
        fd = _fd(target)
        if self._masks.get(fd) != mask:  # some programs register again after every message
            self._masks[fd] = mask
            self._known = -1

    def modify(self, target: Any, mask: int) -> None:
        """Change the events for which a descriptor is watched. Raise OSError if it is not registered."""
        if _fd(target) not in self._masks:
            raise fail(errno.ENOENT)
        self._masks[_fd(target)] = mask
        self._known = -1

    def unregister(self, target: Any) -> None:
        """Stop watching a descriptor. Raise KeyError if it is not registered."""
        del self._masks[_fd(target)]
        self._known = -1

    def poll(  # noqa: PLR0912 - hot: most programs of this kind end each step here
        self, timeout: float | None = None
    ) -> list[tuple[int, int]]:
        """Return (descriptor, events) for those that are ready, blocking the thread up to `timeout`."""
        threads = CURRENT.kernel or kernel()
        host = CURRENT.host or here()
        if self._known != host.changes:
            self._look_up(host)
        found = []
        for fd, target, mask in self._wanted:
            if target.bits & mask:
                found.append((fd, target.bits & mask))
        if found or timeout == 0:
            if not found:
                monotonic()  # polling counts as a read of the clock, to detect spinning
            return found
        clocks = threads.clocks
        clock = host.clock
        seat = self._seat
        wait = timeout is not None and timeout >= 0
        end = clocks[clock] + timeout / self._units if wait else None  # type: ignore[operator]
        while True:
            left = None if end is None else end - clocks[clock]
            if self._waits > 1 and seat.task is None:
                seat.task = CURRENT.task
                try:
                    woken = threads.block(left, "a descriptor")
                finally:
                    seat.task = None
            else:
                woken = self._wait_once(threads, left)
            if self._known != host.changes:
                self._look_up(host)
            elif not woken:
                return found  # a timeout: anything that arrived would have woken it
            for fd, target, mask in self._wanted:
                if target.bits & mask:
                    found.append((fd, target.bits & mask))
            if found or not woken:
                return found

    def _wait_once(self, threads: Threadlets, left: float | None) -> bool:
        """Block until a watched object changes or `left` seconds pass, and return False on timeout. Only
        the second such wait registers permanently, since most poll objects are used once.
        """
        woken = threads.watch([target.watch for _, target, _ in self._wanted], left, "a descriptor")
        self._waits += 1
        if self._waits == 2:
            for _, target, _ in self._wanted:
                target.seats.append(self._seat)
        return woken

    def _look_up(self, host: ThreadHost) -> None:
        """Look up the objects behind the registered descriptors again."""
        if self._waits > 1:
            for _, target, _ in self._wanted:
                target.seats.remove(self._seat)
        fds = host.fds
        closed = ClosedThing(host)
        self._wanted = [
            (fd, fds.get(fd, closed), mask | ERR | HUP | NVAL) for fd, mask in self._masks.items()
        ]
        self._known = host.changes
        self._waits = 0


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
_ONE_SHOT = _EPOLL_FLAGS["EPOLLONESHOT"]
_EDGE = _EPOLL_FLAGS["EPOLLET"]


class _Edge:
    """A wrapper that is ready only once per change of its object, for `EPOLLET`."""

    __slots__ = ("seat", "target")

    def __init__(self, target: Waitable) -> None:
        self.target = target
        self.seat = WaitSlot()
        target.seats.append(self.seat)

    @property
    def bits(self) -> int:
        """The object's ready events if it has changed since they were last reported, or else 0."""
        return self.target.bits if self.seat.fresh else 0

    @property
    def watch(self) -> list[Any]:
        """The list in which threads wait for the wrapped object."""
        return self.target.watch

    @property
    def seats(self) -> list[WaitSlot]:
        """The permanent wait registrations of the wrapped object."""
        return self.target.seats

    def close(self) -> None:
        """Remove this wrapper's wait registration from the wrapped object."""
        self.target.seats.remove(self.seat)


class Epoll(Poll):
    """The replacement of `select.epoll`, with timeouts in seconds."""

    def __init__(self, sizehint: int = -1, flags: int = 0) -> None:
        """Start with no registered descriptors. The arguments of `select.epoll` are ignored."""
        super().__init__(1)
        self.closed = False
        self._disabled: set[int] = set()  # one-shot descriptors that have been reported
        self._edges: dict[int, _Edge] = {}

    def register(self, target: Any, mask: int = IN | OUT | 2) -> None:
        """Watch a descriptor for events. Raise OSError if it is already registered."""
        if _fd(target) in self._masks:
            raise fail(errno.EEXIST)
        super().register(target, mask)

    def unregister(self, target: Any) -> None:
        """Stop watching a descriptor. Raise OSError if it is not registered."""
        if self._masks.pop(_fd(target), None) is None:
            raise fail(errno.ENOENT)
        self._disabled.discard(_fd(target))
        self._forget_edge(_fd(target))

    def modify(self, target: Any, mask: int) -> None:
        """Change a descriptor's events, and re-arm it if it is one-shot or edge-triggered."""
        self._disabled.discard(_fd(target))
        self._forget_edge(_fd(target))
        super().modify(target, mask)

    def _forget_edge(self, fd: int) -> None:
        """Drop the edge-trigger state of a descriptor."""
        if fd in self._edges:
            self._edges.pop(fd).close()
        self._known = -1

    def _look_up(self, host: ThreadHost) -> None:
        """Look up the registered objects again, skipping fired one-shots and wrapping edge-triggered ones."""
        super()._look_up(host)
        self._wanted = [entry for entry in self._wanted if entry[0] not in self._disabled]
        for index, (fd, target, mask) in enumerate(self._wanted):
            if mask & _EDGE:
                if fd not in self._edges or self._edges[fd].target is not target:
                    self._forget_edge(fd)
                    self._edges[fd] = _Edge(target)
                    self._known = host.changes
                self._wanted[index] = fd, self._edges[fd], mask

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        """Return up to `maxevents` ready descriptors with their events, blocking up to `timeout` seconds."""
        if timeout == 0:  # An event loop has callbacks ready, and only looks for more.
            kernel().begin_turn()
        return self.wait(timeout, maxevents)

    def wait(self, timeout: float | None, maxevents: int = -1) -> list[tuple[int, int]]:
        """Do what `poll` does, without counting it as a turn of an event loop."""
        fds = here().fds
        for fd in [fd for fd in self._masks if fd not in fds]:  # closed: forgotten, as in Linux
            del self._masks[fd]
            self._forget_edge(fd)
        found = super().poll(timeout)
        if maxevents >= 0:
            found = found[:maxevents]
        for fd in self._edges.keys() & {fd for fd, _ in found} if self._edges else ():
            self._edges[fd].seat.fresh = False
        once = {fd for fd, _ in found if self._masks.get(fd, 0) & _ONE_SHOT}
        if once:
            self._disabled |= once
            self._known = -1
        return found

    def fileno(self) -> int:
        """Return a fixed placeholder, since this object has no real descriptor."""
        return 999

    def close(self) -> None:
        """Mark the object as closed, and drop its edge-triggered registrations."""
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
    """Implement `select.select`."""
    masks: dict[int, int] = {}
    for targets, bit in ((rlist, IN), (wlist, OUT)):
        for target in targets:
            fd = _fd(target)
            if fd not in here().fds:
                raise fail(errno.EBADF)
            masks[fd] = masks.get(fd, 0) | bit
    if not masks and timeout is not None:
        kernel().block(timeout, "time to pass")
        return [], [], []
    once = Epoll()
    once._masks = masks
    found = dict(once.wait(timeout))
    return (
        [target for target in rlist if found.get(_fd(target), 0) & (IN | ERR | HUP)],
        [target for target in wlist if found.get(_fd(target), 0) & (OUT | ERR)],
        [],
    )


def select_module() -> StubModule:
    """Return a node's replacement for `select`."""
    offers = {"select": select, "poll": Poll, "epoll": Epoll, "error": OSError, **_EPOLL_FLAGS}
    return StubModule("select", offers, real_select, absent=["kqueue", "kevent", "devpoll"])
