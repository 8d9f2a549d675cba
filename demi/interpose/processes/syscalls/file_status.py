"""Answer `stat`, its relatives and `readlink` for real files, without the values that depend on the host.

The kernel answers first. demi then replaces the times of files written during the run, and the device,
inode number and block counts of all files.
"""

from __future__ import annotations

import errno
import os
import re
import stat
import struct
from contextlib import suppress
from typing import NamedTuple

from demi.core.open_flags import O_PATH
from demi.interpose.processes.file_identity import (
    DEVICE_MAJOR,
    DEVICE_MINOR,
    inode_numbers,
    inode_of_path,
    portable_path,
)
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import NAMES, NR, R8, R10, RDI, RDX, RSI
from demi.interpose.processes.syscalls.basic import PASS, node_of, number
from demi.interpose.processes.syscalls.proc import translate
from demi.interpose.processes.syscalls.socket_tables import socket_link
from demi.interpose.processes.syscalls.unix import opened_path

BLOCK_BYTES = 4096
_AT_FDCWD = -100
_SECOND = 10**9
_LINKS = 16  # the offset of the number of hard links, in both structures
_VIRTUAL_IDS = re.compile(r"(/proc/\d+)(?:/task/(\d+))?(?=/|$)")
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
    result = _perform(thread, path_register)
    if result:
        return result
    original = process.read(address, layout.length)
    status = bytearray(original)
    if not node.network.rules.host_shows_through:
        _hide_file_system(thread, status, layout, number(folder), path_address)
    born = divmod(node.born, _SECOND)
    for offset in layout.times:
        if _TIME.unpack_from(status, offset) >= born:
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
        # Some file systems count the subfolders, and `/proc` the host's processes; 1 means "unknown".
        (links,) = struct.unpack_from("<I", status, _LINKS)
        struct.pack_into("<I", status, _LINKS, min(links, 1))
    (size,) = struct.unpack_from("<q", status, layout.size)
    struct.pack_into("<I", status, layout.block_size, BLOCK_BYTES)
    struct.pack_into("<q", status, layout.blocks, -(-size // BLOCK_BYTES) * (BLOCK_BYTES // 512))


def _virtual_inode(thread: Thread, folder: int, path: str, is_link: bool) -> tuple[int, bool]:
    """Return the inode number that the node sees, and whether the file lies outside the run."""
    node, process = node_of(thread), thread.process
    link = f"/proc/{process.pid}/" + ("cwd" if folder == _AT_FDCWD else f"fd/{folder}")
    with suppress(OSError):
        if not path:
            descriptor = os.open(link, O_PATH | os.O_CLOEXEC)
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


def read_link(thread: Thread, *arguments: int) -> int:
    """Answer `readlink` or `readlinkat`, with virtual ids for the links in `/proc`."""
    if node_of(thread).network.rules.host_shows_through:
        return PASS
    process, has_folder = thread.process, NAMES[thread.machine.regs[NR]] == "readlinkat"
    path_address, address, capacity = arguments[has_folder : has_folder + 3]
    try:
        path = process.text(path_address)
        target = socket_link(node_of(thread), process, path)
        if path in ("/proc/self", "/proc/thread-self"):
            target = f"{process.number}" + f"/task/{thread.number}" * (path != "/proc/self")
        if not target or number(capacity) <= 0:
            real_path = _with_real_ids(thread, path)
            register = RSI if has_folder else RDI
            return PASS if real_path == path else _call_with_path(thread, register, real_path)
        process.write(address, target.encode()[: number(capacity)])
    except OSError:
        return -errno.EFAULT
    return min(len(target), number(capacity))


def _with_real_ids(thread: Thread, path: str) -> str:
    """Return the real path for one in `/proc` that names a process, and perhaps a thread, by virtual id."""
    found = _VIRTUAL_IDS.match(path)
    if found is None:
        return path
    node = node_of(thread)
    for process in node.processes if found[2] else ():
        for tid, other in process.threads.items():
            if other.number == int(found[2]):
                path = f"{found[1]}/task/{tid}{path[found.end() :]}"
    real_path = translate(node, thread.process, path)
    return "/proc/self/." if real_path == "/proc/self" else real_path  # a folder, not the link


def _perform(thread: Thread, path_register: int) -> int:
    """Let the kernel make the trapped call, for the real path if it names a process in `/proc`."""
    machine, process, node = thread.machine, thread.process, node_of(thread)
    try:
        path = process.text(machine.regs[path_register]) if path_register else ""
    except (OSError, OverflowError):  # The kernel refuses the address, or allows a null pointer.
        path = ""
    if not path.startswith("/proc/"):
        return machine.perform()
    if not node.network.rules.host_shows_through:
        return _call_with_path(thread, path_register, _with_real_ids(thread, path))
    result = machine.perform()
    if result != -errno.ENOENT or (real_path := translate(node, process, path)) == path:
        return result
    return _call_with_path(thread, path_register, real_path)


def _call_with_path(thread: Thread, register: int, path: str) -> int:
    """Make the trapped call with another path in place of the one that a register points to."""
    machine = thread.machine
    arguments = [machine.regs[name] for name in (RDI, RSI, RDX, R10, R8)]
    with thread.holding(os.fsencode(path) + b"\0") as address:
        arguments[(RDI, RSI).index(register)] = address
        return machine.make(NAMES[machine.regs[NR]], *arguments)
