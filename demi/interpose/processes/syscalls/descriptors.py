"""Answer the calls that close, duplicate and inspect descriptors, and those for eventfd and timerfd.

A descriptor is a per-process number for a shared open file description, so duplicates and forks need
only a reference count.
"""

from __future__ import annotations

import errno
import struct
from collections.abc import Sequence
from typing import Any

from demi.interpose.processes.kernel.clock import PAGE_FD
from demi.interpose.processes.kernel.machine_files import RandomDevice
from demi.interpose.processes.kernel.node import EventCounter, ProcessOutput, ProcessTimer
from demi.interpose.processes.kernel.process import OpenFileDescription, Thread
from demi.interpose.processes.output.line_buffering import (
    TERMINAL_DEVICE,
    TERMINAL_MODE,
    may_use_stdio,
)
from demi.interpose.processes.syscalls import interfaces
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number, write_time
from demi.interpose.processes.syscalls.directories import getdents64
from demi.interpose.processes.syscalls.file_status import STAT, STATX, answer_status
from demi.interpose.processes.syscalls.locks import (
    LOCK_QUERIES,
    NON_BLOCKING_COMMAND,
    lock_part,
    who_has,
)
from demi.interpose.processes.syscalls.numbers import give, of_files, take
from demi.interpose.processes.syscalls.sockets import Socket, note_closing
from demi.interpose.processes.syscalls.syncs import duplicate_real
from demi.interpose.processes.tracer.processor import abi
from demi.linux.constants import (
    AT_EMPTY_PATH,
    CLOCK_MONOTONIC,
    CLOCK_REALTIME,
    CLOSE_RANGE_CLOEXEC,
    EFD_SEMAPHORE,
    EXT4_SUPER_MAGIC,
    F_DUPFD,
    F_DUPFD_CLOEXEC,
    F_GETFD,
    F_GETFL,
    F_GETPIPE_SZ,
    F_SETFD,
    F_SETFL,
    F_SETPIPE_SZ,
    FASYNC,
    FD_CLOEXEC,
    FIOASYNC,
    FIOCLEX,
    FIONBIO,
    FIONCLEX,
    FIONREAD,
    O_ACCMODE,
    O_CLOEXEC,
    O_NONBLOCK,
    O_RDWR,
    TFD_TIMER_ABSTIME,
)
from demi.machine.pipes import PAGE, PipeEnd

_RANDOM_DEVICE_MODE = 0o020666
_RANDOM_DEVICE_NUMBER = 0x109
_BLOCKS = 1 << 24  # the size that `statfs` reports for every disk
_FIFO_MODE = 0o010600
_SOCKET_MODE = 0o140777
_OTHER_MODE = 0o000600


def close(thread: Thread, fd: int, *_: int) -> int:
    """Answer `close` for simulated descriptors, and pass real ones to the kernel."""
    if number(fd) not in thread.process.files:
        return PASS
    note_closing(thread, fd)
    thread.process.close(number(fd))
    return PASS if of_files(number(fd)) else 0


def close_range(thread: Thread, first: int, last: int, flags: int, *_: int) -> int:
    """Answer `close_range` for the simulated descriptors in the range, then pass it to the kernel."""
    process = thread.process
    marked = number(flags) & CLOSE_RANGE_CLOEXEC
    for fd in [fd for fd in process.files if first <= fd <= last & 0xFFFFFFFF]:
        if marked:
            process.closed_by_exec.add(fd)
        else:
            process.close(fd)
    last &= 0xFFFFFFFF
    if not first <= PAGE_FD <= last:
        return PASS
    for low, high in ((first, PAGE_FD - 1), (PAGE_FD + 1, last)):
        if low <= high:
            thread.tracee.make("close_range", low, high, flags)
    return 0


def _duplicate(thread: Thread, fd: int, least: int, flags: int) -> int:
    """Duplicate a simulated descriptor to a number of at least `least`; pass real ones to the kernel."""
    process = thread.process
    opened = process.files.get(number(fd))
    if opened is None:
        return duplicate_real(thread, fd)
    opened.links += 1
    return give(thread, opened, flags, least)


def dup(thread: Thread, fd: int, *_: int) -> int:
    """Emulate the `dup` system call for a traced thread."""
    return _duplicate(thread, fd, 0, 0)


def dup3(thread: Thread, fd: int, to: int, flags: int = 0, *_: int) -> int:
    """Answer `dup3`, where either descriptor may be simulated or real."""
    process = thread.process
    to = number(to)
    fd = number(fd)
    opened = process.files.get(fd)
    if fd == to and opened is not None:
        return to
    if to in process.files:
        process.close(to)
    if opened is None:  # A real file takes the number.
        return duplicate_real(thread, fd)
    if of_files(to) and (result := take(thread, to, flags)) < 0:
        return result
    opened.links += 1
    process.put_at(to, opened, close_by_exec=bool(flags & O_CLOEXEC))
    return to


