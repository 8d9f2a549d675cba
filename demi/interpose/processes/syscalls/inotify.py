"""Answer the `inotify` calls.

A node's files are real, so demi creates a real inotify instance on the program's behalf and wakes the
waiting threads once the node is idle. Source: inotify(7).
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import struct
from weakref import finalize

from demi.interpose.processes.kernel.node import Pollable, ProcessNode
from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.syscalls.basic import Handler, node_of, number
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.syscalls.unix import opened_path
from demi.interpose.processes.tracer.c_library import libc
from demi.linux.constants import FIONREAD, IN_DONT_FOLLOW, IN_ONLYDIR, O_NONBLOCK, O_PATH
from demi.machine.tcp import IN

_NOTICE = struct.Struct("<iIII")  # `struct inotify_event`: watch, mask, cookie and name length
_WATCH = re.compile(r"inotify wd:(\w+) ino:(\w+) sdev:\w+ mask:(\w+)")


def _make_instance() -> int:
    descriptor: int = libc().inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "inotify_init1")
    return descriptor


class FileWatch(Pollable):
    """An inotify instance of a program, backed by a real one.

    Attributes:
        told: The number of pending bytes that its waiters have already been woken for.
    """

    __slots__ = (
        "__weakref__",
        "_cookies",
        "_count",
        "_numbers",
        "_saved",
        "_unread",
        "descriptor",
        "told",
    )

    def __init__(self, node: ProcessNode) -> None:
        """Create a real, non-blocking inotify instance and register it with the node. Raise OSError if
        the kernel refuses.
        """
        super().__init__(node)
        self.descriptor = _make_instance()
        finalize(self, os.close, self.descriptor)
        self._cookies: dict[int, int] = {}
        self.told = 0
        self._count = 0
        self._numbers: dict[int, tuple[int, str]] = {}
        """By the kernel's number of a watch: the number that the program knows, and the watched path."""
        self._saved: list[tuple[int, str, int]] = []
        self._unread: list[bytes] = []
        """The events that have been taken from the kernel, as the program is to read them."""
        node.watches.append(self)

    def add(self, file: int, events: int, known: int = 0) -> int:
        """Watch the file behind a descriptor of this process. Return the watch's number, or raise OSError."""
        link = f"/proc/self/fd/{file}"
        real = libc().inotify_add_watch(self.descriptor, link.encode(), ctypes.c_uint(events))
        if real < 0:
            raise OSError(ctypes.get_errno(), "inotify_add_watch")
        if real in self._numbers:
            known = self._numbers[real][0]
        elif not known:
            known = self._count = self._count + 1
        self._numbers[real] = known, os.readlink(link)
        return known

    def remove(self, known: int) -> int:
        """End a watch, and return 0 or a negative errno."""
        real = next((real for real, (one, _) in self._numbers.items() if one == known), -1)
        return 0 if libc().inotify_rm_watch(self.descriptor, real) == 0 else -ctypes.get_errno()

    def save(self, process: Process) -> bool:
        """Take the events and watches from the kernel for a checkpoint. Return False if a watched file is no
        longer where a process of the node has found it.
        """
        self._collect()
        self._saved = []
        with open(f"/proc/self/fdinfo/{self.descriptor}", encoding="utf-8") as file:
            watches = _WATCH.findall(file.read())
        for real, inode, events in ([int(digits, 16) for digits in one] for one in watches):
            known, path = self._numbers[real]
            place = f"/proc/{process.pid}/root{path}"
            if not os.path.lexists(place) or os.lstat(place).st_ino != inode:
                return False
            self._saved.append((known, path, events))
        return True

    def renew(self, process: Process) -> None:
        """Watch the files of a restored checkpoint with a new instance, which has not seen the restore."""
        fresh = _make_instance()
        os.dup2(fresh, self.descriptor, inheritable=False)
        os.close(fresh)
        self._numbers = {}
        for known, path, events in self._saved:
            file = os.open(f"/proc/{process.pid}/root{path}", O_PATH | os.O_NOFOLLOW)
            try:
                self.add(file, events, known)
            finally:
                os.close(file)

    def _collect(self) -> None:
        """Take the kernel's events, and give them numbers and cookies that are the same in every run."""
        size = int.from_bytes(fcntl.ioctl(self.descriptor, FIONREAD, bytes(4)), "little")
        data = os.read(self.descriptor, size) if size else b""
        offset = 0
        while offset < len(data):
            real, what, cookie, length = _NOTICE.unpack_from(data, offset)
            if cookie:  # The kernel's cookies count renames on the whole host.
                cookie = self._cookies.setdefault(cookie, len(self._cookies) + 1)
            known = self._numbers[real][0] if real in self._numbers else real
            offset += _NOTICE.size + length
            event = _NOTICE.pack(known, what, cookie, length) + data[offset - length : offset]
            if self._unread[-1:] != [event]:  # The kernel merges these, too.
                self._unread.append(event)

    @property
    def size(self) -> int:
        """The number of bytes that can be read."""
        self._collect()
        return sum(map(len, self._unread))

    @property
    def bits(self) -> int:
        """IN if events are pending, else 0."""
        return IN if self.size else 0

    @bits.setter
    def bits(self, value: int) -> None:
        """Ignore the assignment, because the bits are read from the kernel."""

    def recv(self, size: int, peek: bool = False) -> bytes | int:
        """Read whole inotify events, with deterministic cookies, or return a negative errno;
        ignores `peek`.
        """
        if not self.size:
            return -errno.EAGAIN
        data = b""
        while self._unread and len(data) + len(self._unread[0]) <= size:
            data += self._unread.pop(0)
        if data:
            self.told = self.size
        return data or -errno.EINVAL

    def close(self) -> None:
        """Remove this inotify instance from its node."""
        node: ProcessNode = self.host  # type: ignore[assignment]
        node.watches.remove(self)


