"""Answer `poll`, `select` and `epoll`, and the signal timers `alarm` and `setitimer`.

A descriptor is ready when the poll bits of its object say so. A signal timer is an alarm of the node
that sends a signal.
"""

from __future__ import annotations

import errno
import os
import signal
import struct
from typing import Any

from demi.interpose.network.host import NVAL
from demi.interpose.processes.kernel.node import Pollable, ProcessNode
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.kernel.signals import BY_KERNEL, interrupts, send
from demi.interpose.processes.syscalls.basic import Handler, node_of, number, read_time
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.syscalls.refusals import refuse
from demi.interpose.processes.syscalls.stops import end
from demi.interpose.processes.tracer.processor import abi
from demi.linux.constants import (
    EPOLL_CTL_ADD,
    EPOLL_CTL_DEL,
    EPOLLERR,
    EPOLLET,
    EPOLLHUP,
    EPOLLONESHOT,
    EPOLLPRI,
    EPOLLRDNORM,
    EPOLLWRNORM,
    ITIMER_PROF,
    ITIMER_REAL,
    ITIMER_VIRTUAL,
)
from demi.machine.tcp import IN, OUT

_EVENT = abi.EPOLL_EVENT
_POLL = struct.Struct("<ihh")
_MILLI = 10**6
_SECOND = 10**9


ALWAYS = EPOLLERR | EPOLLHUP  # These are reported without being requested.


class Interest:
    """One descriptor registered with an epoll instance; `events` is 0 while it is disabled."""

    __slots__ = ("data", "epoll", "events", "fd", "pollable")

    def __init__(self, epoll: Epoll, fd: int, pollable: Any, events: int, data: int) -> None:
        """Register a descriptor with the `events` mask and user `data` of `epoll_ctl`."""
        self.epoll = epoll
        self.fd = fd
        self.pollable = pollable
        self.events = events
        self.data = data

    def on_closed(self, pollable: object) -> None:
        """Remove the registration, because the watched object has been closed."""
        if self.epoll.interests.get(self.fd) is self:
            self.epoll.drop(self.fd)

    def woken(self, about: int = 0) -> None:
        """Mark the registration as possibly ready; a non-zero `about` names the bits that changed."""
        epoll = self.epoll
        if about and not self.events & about:
            return
        if self.events and self not in epoll.changes:
            epoll.changes[self] = None
            epoll.tell()


class Epoll(Pollable):
    """A simulated epoll instance.

    Attributes:
        interests: Its registrations, by descriptor.
        changes: The registrations that may be ready.
        told: The registration that it reported last.
    """

    __slots__ = ("changes", "interests", "told")

    def __init__(self, node: ProcessNode) -> None:
        super().__init__(node)
        self.interests: dict[int, Interest] = {}
        self.changes: dict[Interest, None] = {}
        self.told: Interest | None = None
        self.bits = 0

    def changed(self) -> None:
        """Recompute the poll bits: readable if any registration may be ready."""
        self.bits = IN if self.changes else 0

    def register(self, descriptor: int, pollable: Any, events: int, data: int) -> None:
        """Register a descriptor, or change its registration."""
        interest = self.interests.get(descriptor)
        if interest is None:
            interest = self.interests[descriptor] = Interest(self, descriptor, pollable, 0, 0)
            pollable.watch.append(interest)
        interest.events = events | ALWAYS
        interest.data = data
        self.changes.pop(interest, None)
        if now(pollable) & interest.events:
            interest.woken()

    def drop(self, descriptor: int) -> bool:
        """Unregister a descriptor, and return whether it was registered."""
        interest = self.interests.pop(descriptor, None)
        if interest is None:
            return False
        self.changes.pop(interest, None)
        if interest in interest.pollable.watch:
            interest.pollable.watch.remove(interest)
        return True

    def take(self, most: int) -> list[bytes]:
        """Return up to `most` encoded `epoll_event` structures, in the order they became ready."""
        found: list[bytes] = []
        for interest in [*self.changes]:
            bits = now(interest.pollable) & interest.events
            if not bits:
                del self.changes[interest]
                continue
            if len(found) == most:
                break
            found.append(_EVENT.pack(bits, interest.data))
            self.told = interest
            del self.changes[interest]
            if interest.events & EPOLLONESHOT:
                interest.events = 0
            elif not interest.events & EPOLLET:
                self.changes[interest] = None  # Level-triggered: report it again, after the others.
        self.changed()
        return found

    def close(self) -> None:
        """Unregister all descriptors."""
        for descriptor in [*self.interests]:
            self.drop(descriptor)