def dup2(thread: Thread, fd: int, to: int, *_: int) -> int:
    """Emulate the `dup2` system call for a traced thread."""
    return dup3(thread, fd, to)


def fcntl(thread: Thread, fd: int, command: int, argument: int, *_: int) -> int | None:
    """Answer `fcntl`: duplication, flags and pipe sizes of simulated descriptors, and file locks."""
    process = thread.process
    fd = number(fd)
    command = number(command)
    opened = process.files.get(fd)
    if command in (F_DUPFD, F_DUPFD_CLOEXEC):
        return _duplicate(thread, fd, argument, O_CLOEXEC if command == F_DUPFD_CLOEXEC else 0)
    if opened is None:
        if command in LOCK_QUERIES:
            return who_has(thread, fd, command, argument)
        return lock_part(thread, fd, command, argument) if command in NON_BLOCKING_COMMAND else PASS
    if command == F_GETFD:
        return int(fd in process.closed_by_exec)
    if command == F_SETFD:
        process.closed_by_exec.discard(fd)
        if argument & FD_CLOEXEC:
            process.closed_by_exec.add(fd)
        return PASS if of_files(fd) else 0
    if command == F_GETFL:
        return opened.flags
    if command == F_SETFL:
        opened.flags = opened.flags & O_ACCMODE | argument & ~O_ACCMODE
        return 0
    if command in (F_SETPIPE_SZ, F_GETPIPE_SZ):
        return _resize_pipe(opened.pollable, argument if command == F_SETPIPE_SZ else 0)
    return 0


