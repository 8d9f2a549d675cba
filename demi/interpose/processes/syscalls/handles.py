"""Answer the calls for process descriptors (pidfd), which report an exit and receive signals.

An open `/proc/NUMBER` folder also counts as one. Sources: pidfd_open(2), pidfd_send_signal(2).
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress

from demi.interpose.processes.kernel.node import Pollable
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.syscalls.basic import Handler, node_of, number
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.syscalls.signals import MOST, send_to
from demi.linux.constants import O_CLOEXEC, O_NONBLOCK, O_RDWR, SI_USER
from demi.machine.tcp import IN

_FOLDER = re.compile(r"/proc/(\d+)$")


class ProcessHandle(Pollable):
    """A simulated pidfd, which becomes readable when its process ends."""

    __slots__ = ("process",)

    def __init__(self, process: Process) -> None:
        super().__init__(process.host)
        self.process = process
        process.handles.append(self)
        self.changed()

    def changed(self) -> None:
        """Recompute the poll bits: readable once the process has ended."""
        self.bits = 0 if self.process.ended is None else IN

    def close(self) -> None:
        """Remove this descriptor from those that refer to the process."""
        self.process.handles.remove(self)


def give_handle(thread: Thread, process: Process, flags: int = 0, least: int = 0) -> int:
    """Return a new close-on-exec pidfd for a process."""
    opened = OpenFileDescription(ProcessHandle(process), O_RDWR | flags & O_NONBLOCK)
    return give(thread, opened, O_CLOEXEC, least)


def _all(thread: Thread) -> list[Process]:
    """Return all processes of the thread's node, including zombies."""
    running = node_of(thread).processes
    return [*running, *(child for parent in running for child in parent.children)]


def pidfd_open(thread: Thread, wanted: int, flags: int, *_: int) -> int:
    """Answer `pidfd_open` for a virtual process id."""
    wanted = number(wanted)
    if flags & ~O_NONBLOCK or wanted <= 0:
        return -errno.EINVAL
    found = next((candidate for candidate in _all(thread) if candidate.number == wanted), None)
    return -errno.ESRCH if found is None else give_handle(thread, found, flags)


def process_behind(thread: Thread, fd: int) -> Process | None:
    """Return the process that a pidfd or an open `/proc/NUMBER` folder refers to, or None."""
    opened = thread.process.files.get(number(fd))
    if opened is not None:
        return opened.pollable.process if isinstance(opened.pollable, ProcessHandle) else None
    with suppress(OSError):
        folder = _FOLDER.match(os.readlink(f"/proc/{thread.process.pid}/fd/{number(fd)}"))
        if folder:
            return next(
                (candidate for candidate in _all(thread) if candidate.pid == int(folder[1])), None
            )
    return None


def pidfd_send_signal(
    thread: Thread, fd: int, sent: int, info: int, flags: int, *_: int
) -> int | None:
    """Emulate the `pidfd_send_signal` system call for a traced thread."""
    process = process_behind(thread, fd)
    sent = number(sent)
    if process is None:
        return -errno.EBADF
    if flags or not 0 <= sent <= MOST:
        return -errno.EINVAL
    if process not in _all(thread):
        return -errno.ESRCH
    if sent and process.ended is None:
        send_to(thread, process, sent, SI_USER)
    return 0 if thread.process.ended is None else None


HANDLERS: dict[str, Handler] = {"pidfd_open": pidfd_open, "pidfd_send_signal": pidfd_send_signal}