def now(pollable: Any) -> int:
    """Return the poll events of an object, including POLLRDNORM and POLLWRNORM."""
    bits: int = pollable.bits
    return bits | (EPOLLRDNORM if bits & IN else 0) | (EPOLLWRNORM if bits & OUT else 0)


def _begin_wait(thread: Thread, duration: int | None, name: str) -> int | None:
    """Make a thread wait in the call `name`, for `duration` nanoseconds or with None forever."""
    thread.name = name
    if duration is not None:
        node = node_of(thread)
        node.sleep(thread, node.time.now + duration)
    return None


def _has_timed_out(thread: Thread, duration: int | None) -> bool:
    """Return whether a `poll` or `select` has timed out; a pending signal beats a timeout of 0."""
    return thread.expired or (duration == 0 and not (thread.mask_at and interrupts(thread)))


def epoll_create(thread: Thread, flags: int, *_: int) -> int:
    """Answer `epoll_create` with a simulated epoll instance."""
    opened = OpenFileDescription(Epoll(node_of(thread)))
    return give(thread, opened, flags)


def epoll_ctl(thread: Thread, epoll: int, operation: int, fd: int, address: int, *_: int) -> int:
    """Answer `epoll_ctl` by adding, changing or removing a registration."""
    process = thread.process
    opened = process.files.get(number(epoll))
    watched = process.files.get(number(fd))
    if opened is None or not isinstance(opened.pollable, Epoll):
        return -errno.EBADF
    poll: Epoll = opened.pollable
    if watched is None and ready_for(thread, number(fd)) == NVAL:
        return -errno.EBADF
    if watched is None:
        return (
            -errno.EPERM if operation != EPOLL_CTL_DEL else -errno.ENOENT
        )  # Real files cannot be watched.
    known = poll.interests.get(number(fd))
    if (
        known is not None and known.pollable is not watched.pollable
    ):  # The registered descriptor was closed, and its number was reused.
        poll.drop(number(fd))
        known = None
    if operation == EPOLL_CTL_DEL:
        return 0 if poll.drop(number(fd)) else -errno.ENOENT
    events, data = _EVENT.unpack(process.read(address, _EVENT.size))
    if (operation == EPOLL_CTL_ADD) != (known is None):
        return -errno.EEXIST if operation == EPOLL_CTL_ADD else -errno.ENOENT
    poll.register(number(fd), watched.pollable, events, data)
    return 0


def epoll_pwait(
    thread: Thread, epoll: int, address: int, most: int, timeout: int, mask_at: int, *_: int
) -> int | None:
    """Emulate the `epoll_pwait` system call for a traced thread."""
    thread.mask_at = mask_at
    timeout &= 0xFFFFFFFF
    return _epoll(thread, epoll, address, most, None if timeout >> 31 else timeout * _MILLI)


def epoll_wait(
    thread: Thread, epoll: int, address: int, most: int, timeout: int, *_: int
) -> int | None:
    """Emulate the `epoll_wait` system call for a traced thread."""
    return epoll_pwait(thread, epoll, address, most, timeout, 0)


def epoll_pwait2(
    thread: Thread, epoll: int, address: int, most: int, timeout: int, mask_at: int, *_: int
) -> int | None:
    """Emulate the `epoll_pwait2` system call for a traced thread."""
    thread.mask_at = mask_at
    return _epoll(thread, epoll, address, most, read_time(thread, timeout) if timeout else None)