def _resize_pipe(pollable: object, wanted: int) -> int:
    """Return a pipe's capacity in bytes, after setting it to at least `wanted` if that is not 0."""
    if not isinstance(pollable, PipeEnd):
        return -errno.EBADF
    if wanted:
        pages = 1 << (-(-wanted // PAGE) - 1).bit_length()
        if pages < len(pollable.pipe.filled):
            return -errno.EBUSY
        pollable.pipe.pages = pages
    return pollable.pipe.pages * PAGE


def lseek(thread: Thread, fd: int, *_: int) -> int:
    """Answer `lseek` with ESPIPE for simulated descriptors; the C library probes them before writing."""
    opened = thread.process.files.get(number(fd))
    if opened is None:
        return PASS
    return 0 if isinstance(opened.pollable, RandomDevice) else -errno.ESPIPE


def ioctl(thread: Thread, fd: int, command: int, address: int, *_: int) -> int | None:
    """Answer `ioctl` for simulated descriptors: FIONREAD, FIONBIO, and network interface queries."""
    process = thread.process
    fd = number(fd)
    command = command & 0xFFFFFFFF
    opened = process.files.get(fd)
    if opened is None:
        return PASS
    if command == FIONREAD:
        pollable = opened.pollable
        process.put(
            address, getattr(pollable, "size", None) or len(getattr(pollable, "buffer", b""))
        )
        return 0
    if command == FIONBIO:
        flag = O_NONBLOCK if process.word(address) else 0
        opened.flags = opened.flags & ~O_NONBLOCK | flag
        return 0
    if command == FIOASYNC:  # No SIGIO is sent; servers that set this also poll.
        opened.flags = opened.flags & ~FASYNC | (FASYNC if process.word(address) else 0)
        return 0
    if command in (FIOCLEX, FIONCLEX):
        return fcntl(thread, fd, F_SETFD, int(command == FIOCLEX))
    told = interfaces.control(process, command, address) if isinstance(opened, Socket) else None
    return -errno.ENOTTY if told is None else told


def stat(thread: Thread, path: int, address: int, *_: int) -> int:
    """Answer `stat` and `lstat` without values that depend on the host."""
    return answer_status(thread, address, STAT, path_argument=0)


def statx(thread: Thread, fd: int, path: int, flags: int, mask: int, address: int, *_: int) -> int:
    """Answer `statx` for real files without values that depend on the host."""
    if number(fd) in thread.process.files:
        return -errno.ENOSYS  # Programs fall back to `fstat`.
    return answer_status(thread, address, STATX, fd, path_argument=1)


def statfs(thread: Thread, what: int, address: int, *_: int) -> int:
    """Answer `statfs` with a fixed disk size, half of it free unless the disk is simulated as full."""
    result = thread.tracee.perform()
    if not result:
        free = 0 if node_of(thread).meet_disk_fault(errno.ENOSPC) else _BLOCKS // 2
        figures = (
            EXT4_SUPER_MAGIC,
            4096,
            _BLOCKS,
            free,
            free,
            _BLOCKS,
            _BLOCKS // 2,
            0,
            255,
            4096,
            0,
        )
        thread.process.write(address, struct.pack("<11q", *figures).ljust(120, b"\0"))
    return result


def fstat(thread: Thread, fd: int, address: int, *_: int) -> int:
    """Answer `fstat` for simulated descriptors and real files."""
    opened = thread.process.files.get(number(fd))
    if opened is None:
        return answer_status(thread, address, STAT, fd)
    mode = _SOCKET_MODE if isinstance(opened, Socket) else _OTHER_MODE
    if isinstance(opened.pollable, PipeEnd | ProcessOutput):
        mode = _FIFO_MODE  # So is a node's output, since programs log less to /dev/null.
    device = _RANDOM_DEVICE_NUMBER if isinstance(opened.pollable, RandomDevice) else 0
    mode = _RANDOM_DEVICE_MODE if device else mode
    is_stdout = isinstance(opened.pollable, ProcessOutput) and opened.pollable.stream == 1
    if is_stdout and node_of(thread).prints_lines and may_use_stdio(thread.process):
        mode = TERMINAL_MODE
        device = TERMINAL_DEVICE
    inode = node_of(thread).inode(opened.pollable)
    thread.process.write(address, abi.pack_stat(8, inode, mode, device, 4096))
    return 0


def newfstatat(thread: Thread, fd: int, path: int, address: int, flags: int, *_: int) -> int:
    """Answer `newfstatat`, as `fstat` or as `stat` depending on its flags."""
    if flags & AT_EMPTY_PATH:
        return fstat(thread, fd, address)
    return answer_status(thread, address, STAT, fd, path_argument=1)


def eventfd2(thread: Thread, value: int, flags: int = 0, *_: int) -> int:
    """Answer `eventfd2` with a simulated event counter."""
    counter = EventCounter(node_of(thread), value & 0xFFFFFFFF, bool(flags & EFD_SEMAPHORE))
    opened = OpenFileDescription(counter, O_RDWR | flags & O_NONBLOCK)
    return give(thread, opened, flags)


def eventfd(thread: Thread, value: int, *_: int) -> int:
    """Answer `eventfd` with a simulated event counter."""
    return eventfd2(thread, value)


def timerfd_create(thread: Thread, clock: int, flags: int, *_: int) -> int:
    """Answer `timerfd_create` with a timer that runs on virtual time."""
    opened = OpenFileDescription(
        ProcessTimer(node_of(thread), number(clock) == CLOCK_REALTIME), O_RDWR | flags & O_NONBLOCK
    )
    return give(thread, opened, flags)


def timerfd_settime(thread: Thread, fd: int, flags: int, new: int, old: int, *_: int) -> int:
    """Answer `timerfd_settime` by arming or disarming a simulated timer."""
    opened = thread.process.files.get(number(fd))
    if opened is None or not isinstance(opened.pollable, ProcessTimer):
        return -errno.EINVAL
    if old:
        timerfd_gettime(thread, fd, old)
    setting = struct.unpack("<4q", thread.process.read(new, 32))
    set_timer(opened.pollable, node_of(thread).time.now, flags, setting)
    return 0


def set_timer(timer: ProcessTimer, now: int, flags: int, setting: Sequence[int]) -> None:
    """Give a timer the four words of a `struct itimerspec`, at the virtual time `now`."""
    timer.every = setting[0] * 10**9 + setting[1]
    first = setting[2] * 10**9 + setting[3]
    timer.rung = 0
    timer.at = None
    if first:
        node: Any = timer.host
        timer.at = (
            first - node.offset(CLOCK_REALTIME if timer.wall else CLOCK_MONOTONIC)
            if flags & TFD_TIMER_ABSTIME
            else now + first
        )
    timer.changed()


def timerfd_gettime(thread: Thread, fd: int, address: int, *_: int) -> int:
    """Answer `timerfd_gettime` with a simulated timer's interval and remaining time."""
    opened = thread.process.files.get(number(fd))
    if opened is None or not isinstance(opened.pollable, ProcessTimer):
        return -errno.EINVAL
    timer = opened.pollable
    now = node_of(thread).time.now
    write_time(thread, address, timer.every)
    write_time(thread, address + 16, 0 if timer.at is None else max(1, timer.at - now))
    return 0


HANDLERS: dict[str, Handler] = {
    "close": close,
    "close_range": close_range,
    "dup": dup,
    "dup2": dup2,
    "dup3": dup3,
    "fcntl": fcntl,
    "lseek": lseek,
    "ioctl": ioctl,
    "fstat": fstat,
    "stat": stat,
    "lstat": stat,
    "statx": statx,
    "getdents64": getdents64,
    "statfs": statfs,
    "fstatfs": statfs,
    "newfstatat": newfstatat,
    "eventfd": eventfd,
    "eventfd2": eventfd2,
    "timerfd_create": timerfd_create,
    "timerfd_settime": timerfd_settime,
    "timerfd_gettime": timerfd_gettime,
}
