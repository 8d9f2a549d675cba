"""Answer the calls that make data durable, by saving it for a later power loss.

As in Linux's `generic_write_sync` and `msync`, a synchronous write and a sync of a mapping save only the
pages of their own range.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import suppress

from demi.interpose.processes.holds.function_traps import note_sync
from demi.interpose.processes.kernel.file_identity import portable_path
from demi.interpose.processes.kernel.node import ProcessOutput
from demi.interpose.processes.kernel.open_files import read_state
from demi.interpose.processes.kernel.process import SHARED, Process, Thread, mapped
from demi.interpose.processes.syscalls.basic import PASS, Handler, node_of, number
from demi.interpose.processes.syscalls.numbers import trap_writes
from demi.linux.constants import (
    MS_SYNC,
    O_DSYNC,
    RWF_APPEND,
    RWF_DSYNC,
    RWF_SYNC,
)
from demi.machine.synced import SyncedFiles

_UNNAMED = re.compile(r"/#\d+ \(deleted\)$")
"""How `/proc` shows a file of `O_TMPFILE`, even after that has got a name."""


def fsync(thread: Thread, fd: int, *_: int) -> int:
    """Answer `fsync` by saving the file's state for a later power loss, or fail if the disk is faulty."""
    node = node_of(thread)
    opened = thread.process.files.get(number(fd))
    if opened and not isinstance(opened.pollable, ProcessOutput):
        return -errno.EINVAL
    place = f"/proc/{thread.process.pid}/fd/{number(fd)}"
    try:
        inode = os.stat(place).st_ino
    except FileNotFoundError:
        return -errno.EBADF
    if node.meet_disk_fault(errno.EIO):
        fail_sync(thread, fd)
        return -errno.EIO
    if node.saves_syncs:
        # The first two of a node's own paths are the run's folder, as it is shown and as it really is.
        disk = node.find_disk(physical := os.readlink(place))
        path = portable_path(physical, node.own[:2])
        path = next(
            (real for real, upper in node.listed.items() if upper == node.own[1] + path), path
        )
        if (root := thread.process.root) is not None:
            path = root.virtual(path) or path
        if _is_unnamed(place, physical):
            disk.sync_unnamed(place)
        # A real folder stands for its private copy, which it may have got since it was opened.
        elif not (path.startswith("/") and disk.sync_copy_of(path)):
            disk.sync(inode, lambda: path)
    note_sync(node, thread)
    return 0


def _is_unnamed(link: str, physical: str) -> bool:
    return bool(_UNNAMED.search(physical)) and not os.stat(link).st_nlink


def fail_sync(thread: Thread, fd: int) -> None:
    """Take the unsynced pages of the file whose `fsync` fails."""
    link = f"/proc/{thread.process.pid}/fd/{number(fd)}"
    node_of(thread).find_disk(os.readlink(link)).fail(os.stat(link).st_ino)


def is_synchronous(process: Process, fd: int) -> bool:
    """Return whether a real descriptor has the flag `O_DSYNC`."""
    if process.synchronous:
        with suppress(OSError):
            return bool(read_state(process.pid, number(fd)).flags & O_DSYNC)
    return False


def write_file(thread: Thread, fd: int, offset: int = -1) -> int | None:
    """Leave a write to a real file to the kernel, at an offset or else at the file's position.

    One that also syncs first waits for a slow disk, and then saves what it has written.
    """
    node = node_of(thread)
    if not is_synchronous(thread.process, fd):
        return PASS
    if node.waits_for_disk(thread):
        return None
    return -node.meet_disk_fault() or save_write(thread, fd, offset, thread.tracee.perform())


def write_at(thread: Thread, fd: int, data: int, size: int, offset: int, *_: int) -> int | None:
    """Answer `pwrite64` and `pwritev`."""
    return write_file(thread, fd, offset)


def copy_file_range(
    thread: Thread, source: int, start: int, fd: int, offset_at: int, *_: int
) -> int | None:
    offset = int.from_bytes(thread.process.read(offset_at, 8), "little") if offset_at else -1
    return write_file(thread, fd, offset)