def _epoll(thread: Thread, epoll: int, address: int, most: int, duration: int | None) -> int | None:
    """Write an epoll instance's ready events and return their number, or wait up to `duration`."""
    opened = thread.process.files.get(epoll & 0xFFFFFFFF)
    pollable = opened.pollable if opened is not None else None
    if not isinstance(pollable, Epoll):
        return -errno.EBADF
    if pollable.changes and (found := pollable.take(number(most))):
        thread.process.write(address, b"".join(found))
        return len(found)
    if duration == 0 or thread.expired:
        return 0
    thread.wait_for((pollable,))
    return _begin_wait(thread, duration, "epoll")


def poll(thread: Thread, address: int, count: int, timeout: int, *_: int) -> int | None:
    """Emulate the `poll` system call for a traced thread."""
    return _poll(thread, address, count, None if number(timeout) < 0 else timeout * _MILLI)


def ppoll(
    thread: Thread, address: int, count: int, timeout: int, mask_at: int, *_: int
) -> int | None:
    """Emulate the `ppoll` system call for a traced thread."""
    thread.mask_at = mask_at
    return _poll(thread, address, count, read_time(thread, timeout) if timeout else None)


def _poll(thread: Thread, address: int, count: int, duration: int | None) -> int | None:
    """Fill in an array of `pollfd` and return the number of ready ones, or wait up to `duration`."""
    asked = [*_POLL.iter_unpack(before := thread.process.read(address, 8 * count))]
    answers = []
    ready = 0
    for fd, events, _ in asked:
        bits = 0 if fd < 0 else ready_for(thread, fd) & (events | ALWAYS | NVAL)
        if bits:
            ready = ready + 1
            thread.process.last_ready = fd
        answers.append(_POLL.pack(fd, events, bits))
    if ready or _has_timed_out(thread, duration):
        if (after := b"".join(answers)) != before:
            thread.process.write(address, after)
        return ready
    thread.wait_for(pollables_of(thread, [fd for fd, _, _ in asked]))
    return _begin_wait(thread, duration, "poll")


def ready_for(thread: Thread, fd: int) -> int:
    """Return the poll events of a descriptor; a real file is always readable and writable."""
    opened = thread.process.files.get(fd)
    if opened is not None:
        return now(opened.pollable)
    return IN | OUT if os.path.lexists(f"/proc/{thread.process.pid}/fd/{fd}") else NVAL


def pollables_of(thread: Thread, descriptors: list[int]) -> list[Any]:
    """Return the distinct objects behind those descriptors that are simulated."""
    files = thread.process.files
    return [*dict.fromkeys(files[fd].pollable for fd in descriptors if fd in files)]


def select(
    thread: Thread, count: int, reads: int, writes: int, others: int, address: int, *_: int
) -> Any:
    """Emulate the `select` system call for a traced thread."""
    duration = None
    if address:
        seconds, micro = struct.unpack("<qq", thread.process.read(address, 16))
        duration = seconds * _SECOND + micro * 1000
    return _select(thread, count, (reads, writes, others), duration)


def pselect(
    thread: Thread, count: int, reads: int, writes: int, others: int, address: int, signals: int
) -> Any:
    """Answer `pselect6`; `signals` points to the address and size of a signal mask."""
    if signals:
        thread.mask_at = int.from_bytes(thread.process.read(signals, 8), "little")
    return _select(
        thread, count, (reads, writes, others), read_time(thread, address) if address else None
    )


def _select(thread: Thread, count: int, sets: tuple[int, ...], duration: int | None) -> int | None:
    """Update the three descriptor sets and return the number of ready ones, or wait up to `duration`."""
    process = thread.process
    size = (number(count) + 63) // 64 * 8
    asked = [
        int.from_bytes(process.read(set_address, size), "little") if set_address else 0
        for set_address in sets
    ]
    named = [fd for fd in range(number(count)) if any(bits >> fd & 1 for bits in asked)]
    found = [0, 0, 0]
    ready = 0
    for fd in named:
        bits = ready_for(thread, fd)
        if bits & NVAL:
            return -errno.EBADF
        for which, wanted in enumerate((IN | ALWAYS, OUT | EPOLLERR, EPOLLPRI)):
            if asked[which] >> fd & 1 and bits & wanted:
                found[which] |= 1 << fd
                ready += 1
    if ready or _has_timed_out(thread, duration):
        for address, ready_set in zip(sets, found, strict=True):
            if address:
                process.write(address, ready_set.to_bytes(size, "little"))
        return ready
    thread.wait_for(pollables_of(thread, named))
    return _begin_wait(thread, duration, "select")


