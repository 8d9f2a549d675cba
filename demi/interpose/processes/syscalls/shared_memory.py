"""Answer the System V shared memory calls `shmget`, `shmat`, `shmdt` and `shmctl`.

A segment is a file that processes map, so the kernel handles fork, exec and exit, and its users are
read from the processes' memory maps. Real segments would outlive the run, be shared by all nodes and
have host-dependent ids. `msgget` is not supported.

Sources: shmget(2), shmop(2), shmctl(2).
"""

from __future__ import annotations

import errno
import mmap
import os
import struct

from demi.interpose.processes.kernel.node import ProcessNode, Segment
from demi.interpose.processes.kernel.process import Thread, mapped
from demi.interpose.processes.syscalls.basic import Handler, node_of, number
from demi.linux.constants import (
    AT_FDCWD,
    CLOCK_REALTIME,
    IPC_CREAT,
    IPC_EXCL,
    IPC_RMID,
    IPC_SET,
    IPC_STAT,
    SHM_DEST,
    SHM_RDONLY,
    SHM_REMAP,
)

_SECOND = 10**9


def shmget(thread: Thread, key: int, size: int, flags: int, *_: int) -> int:
    """Answer `shmget` by finding or creating a file-backed segment."""
    node = node_of(thread)
    key = number(key)
    found = next(
        (segment for segment in node.segments.values() if key and segment.key == key), None
    )
    if found is not None:
        if flags & IPC_CREAT and flags & IPC_EXCL:
            return -errno.EEXIST
        return found.number if size <= found.size else -errno.EINVAL
    if key and not flags & IPC_CREAT:
        return -errno.ENOENT
    if not size:
        return -errno.EINVAL
    which = node.segments_made
    path = node.room(f"segment-{which}")
    owner = os.stat(f"/proc/{thread.process.pid}")
    with open(path, "wb") as file:
        file.truncate(-(-size // mmap.PAGESIZE) * mmap.PAGESIZE)
        os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        inode = os.fstat(file.fileno()).st_ino
    made = Segment(which, key, size, flags & 0o777, path, inode, thread.process.number)
    made.changed = _date(node)
    node.segments[which] = made
    node.segments_made += 1
    return which


def _date(node: ProcessNode) -> int:
    """Return a node's wall-clock time in whole seconds."""
    return (node.time.now + node.offset(CLOCK_REALTIME)) // _SECOND


def shmat(thread: Thread, which: int, address: int, flags: int, *_: int) -> int:
    """Answer `shmat` by mapping the segment's file into the process."""
    node = node_of(thread)
    tracee = thread.tracee
    process = thread.process
    segment = node.segments.get(number(which))
    if segment is None:
        return -errno.EINVAL
    reads = bool(flags & SHM_RDONLY)
    with thread.holding(segment.path.encode() + b"\0") as place:
        descriptor = tracee.make("openat", AT_FDCWD, place, os.O_RDONLY if reads else os.O_RDWR, 0)
    if descriptor < 0:
        return descriptor
    how = mmap.MAP_SHARED
    if address:  # A fixed address replaces other mappings only with SHM_REMAP.
        how |= 0x10 if flags & SHM_REMAP else 0x100000
    rights = mmap.PROT_READ if reads else mmap.PROT_READ | mmap.PROT_WRITE
    result = tracee.make("mmap", address, segment.size, rights, how, descriptor, 0)
    tracee.make("close", descriptor)
    segment.attached = _date(node)
    segment.last = process.number
    return result


def _users(node: ProcessNode, segment: Segment) -> int:
    """Return how many mappings of a segment exist in a node's processes."""
    return sum(
        mapping.inode == segment.inode
        for process in node.processes
        for mapping in mapped(process.pid)
    )


def _forget_unused(node: ProcessNode) -> None:
    """Delete the removed segments that no process has mapped any more."""
    for segment in [segment for segment in node.segments.values() if segment.removed]:
        if not _users(node, segment):
            del node.segments[segment.number]
            os.remove(segment.path)


def shmdt(thread: Thread, address: int, *_: int) -> int:
    """Answer `shmdt` by unmapping the segment at an address."""
    node = node_of(thread)
    segments = {segment.inode: segment for segment in node.segments.values()}
    for mapping in mapped(thread.process.pid):
        if mapping.first == address and mapping.inode in segments:
            result = thread.tracee.make("munmap", address, mapping.last - mapping.first)
            segment = segments[mapping.inode]
            segment.detached = _date(node)
            segment.last = thread.process.number
            _forget_unused(node)
            return result
    return -errno.EINVAL


def shmctl(thread: Thread, which: int, command: int, address: int, *_: int) -> int:
    """Answer `shmctl` for IPC_RMID, IPC_SET and IPC_STAT."""
    node = node_of(thread)
    process = thread.process
    _forget_unused(node)
    segment = node.segments.get(number(which))
    if segment is None:
        return -errno.EINVAL
    command = number(command) & 0xFF
    if command == IPC_RMID:
        segment.key = 0
        segment.removed = True
        _forget_unused(node)
        return 0
    if command == IPC_SET:  # This sets the owner and the permissions.
        segment.mode = process.word(address + 20) & 0o777
        segment.changed = _date(node)
        return 0
    if command != IPC_STAT:
        return -errno.EINVAL
    owner = os.stat(segment.path)
    mode = segment.mode | (SHM_DEST if segment.removed else 0)
    state = struct.pack(
        "<i5I24xQqqqiiQ",
        segment.key,
        *(thread.process.owner() if thread.process.root else (owner.st_uid, owner.st_gid)) * 2,
        mode,
        segment.size,
        segment.attached,
        segment.detached,
        segment.changed,
        segment.creator,
        segment.last,
        _users(node, segment),
    )
    process.write(address, state.ljust(112, b"\0"))
    return 0


HANDLERS: dict[str, Handler] = {"shmget": shmget, "shmat": shmat, "shmdt": shmdt, "shmctl": shmctl}
