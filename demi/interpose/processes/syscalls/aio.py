"""Emulate Linux's native asynchronous I/O (`io_setup` and its relatives), which storage engines use.

The submitting thread carries out each request at once, so its completion is ready when `io_submit` returns.
Linux may do the same. Sources: io_submit(2), io_getevents(2).
"""

from __future__ import annotations

import errno
import mmap
import os
import struct
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from demi.interpose.processes.kernel.node import EventCounter
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.syscalls.basic import Handler, node_of, number, read_time
from demi.interpose.processes.syscalls.syncs import fsync, is_synchronous, save_write
from demi.linux.constants import (
    IOCB_CMD_FDSYNC,
    IOCB_CMD_FSYNC,
    IOCB_CMD_PREAD,
    IOCB_CMD_PREADV,
    IOCB_CMD_PWRITE,
    IOCB_CMD_PWRITEV,
    IOCB_FLAG_RESFD,
    RWF_DSYNC,
    RWF_SYNC,
)

_REQUEST = struct.Struct("<Q4xIH2xIQQq8xII")
_EVENT = struct.Struct("<QQqq")  # `struct io_event`
_READS = {IOCB_CMD_PREAD: "pread64", IOCB_CMD_PREADV: "preadv"}
_WRITES = {IOCB_CMD_PWRITE: "pwrite64", IOCB_CMD_PWRITEV: "pwritev"}
_SYNCS = IOCB_CMD_FSYNC, IOCB_CMD_FDSYNC
_WAIT = "io_getevents"


class _Request(NamedTuple):
    """The fields of `struct iocb`."""

    data: int
    write_flags: int
    operation: int
    fd: int
    buffer: int
    size: int
    offset: int
    flags: int
    counter: int


def io_setup(thread: Thread, capacity: int, address: int, *_: int) -> int:
    """Create a context. Its id is the address of a page of zeros, in which libaio finds no ring to read."""
    process = thread.process
    if number(capacity) <= 0 or any(process.read(address, 8)):
        return -errno.EINVAL
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS
    context = thread.tracee.make("mmap", 0, mmap.PAGESIZE, mmap.PROT_READ, flags, -1, 0)
    if context < 0:
        return context
    process.completions[context] = []
    process.put(address, context, 8)
    return 0


def io_destroy(thread: Thread, context: int, *_: int) -> int:
    """Remove a context; the threads that wait for its completions fail."""
    if thread.process.completions.pop(context, None) is None:
        return -errno.EINVAL
    _wake_waiters(thread)
    return thread.tracee.make("munmap", context, mmap.PAGESIZE)


def io_submit(thread: Thread, context: int, count: int, address: int, *_: int) -> int | None:
    """Carry out requests up to the first invalid one, and return their number. With a sync among them, the
    call waits for a slow disk.
    """
    process = thread.process
    completions = process.completions.get(context)
    if completions is None or number(count) < 0:
        return -errno.EINVAL
    node = node_of(thread)
    requests = partial(_read_requests, process, address, number(count))
    has_sync = node.has_slow_disk and any(_syncs(request) for _, request in requests())
    if has_sync and node.waits_for_disk(thread):
        return None
    for done, (place, request) in enumerate(requests()):
        if error := _check(thread, request):
            return done or -error
        completions.append(_EVENT.pack(request.data, place, _carry_out(thread, request), 0))
        if request.flags & IOCB_FLAG_RESFD:
            counter = process.files[request.counter].pollable
            counter.value += 1
            counter.tell()
        _wake_waiters(thread)
    return number(count)


def _read_requests(process: Process, address: int, count: int) -> Iterator[tuple[int, _Request]]:
    """Yield the requests of an `io_submit`, each with its address."""
    for index in range(count):
        place = int.from_bytes(process.read(address + 8 * index, 8), "little")
        yield place, _Request._make(_REQUEST.unpack(process.read(place, _REQUEST.size)))


def find_written_file(process: Process, address: int, count: int) -> int | None:
    """Return the descriptor of the first write among the requests of an `io_submit`."""
    requests = _read_requests(process, address, count)
    return next((one.fd for _, one in requests if one.operation in _WRITES), None)


def _syncs(request: _Request) -> bool:
    is_synced_write = request.operation in _WRITES and request.write_flags & (RWF_DSYNC | RWF_SYNC)
    return request.operation in _SYNCS or bool(is_synced_write)


def _check(thread: Thread, request: _Request) -> int:
    """Return the errno with which a request is rejected, or 0."""
    process = thread.process
    if request.fd in process.files or request.operation not in (*_READS, *_WRITES, *_SYNCS):
        return errno.EINVAL
    if not os.path.lexists(f"/proc/{process.pid}/fd/{request.fd}"):
        return errno.EBADF
    counter = getattr(process.files.get(request.counter), "pollable", None)
    return (
        errno.EINVAL
        if request.flags & IOCB_FLAG_RESFD and not isinstance(counter, EventCounter)
        else 0
    )


def _carry_out(thread: Thread, request: _Request) -> int:
    """Read, write or sync a file, and return the result for the completion."""
    if request.operation in _SYNCS:
        return fsync(thread, request.fd)
    is_write = request.operation in _WRITES
    if is_write and (error := node_of(thread).meet_disk_fault()):
        return -error
    call = (_WRITES if is_write else _READS)[request.operation]
    result = thread.tracee.make(call, request.fd, request.buffer, request.size, request.offset, 0)
    if _syncs(request) or (is_write and is_synchronous(thread.process, request.fd)):
        return save_write(thread, request.fd, request.offset, result)
    return result


def _wake_waiters(thread: Thread) -> None:
    """Let the other threads of a process that wait for completions look again."""
    for other in thread.process.threads.values():
        if other.waits and other.name == _WAIT:
            other.woken()


def io_getevents(
    thread: Thread, context: int, least: int, most: int, address: int, timeout: int, *_: int
) -> int | None:
    """Hand out up to `most` completions, once there are `least` or the timeout has passed."""
    completions = thread.process.completions.get(context)
    least = number(least)
    most = number(most)
    if completions is None or not 0 <= least <= most:
        return -errno.EINVAL
    duration = read_time(thread, timeout) if timeout else None
    if len(completions) < least and not thread.expired and duration != 0:
        if duration is not None:
            node = node_of(thread)
            node.sleep(thread, node.time.now + duration)
        thread.name = _WAIT
        return None
    taken = completions[:most]
    completions[:most] = []
    thread.process.write(address, b"".join(taken))
    return len(taken)


def io_cancel(thread: Thread, *_: int) -> int:
    """Fail as Linux does for a request that is no longer in flight, which is true of all."""
    return -errno.EINVAL


HANDLERS: dict[str, Handler] = {
    "io_setup": io_setup,
    "io_destroy": io_destroy,
    "io_submit": io_submit,
    "io_getevents": io_getevents,
    "io_cancel": io_cancel,
}