SECOND = 10**9
_SIGNALS = (signal.SIGALRM, signal.SIGVTALRM, signal.SIGPROF)


class IntervalTimer:
    """A process's `setitimer` timer, which sends a signal.

    Attributes:
        at: When it expires, in virtual nanoseconds; None if it is off.
        every: Its interval, or 0 for a one-shot timer.
    """

    __slots__ = ("_node", "_process", "_sent", "at", "every")

    def __init__(self, node: ProcessNode, process: Process, sent: int) -> None:
        """Create a disarmed timer that sends the signal with the number `sent` to a process."""
        self._node = node
        self._process = process
        self._sent = sent
        self.at: int | None = None
        self.every = 0

    def ring(self, now: int) -> None:
        """Send the timer's signal, and rearm it if it is periodic."""
        self.at = now + self.every if self.every else None
        if self._process.ended is None:
            if send(self._node, self._process, self._sent, BY_KERNEL):
                end(self._node, self._process, self._sent)
        else:
            self.at = None


def _set_timer(thread: Thread, which: int, first: int, every: int) -> tuple[int, int]:
    """Set one of a process's interval timers, and return its previous (remaining time, interval)."""
    node = node_of(thread)
    interval_timers = thread.process.interval_timers
    bell = interval_timers.get(which)
    if bell is None:
        bell = interval_timers[which] = IntervalTimer(node, thread.process, _SIGNALS[which])
        node.alarms.append(bell)
    left = 0 if bell.at is None else max(1, bell.at - node.time.now)
    before = left, bell.every
    bell.at = node.time.now + first if first else None
    bell.every = every
    return before


def alarm(thread: Thread, seconds: int, *_: int) -> int:
    """Answer `alarm` in virtual time."""
    return -(-_set_timer(thread, ITIMER_REAL, (seconds & 0xFFFFFFFF) * SECOND, 0)[0] // SECOND)


def setitimer(thread: Thread, which: int, new: int, old: int, *_: int) -> int:
    """Answer `setitimer` in virtual time; timers of CPU time are not supported."""
    if which != ITIMER_REAL:  # Profilers can do without timers of CPU time.
        if which not in (ITIMER_VIRTUAL, ITIMER_PROF):
            return -errno.EINVAL
        return refuse(thread, "a timer of processor time", 0)
    every, every_micro, first, first_micro = struct.unpack("<4q", thread.process.read(new, 32))
    before = _set_timer(
        thread, which, first * SECOND + first_micro * 1000, every * SECOND + every_micro * 1000
    )
    if old:
        parts = [part for value in reversed(before) for part in divmod(value // 1000, 10**6)]
        thread.process.write(old, struct.pack("<4q", *parts))
    return 0


def getitimer(thread: Thread, which: int, address: int, *_: int) -> int:
    """Emulate the `getitimer` system call for a traced thread."""
    bell = thread.process.interval_timers.get(which)
    if which not in (ITIMER_REAL, ITIMER_VIRTUAL, ITIMER_PROF):
        return -errno.EINVAL
    left = 0
    if bell is not None and bell.at is not None:
        left = max(1000, bell.at - node_of(thread).time.now)
    every = bell.every if bell is not None else 0
    parts = [part for value in (every, left) for part in divmod(value // 1000, 10**6)]
    thread.process.write(address, struct.pack("<4q", *parts))
    return 0


HANDLERS: dict[str, Handler] = {
    "epoll_create": epoll_create,
    "epoll_create1": epoll_create,
    "epoll_ctl": epoll_ctl,
    "epoll_wait": epoll_wait,
    "epoll_pwait": epoll_pwait,
    "epoll_pwait2": epoll_pwait2,
    "poll": poll,
    "ppoll": ppoll,
    "select": select,
    "pselect6": pselect,
    "alarm": alarm,
    "setitimer": setitimer,
    "getitimer": getitimer,
}