def write_and_sync(
    thread: Thread, fd: int, data: int, count: int, offset: int, high: int, flags: int
) -> int | None:
    """Answer `pwritev2`, which syncs with the flag `RWF_DSYNC` or `RWF_SYNC`."""
    if not flags & (RWF_DSYNC | RWF_SYNC):
        return write_file(thread, fd, offset)
    if node_of(thread).waits_for_disk(thread):
        return None
    if error := node_of(thread).meet_disk_fault():
        return -error
    return save_write(thread, fd, offset, thread.tracee.perform(), appends=bool(flags & RWF_APPEND))


def save_write(thread: Thread, fd: int, offset: int, result: int, *, appends: bool = False) -> int:
    """Save the range of a synchronous write that has returned `result`, and return the call's result."""
    node = node_of(thread)
    pid = thread.process.pid
    if result > 0 and node.saves_syncs:
        link = f"/proc/{pid}/fd/{number(fd)}"
        status = os.stat(link)
        state = read_state(pid, number(fd))
        if appends or state.flags & os.O_APPEND:
            offset = status.st_size - result
        elif not 0 <= offset < 1 << 63:
            offset = state.position - result
        disk = node.find_disk(physical := os.readlink(link))
        if _is_unnamed(link, physical):
            disk.sync_unnamed(link)
        else:
            disk.sync_range(status.st_ino, offset, offset + result)
    note_sync(node, thread)
    return result


def duplicate_real(thread: Thread, fd: int) -> int:
    """Leave a `dup` to the kernel. The writes through the duplicate of a synchronous file must stop, too."""
    if not is_synchronous(thread.process, fd):
        return PASS
    if (result := thread.tracee.perform()) >= 0:
        trap_writes(thread, result)
    return result


def begin_to_write(thread: Thread, *_: int) -> int:
    """Answer `sync_file_range` by doing nothing, since it guarantees no durability."""
    return 0


def sync(thread: Thread, *_: int) -> int:
    """Answer `sync` by saving the state of all the node's files for a later power loss."""
    node = node_of(thread)
    root = thread.process.root
    if node.saves_syncs:
        node.network.kernel.by_address[thread.server or node.name].synced.sync_all()
        for folder in root.mounts.values() if root else ():
            node.find_disk(folder).sync_all()
    return 0


def msync(thread: Thread, address: int, size: int, flags: int, *_: int) -> int | None:
    """Answer `msync`; with MS_SYNC, save the range of each shared mapping for a later power loss."""
    node = node_of(thread)
    if not flags & MS_SYNC:
        return 0
    if node.waits_for_disk(thread):
        return None
    if node.meet_disk_fault(errno.EIO):
        fail_mapping_sync(thread, address, size)
        return -errno.EIO
    if node.saves_syncs:
        for disk, inode, start, end in _list_mapped_ranges(thread, address, size):
            disk.sync_range(inode, start, end, with_size=True)
    return 0


def fail_mapping_sync(thread: Thread, address: int, size: int) -> None:
    """Take the unsynced pages in the range of memory whose `msync` fails."""
    for disk, inode, start, end in _list_mapped_ranges(thread, address, size):
        disk.fail(inode, start, end)


def _list_mapped_ranges(
    thread: Thread, address: int, size: int
) -> Iterator[tuple[SyncedFiles, int, int, int]]:
    """Yield the disk, the inode and the range of bytes of each shared mapping in a range of memory."""
    for mapping in mapped(thread.process.pid, SHARED):
        start = max(address, mapping.first)
        end = min(address + size, mapping.last)
        if start < end and mapping.rights.endswith("s"):
            shift = mapping.offset - mapping.first
            disk = node_of(thread).find_disk(mapping.path)
            yield disk, mapping.inode, start + shift, end + shift


def _after_disk(handler: Handler) -> Handler:
    """Return a handler that first waits for as long as the node's disk is slow."""

    def wait_or_answer(thread: Thread, *arguments: int) -> int | None:
        return None if node_of(thread).waits_for_disk(thread) else handler(thread, *arguments)

    return wait_or_answer


HANDLERS: dict[str, Handler] = {
    "fsync": _after_disk(fsync),
    "fdatasync": _after_disk(fsync),
    "pwritev2": write_and_sync,
    "pwrite64": write_at,
    "pwritev": write_at,
    "sync_file_range": begin_to_write,
    "sync": _after_disk(sync),
    "syncfs": _after_disk(sync),
    "msync": msync,
    "copy_file_range": copy_file_range,
}
