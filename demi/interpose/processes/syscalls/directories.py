"""List directories in an order that does not depend on the host's file system.

Entries are sorted by a hash of their name, and the position of an open directory is the next hash to
return. As on ext4, a program can therefore delete entries while it lists, and misses none of the others.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
from itertools import groupby
from zlib import crc32

from demi.interpose.processes.kernel.clock import PAGE_FD
from demi.interpose.processes.kernel.file_identity import inode_of_path, portable_path
from demi.interpose.processes.kernel.open_files import read_state
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import PASS, node_of, number
from demi.linux.constants import DT_DIR

_END = 1 << 30
"""The position behind all entries. Every file system lets a directory seek this far."""
_HEADER = struct.Struct("<QqHB")  # `struct linux_dirent64`: inode, next position, length, type


def getdents64(thread: Thread, fd: int, address: int, capacity: int, *_: int) -> int:
    """Write as many entries as fit into the buffer, and advance the directory's position."""
    node = node_of(thread)
    process = thread.process
    fd = number(fd)
    link = f"/proc/{process.pid}/fd/{fd}"
    if fd in process.files:
        return PASS
    try:
        folder = os.readlink(link)
        if folder == f"/proc/{process.pid}/fd":
            return _list_descriptors(thread, address)
        if folder.startswith("/proc/") or not os.path.isdir(link):
            return PASS
        position = read_state(process.pid, fd).position
        entries = _entries(link) if position < _END else []
    except OSError:  # the kernel gives the program the same error
        return PASS
    folder = node.name_of(folder) if process.root is None else folder
    virtual = process.root and process.root.virtual(folder)
    folder = (virtual or portable_path(folder, node.own[:2])).rstrip("/")
    buffer = b""
    next_position = _END
    # Entries with equal hashes share a position, so they must be returned by one call.
    for hashed, group in groupby(entries, key=lambda entry: entry[0]):
        if hashed < position:
            continue
        records = b"".join(_record(folder, name, kind, hashed + 1) for _, name, kind in group)
        if len(buffer) + len(records) > capacity & 0xFFFFFFFF:
            if not buffer:
                return -errno.EINVAL
            next_position = hashed
            break
        buffer += records
    if buffer:
        process.write(address, buffer)
        thread.tracee.make("lseek", fd, next_position, os.SEEK_SET)
    return len(buffer)


def _list_descriptors(thread: Thread, address: int) -> int:
    """List `/proc/self/fd` without the clock's page, which a program would close before it starts another."""
    size = thread.tracee.perform()
    records = thread.process.read(address, max(size, 0))
    offset = 0
    while offset < size:
        length = _HEADER.unpack_from(records, offset)[2]
        if records.startswith(b"%d\0" % PAGE_FD, offset + _HEADER.size):
            thread.process.write(address + offset, records[offset + length :])
            # An empty result would mean that the list has ended.
            return size - length or thread.tracee.make("getdents64", *thread.tracee.arguments())
        offset += length
    return size


def _entries(path: str) -> list[tuple[int, bytes, int]]:
    """Return the position, name and type of each entry, in order."""
    found = [(0, b".", DT_DIR), (1, b"..", DT_DIR)]
    with os.scandir(os.fsencode(path)) as entries:
        found += [
            (2 + crc32(entry.name) % (_END - 3), entry.name, _type(entry)) for entry in entries
        ]
    return sorted(found)


def _type(entry: os.DirEntry[bytes]) -> int:
    """Return the `d_type` of an entry, which is the file type of its mode, shifted."""
    if entry.is_file(follow_symlinks=False):
        return stat.S_IFREG >> 12
    if entry.is_dir(follow_symlinks=False):
        return DT_DIR
    return stat.S_IFMT(entry.stat(follow_symlinks=False).st_mode) >> 12


def _record(folder: str, name: bytes, kind: int, next_position: int) -> bytes:
    """Encode one directory entry as a `struct linux_dirent64`."""
    length = (_HEADER.size + len(name) + 8) & ~7  # with the final zero byte, rounded up to 8
    inode = inode_of_path(os.path.join(folder, os.fsdecode(name)))
    return (_HEADER.pack(inode, next_position, length, kind) + name).ljust(length, b"\0")