def wake_waiters(node: ProcessNode) -> bool:
    """Wake the waiters of inotify instances with new events; return whether any thread became ready."""
    found = False
    for watch in node.watches:
        if watch.watch and (size := watch.size) > watch.told:
            watch.told = size
            found = True
            watch.tell()
    return found and bool(node.queue)


def inotify_init1(thread: Thread, flags: int, *_: int) -> int:
    """Emulate the `inotify_init1` system call for a traced thread."""
    try:
        watch = FileWatch(node_of(thread))
    except OSError as error:
        return -(error.errno or errno.EMFILE)
    opened = OpenFileDescription(watch, os.O_RDONLY | flags & O_NONBLOCK)
    return give(thread, opened, flags)


def inotify_init(thread: Thread, *_: int) -> int:
    """Emulate the `inotify_init` system call for a traced thread."""
    return inotify_init1(thread, 0)


def _watch(thread: Thread, fd: int) -> FileWatch | int:
    """Return the inotify instance behind a descriptor, or a negative errno."""
    opened = thread.process.files.get(number(fd))
    if opened is None:
        return -errno.EBADF
    return opened.pollable if isinstance(opened.pollable, FileWatch) else -errno.EINVAL


def inotify_add_watch(thread: Thread, fd: int, path: int, events: int, *_: int) -> int:
    """Answer `inotify_add_watch`, resolving the path as the process sees it."""
    watch = _watch(thread, fd)
    if isinstance(watch, int):
        return watch
    events &= 0xFFFFFFFF
    flags = os.O_NOFOLLOW if events & IN_DONT_FOLLOW else 0
    flags |= os.O_DIRECTORY if events & IN_ONLYDIR else 0
    try:
        with opened_path(thread.process, thread.process.text(path), flags) as file:
            return watch.add(file, events & ~(IN_DONT_FOLLOW | IN_ONLYDIR))
    except OSError as error:
        return -(error.errno or errno.ENOENT)


def inotify_rm_watch(thread: Thread, fd: int, number_of: int, *_: int) -> int:
    """Emulate the `inotify_rm_watch` system call for a traced thread."""
    watch = _watch(thread, fd)
    if isinstance(watch, int):
        return watch
    return watch.remove(number(number_of))


HANDLERS: dict[str, Handler] = {
    "inotify_init": inotify_init,
    "inotify_init1": inotify_init1,
    "inotify_add_watch": inotify_add_watch,
    "inotify_rm_watch": inotify_rm_watch,
}
