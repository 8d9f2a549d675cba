"""Answer `stat` and its relatives for real files, without the values that depend on the host.

The kernel answers first. demi then replaces the times of files written during the run, and the device,
inode number and block counts of all files.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
from contextlib import suppress
from typing import NamedTuple

from demi.interpose.processes.file_identity import (
    DEVICE_MAJOR,
    DEVICE_MINOR,
    inode_numbers,
    inode_of_path,
    portable_path,
)
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import NAMES, NR, R8, R10, RDI, RDX, RSI
from demi.interpose.processes.syscalls.basic import node_of, number
from demi.interpose.processes.syscalls.proc import translate
from demi.interpose.processes.syscalls.unix import opened_path

BLOCK_BYTES = 4096
_AT_FDCWD = -100
_SECOND = 10**9
_TIME = struct.Struct("<qq")  # seconds and nanoseconds


class Layout(NamedTuple):
    """The byte offsets of the fields in `struct stat` or `struct statx`."""

    length: int
    device: int
    inode: int
    mode: int
    size: int
    block_size: int
    blocks: int
    change_time: int
    times: tuple[int, ...]
    fake_device: bytes


STAT = Layout(
    120,
    0,
    8,
    24,
    48,
    56,
    64,
    104,
    (72, 88, 104),
    struct.pack("<Q", os.makedev(DEVICE_MAJOR, DEVICE_MINOR)),
)
STATX = Layout(
    *(144, 136, 32, 28, 40, 4, 48, 96),
    (64, 80, 96, 112),
    struct.pack("<II", DEVICE_MAJOR, DEVICE_MINOR),
)

_unchanged_inodes: dict[tuple[bytes, int, int], int] = {}
"""The numbers of files that are older than the run, by real device, inode and change time."""


def answer_status(
    thread: Thread, address: int, layout: Layout, folder: int = _AT_FDCWD, path_register: int = 0
) -> int:
    """Perform the trapped call, correct the structure at `address`, and return the call's result.

    Args:
        folder: The descriptor of the file, or of the folder where a relative path begins.
        path_register: The register that points to the path, or 0 if the call has none.
    """
    node, process = node_of(thread), thread.process
    path_address = thread.machine.regs[path_register] if path_register else 0
    result = thread.machine.perform()
    if result == -errno.ENOENT and path_register:
        result = _retry_with_real_pid(thread, path_register)
    if result:
        return result
    original = process.read(address, layout.length)
    status = bytearray(original)
    if not node.network.rules.host_shows_through:
        _hide_file_system(thread, status, layout, number(folder), path_address)
    for offset in layout.times:
        if _nanoseconds(status, offset) >= node.born:
            status[offset : offset + _TIME.size] = _TIME.pack(node.start_date, 0)
    if status != original:
        process.write(address, bytes(status))
    return 0


def _nanoseconds(status: bytearray, offset: int) -> int:
    """Read the timestamp at an offset of a `stat` structure as nanoseconds."""
    seconds, nanoseconds = _TIME.unpack_from(status, offset)
    return int(seconds * _SECOND + nanoseconds)


def _hide_file_system(
    thread: Thread, status: bytearray, layout: Layout, folder: int, path_address: int
) -> None:
    """Replace the fields whose values differ between file systems."""
    (mode,) = struct.unpack_from("<H", status, layout.mode)
    (inode,) = struct.unpack_from("<Q", status, layout.inode)
    changed = _nanoseconds(status, layout.change_time)
    key = bytes(status[layout.device : layout.device + 8]), inode, changed
    virtual = _unchanged_inodes.get(key)
    if virtual is None:
        path = thread.process.text(path_address) if path_address else ""
        virtual, is_shared = _virtual_inode(thread, folder, path, stat.S_ISLNK(mode))
        if is_shared and changed < node_of(thread).born:
            _unchanged_inodes[key] = virtual
    status[layout.device : layout.device + 8] = layout.fake_device
    struct.pack_into("<Q", status, layout.inode, virtual)
    if stat.S_ISDIR(mode):
        struct.pack_into("<q", status, layout.size, BLOCK_BYTES)
    (size,) = struct.unpack_from("<q", status, layout.size)
    struct.pack_into("<I", status, layout.block_size, BLOCK_BYTES)
    struct.pack_into("<q", status, layout.blocks, -(-size // BLOCK_BYTES) * (BLOCK_BYTES // 512))


def _virtual_inode(thread: Thread, folder: int, path: str, is_link: bool) -> tuple[int, bool]:
    """Return the inode number that the node sees, and whether the file lies outside the run."""
    node, process = node_of(thread), thread.process
    link = f"/proc/{process.pid}/" + ("cwd" if folder == _AT_FDCWD else f"fd/{folder}")
    with suppress(OSError):
        if not path:
            descriptor = os.open(link, os.O_PATH | os.O_CLOEXEC)
        else:
            absolute = path if path.startswith("/") else f"{os.readlink(link)}/{path}"
            with opened_path(process, absolute, os.O_NOFOLLOW if is_link else 0) as opened:
                descriptor = os.dup(opened)
        try:
            real_path = os.readlink(f"/proc/self/fd/{descriptor}")
            if real_path.startswith("/") and not real_path.startswith("/proc/"):
                portable = portable_path(real_path, node.own[:2])
                inode = inode_numbers(node.synced).number(descriptor, portable)
                return inode, portable == real_path
        finally:
            os.close(descriptor)
    return inode_of_path(path), False  # in /proc, where real paths contain real process ids


def _retry_with_real_pid(thread: Thread, register: int) -> int:
    """Repeat the call for a path in `/proc` that names a process by its virtual id."""
    machine, process = thread.machine, thread.process
    path = process.text(machine.regs[register])
    real_path = translate(node_of(thread), process, path) if path.startswith("/proc/") else path
    if real_path == path:
        return -errno.ENOENT
    arguments = [machine.regs[name] for name in (RDI, RSI, RDX, R10, R8)]
    with thread.holding(real_path.encode() + b"\0") as address:
        arguments[(RDI, RSI).index(register)] = address
        return machine.make(NAMES[machine.regs[NR]], *arguments)
