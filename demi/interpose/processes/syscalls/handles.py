"""Descriptors of processes (pidfd): told when one ends, and a signal goes to that one and no later one.

An open folder `/proc/NUMBER` is such a descriptor, too.  Source: pidfd_open(2), pidfd_send_signal(2).
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress

from demi.interpose.processes.node import Pollable
from demi.interpose.processes.process import NON_BLOCKING, OpenFileDescription, Process, Thread
from demi.interpose.processes.syscalls.basic import Answer, node_of, number
from demi.interpose.processes.syscalls.numbers import CLOSE_BY_EXEC, give
from demi.interpose.processes.syscalls.signals import MOST, send_to
from demi.machine.tcp import IN

_FOLDER = re.compile(r"/proc/(\d+)$")
_BY_USER = 0


class ProcessHandle(Pollable):
    """Something can be read once its process is over."""

    __slots__ = ("process",)

    def __init__(self, process: Process) -> None:
        super().__init__(process.host)
        self.process = process
        process.handles.append(self)
        self.changed()

    def changed(self) -> None:
        self.bits = 0 if self.process.ended is None else IN

    def close(self) -> None:
        self.process.handles.remove(self)


def give_handle(thread: Thread, process: Process, flags: int = 0, least: int = 0) -> int:
    """A new descriptor of a process, which other programs do not inherit."""
    opened = OpenFileDescription(ProcessHandle(process), 2 | flags & NON_BLOCKING)
    return give(thread, opened, CLOSE_BY_EXEC, least)


def _all(thread: Thread) -> list[Process]:
    """Those of the node, with those that ended and were not waited for."""
    running = node_of(thread).processes
    return [*running, *(child for one in running for child in one.children)]


def pidfd_open(thread: Thread, wanted: int, flags: int, *_: int) -> int:
    wanted = number(wanted)
    if flags & ~NON_BLOCKING or wanted <= 0:
        return -errno.EINVAL
    found = next((one for one in _all(thread) if one.number == wanted), None)
    return -errno.ESRCH if found is None else give_handle(thread, found, flags)


def process_behind(thread: Thread, fd: int) -> Process | None:
    """The process that a descriptor stands for."""
    opened = thread.process.files.get(number(fd))
    if opened is not None:
        return opened.thing.process if isinstance(opened.thing, ProcessHandle) else None
    with suppress(OSError):
        folder = _FOLDER.match(os.readlink(f"/proc/{thread.process.pid}/fd/{number(fd)}"))
        if folder:
            return next((one for one in _all(thread) if one.pid == int(folder[1])), None)
    return None


def pidfd_send_signal(
    thread: Thread, fd: int, sent: int, info: int, flags: int, *_: int
) -> int | None:
    process, sent = process_behind(thread, fd), number(sent)
    if process is None:
        return -errno.EBADF
    if flags or not 0 <= sent <= MOST:
        return -errno.EINVAL
    if process not in _all(thread):
        return -errno.ESRCH
    if sent and process.ended is None:
        send_to(thread, process, sent, _BY_USER)
    return 0 if thread.process.ended is None else None


ANSWERS: dict[str, Answer] = {"pidfd_open": pidfd_open, "pidfd_send_signal": pidfd_send_signal}
