"""Pass descriptors and credentials over Unix sockets (`SCM_RIGHTS`, `SCM_CREDENTIALS`).

A simulated descriptor travels as a reference to its open file description. A real file is held open by
demi in transit, and the receiver reopens it at the same position. Sources: unix(7), cmsg(3).
"""

from __future__ import annotations

import errno
import fcntl
import os
import socket
import struct
from collections.abc import Iterable
from contextlib import suppress
from weakref import finalize

from demi.interpose.processes.kernel.process import OpenFileDescription, Process, Thread
from demi.interpose.processes.syscalls.basic import node_of
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.tracer.c_library import libc
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    AT_FDCWD,
    MSG_CMSG_CLOEXEC,
    MSG_CTRUNC,
    O_CLOEXEC,
    SCM_CREDENTIALS,
    SCM_RIGHTS,
    SOL_SOCKET,
)

_HEADER = struct.Struct("<Qii")  # `struct cmsghdr`: size, level and type
_MESSAGE_HEADER = struct.Struct("<7Q")  # `struct msghdr`
_RIGHTS = (SOL_SOCKET, SCM_RIGHTS)
_CREDENTIALS = (SOL_SOCKET, SCM_CREDENTIALS)


class PassedFile:
    """A real file in transit over a Unix socket, held open by a descriptor of this process."""

    def __init__(self, pid: int, descriptor: int) -> None:
        """Duplicate a descriptor of the process `pid` into this process."""
        # Some builds of Python lack `os.pidfd_open`.
        process = int(libc().syscall(NUMBERS["pidfd_open"], pid, 0))
        self.descriptor = int(libc().syscall(NUMBERS["pidfd_getfd"], process, descriptor, 0))
        os.close(process)
        if self.descriptor < 0:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        finalize(self, os.close, self.descriptor)

    def open_by(self, thread: Thread, close_by_exec: bool) -> int:
        """Open the file in the receiving thread's process; return the descriptor or a negative errno."""
        tracee = thread.tracee
        flags = fcntl.fcntl(self.descriptor, fcntl.F_GETFL) & ~(os.O_CREAT | os.O_NOFOLLOW)
        with thread.holding(f"/proc/{os.getpid()}/fd/{self.descriptor}\0".encode()) as address:
            found = tracee.make(
                "openat", AT_FDCWD, address, flags | (os.O_CLOEXEC if close_by_exec else 0), 0
            )
        if found == -errno.EACCES:  # A process in a user namespace may not open demi's descriptors.
            return self._send_to(thread, close_by_exec)
        if found >= 0:
            with suppress(OSError):  # a terminal has no position
                tracee.make("lseek", found, os.lseek(self.descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
        return found

    def _send_to(self, thread: Thread, close_by_exec: bool) -> int:
        """Pass the file over a real socket pair that the thread makes; return as `open_by` does."""
        make = thread.tracee.make
        process = thread.process
        space = socket.CMSG_SPACE(4)
        with thread.holding(bytes(_MESSAGE_HEADER.size + space)) as address:
            control = address + _MESSAGE_HEADER.size
            if (result := make("socketpair", socket.AF_UNIX, socket.SOCK_DGRAM, 0, control)) < 0:
                return result
            sending, receiving = struct.unpack("<ii", process.read(control, 8))
            end = PassedFile(process.pid, sending)
            with socket.fromfd(end.descriptor, socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
                socket.send_fds(channel, [b""], [self.descriptor])
            process.write(address, _MESSAGE_HEADER.pack(0, 0, 0, 0, control, space, 0))
            result = make("recvmsg", receiving, address, 0)
            has_arrived = (
                result >= 0
                and _MESSAGE_HEADER.unpack(process.read(address, _MESSAGE_HEADER.size))[5]
            )
            (received,) = struct.unpack("<i", process.read(control + _HEADER.size, 4))
        make("close", sending)
        make("close", receiving)
        if not has_arrived:
            return -errno.EMFILE
        # The pair has had the lowest free numbers, of which the file must get the first.
        result = make(
            "fcntl", received, fcntl.F_DUPFD_CLOEXEC if close_by_exec else fcntl.F_DUPFD, 0
        )
        make("close", received)
        return result


class Parcel:
    """The ancillary data of a Unix socket message.

    Attributes:
        process: The sending process.
        sent: The descriptors being passed.
        owner: The sender's credentials, if they are passed.
    """

    def __init__(
        self, process: Process, sent: list[OpenFileDescription | PassedFile], owner: bytes = b""
    ) -> None:
        """Take the sending process, the open files that it passes (SCM_RIGHTS), and its credentials as a
        packed `struct ucred`.
        """
        self.process = process
        self.sent = sent
        self.owner = owner

    def keep(self) -> list[OpenFileDescription | PassedFile]:
        """Take another reference to each passed descriptor and return them."""
        for passed in self.sent:
            if isinstance(passed, OpenFileDescription):
                passed.links += 1
        return [*self.sent]

    def drop(self) -> None:
        """Release the passed descriptors, because nobody will receive them."""
        drop(self.process, self.sent)


def sent_with(process: Process, address: int, size: int) -> list[OpenFileDescription | PassedFile]:
    """Return the open files named in a call's control messages; raise OSError for a closed descriptor."""
    data = process.read(address, size)
    found = []
    while len(data) >= _HEADER.size:
        length, *what = _HEADER.unpack_from(data)
        if tuple(what) == _RIGHTS:
            for fd in struct.unpack_from(f"<{(length - _HEADER.size) // 4}i", data, _HEADER.size):
                opened = process.files.get(fd)
                found.append(opened if opened is not None else PassedFile(process.pid, fd))
        data = data[max(length + 7 & ~7, _HEADER.size) :]
    return found


def drop(process: Process, sent: Iterable[OpenFileDescription | PassedFile]) -> None:
    """Release passed descriptors that nobody will receive."""
    for passed in sent:
        if isinstance(passed, OpenFileDescription):
            process.release(passed)


def receive(
    thread: Thread, address: int, room: int, flags: int, credentials: bytes
) -> tuple[int, int]:
    """Write the received descriptors and credentials as control messages; return (their size, flags)."""
    came = thread.came
    thread.came = []
    process = thread.process
    numbers = []
    used = 0
    cut = 0
    room = room if address else 0
    if credentials:
        message = _HEADER.pack(_HEADER.size + len(credentials), *_CREDENTIALS) + credentials
        if room < _HEADER.size:
            cut = MSG_CTRUNC
            room = 0
        else:
            process.write(address, message[:room])
            cut = MSG_CTRUNC if room < len(message) else 0
            used = min(room, len(message) + 7 & ~7)
    close = bool(flags & MSG_CMSG_CLOEXEC)
    fit = max(0, room - used - _HEADER.size) // 4
    for passed in came[:fit]:
        if isinstance(passed, OpenFileDescription):
            numbers.append(give(thread, passed, O_CLOEXEC if close else 0))
        else:
            found = passed.open_by(thread, close)
            if found < 0:
                node_of(thread).lacks["a file sent by another user"] = None
            else:
                numbers.append(found)
    drop(process, came[fit:])
    cut |= MSG_CTRUNC if came[fit:] else 0
    if not numbers:
        return used, cut
    size = _HEADER.size + 4 * len(numbers)
    message = _HEADER.pack(size, *_RIGHTS) + struct.pack(f"<{len(numbers)}i", *numbers)
    process.write(address + used, message)
    return min(room, used + (size + 7 & ~7)), cut
