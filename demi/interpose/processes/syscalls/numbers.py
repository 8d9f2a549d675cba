"""Allocate simulated descriptors with the lowest free number, as POSIX requires.

The number is reserved in the kernel with an unused eventfd, and a seccomp filter traps the calls that
use it. Filters can never be removed, so each covers a block of numbers; a real file in that block also
traps and is passed to the kernel. A process with hundreds of descriptors gets numbers from `FIRST_FD`
on, which the kernel does not know.
"""

from __future__ import annotations

import struct

from demi.interpose.processes.kernel.process import OpenFileDescription, Thread
from demi.interpose.processes.tracer.seccomp import FIRST_FD, filter_of
from demi.linux import bpf
from demi.linux.calls import NUMBERS
from demi.linux.constants import (
    F_DUPFD,
    F_DUPFD_CLOEXEC,
    O_CLOEXEC,
    SECCOMP_RET_ALLOW,
    SECCOMP_RET_TRACE,
    SECCOMP_SET_MODE_FILTER,
)

_STDERR = 2  # Calls on the descriptors up to this one are always trapped.
_BLOCK = 32
WRITES = "write", "writev", "pwrite64", "pwritev", "pwritev2"
_MAX_LOW_DESCRIPTORS = (
    FIRST_FD // 2
)  # More simulated descriptors get high numbers, to leave room for files.


def of_files(fd: int) -> bool:
    """Return whether a descriptor number is in the range that the kernel also uses for real files."""
    return 0 <= fd < FIRST_FD


def give(thread: Thread, opened: OpenFileDescription, flags: int = 0, least: int = 0) -> int:
    """Allocate a descriptor of at least `least` for an open file in a stopped thread's process.

    `flags` may contain `O_CLOEXEC`.
    """
    process = thread.process
    flags = flags & O_CLOEXEC
    fd = -1
    if least < FIRST_FD and len(process.files) < _MAX_LOW_DESCRIPTORS:
        fd = thread.tracee.make("eventfd2", 0, flags)
        if 0 <= fd < least:
            fd = _move_descriptor(thread, "fcntl", fd, F_DUPFD_CLOEXEC if flags else F_DUPFD, least)
        if fd >= 0 and _trap(thread, fd) < 0:
            thread.tracee.make("close", fd)
            fd = -1
    if fd < 0:
        fd = process.free_above(least)
    else:
        process.opens -= 1
    process.put_at(fd, opened, close_by_exec=bool(flags))
    return fd


def take(thread: Thread, fd: int, flags: int) -> int:
    """Reserve a descriptor number in the kernel and trap it; return a negative errno on failure."""
    result = thread.tracee.make("dup3", 0, fd, flags)  # One call suffices if stdin is open.
    if result < 0:
        result = thread.tracee.make("eventfd2", 0, flags & O_CLOEXEC)
        if 0 <= result != fd:
            result = _move_descriptor(thread, "dup3", result, fd, flags)
    return result if result < 0 else _trap(thread, fd)


def _move_descriptor(thread: Thread, call: str, fd: int, *arguments: int) -> int:
    """Duplicate a descriptor with the given call, close the original, and return the call's result."""
    result = thread.tracee.make(call, fd, *arguments)
    thread.tracee.make("close", fd)
    return result


def _trap(thread: Thread, fd: int) -> int:
    """Install a seccomp filter that traps calls on this descriptor; return a negative errno on failure."""
    process = thread.process
    first = fd - fd % _BLOCK
    if fd <= _STDERR or fd in process.low:
        return 0
    result = _add_filter(thread, filter_of(first, first + _BLOCK - 1))
    if not result:
        process.low.update(range(max(first, _STDERR + 1), first + _BLOCK))
        process.masks = None
    return result


def trap_writes(thread: Thread, fd: int) -> None:
    """Make every kind of write to a real descriptor stop, now and for any later file with its number."""
    process = thread.process
    if fd in process.synchronous:
        return
    positions = dict.fromkeys(WRITES, 0) | {"dup": 0, "fcntl": 0, "copy_file_range": 2}
    program = [bpf.instruction(bpf.LOAD, bpf.NUMBER)]
    for name, position in positions.items():
        program += [
            bpf.instruction(bpf.IF_EQUAL, NUMBERS[name], 0, 4),
            bpf.instruction(bpf.LOAD, bpf.ARGUMENTS + 8 * position),
            bpf.instruction(bpf.IF_EQUAL, fd, 0, 1),
            bpf.instruction(bpf.RETURN, SECCOMP_RET_TRACE),
            bpf.instruction(bpf.RETURN, SECCOMP_RET_ALLOW),
        ]
    program.append(bpf.instruction(bpf.RETURN, SECCOMP_RET_ALLOW))
    if not _add_filter(thread, b"".join(program)):
        process.synchronous = process.synchronous | {fd}
        process.masks = None


def _add_filter(thread: Thread, program: bytes) -> int:
    """Install a seccomp filter in all threads of a process; return a negative errno on failure."""
    process = thread.process
    with thread.holding(bytes(16) + program) as address:
        process.write(address, struct.pack("<QQ", len(program) // 8, address + 16))
        return thread.tracee.make(
            "seccomp", SECCOMP_SET_MODE_FILTER, len(process.threads) > 1, address
        )
