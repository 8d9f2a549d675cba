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

from demi.confinement.landlock import SHARED_MEMORY
from demi.confinement.policy import is_inside
from demi.interpose.processes import fast_paths
from demi.interpose.processes.kernel.file_identity import (
    DEVICE_MAJOR,
    DEVICE_MINOR,
    inode_numbers,
    inode_of_path,
    portable_path,
)
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.proc_links import link_in_image, path_on_host, with_virtual_id
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import PASS, node_of, number
from demi.interpose.processes.syscalls.proc import translate
from demi.interpose.processes.syscalls.socket_tables import socket_link
from demi.interpose.processes.syscalls.unix import opened_path
from demi.interpose.processes.tracer.processor import abi
from demi.linux.calls import NAMES
from demi.linux.constants import AT_FDCWD, CLOCK_REALTIME, O_PATH
from demi.linux.paths import link_target

BLOCK_BYTES = 4096
_SECOND = 10**9
_VIRTUAL_IDS = re.compile(r"(/proc/\d+)(?:/task/(\d+))?(?=/|$)")
_OWN_FOLDER = re.compile(r"^/proc/(thread-)?self(?=/)|^/dev(?=/fd/)")
_BY_LINK = "/proc/", "/dev/"
_MODE, _HALF, _WORD = map(struct.Struct, ("<H", "<I", "<Q"))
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
    links: int
    owner: int
    modification_time: int


STAT = Layout(
    120,
    0,
    8,
    abi.STAT_MODE,
    48,
    56,
    64,
    104,
    (72, 88, 104),
    struct.pack("<Q", os.makedev(DEVICE_MAJOR, DEVICE_MINOR)),
    links=abi.STAT_LINKS,
    owner=max(abi.STAT_MODE, abi.STAT_LINKS) + 4,
    modification_time=88,
)
STATX = Layout(
    *(144, 136, 32, 28, 40, 4, 48, 96),
    (64, 80, 96, 112),
    struct.pack("<II", DEVICE_MAJOR, DEVICE_MINOR),
    links=16,
    owner=20,
    modification_time=112,
)
_VOLUME_DEVICES = {
    STAT: struct.pack("<Q", os.makedev(DEVICE_MAJOR, DEVICE_MINOR + 1)),
    STATX: struct.pack("<II", DEVICE_MAJOR, DEVICE_MINOR + 1),
}
"""Servers check that their data lies on a volume, and not in the container's own layer."""
_MEMORY_DEVICES = {STAT: struct.pack("<Q", os.makedev(0, 24)), STATX: struct.pack("<II", 0, 24)}
"""MariaDB takes a disk with the device of `/dev/shm` for persistent memory, and never syncs its log there."""

_unchanged_inodes: dict[tuple[bytes, int, int], int] = {}
"""The numbers of files that are older than the run, by real device, inode and change time."""
_own_inodes: dict[tuple[ProcessNode, bytes, int], int] = {}
"""The numbers of files in the nodes' own folders, by real device and inode; see `forget_inodes`."""
_old_statuses: dict[bytes, tuple[bytes, int]] = {}
"""For files that no run has touched: what a program sees of each real status, and its latest time."""
_KEEPS_OWN_INODES = not fast_paths.is_off(fast_paths.INODES)


def forget_inodes() -> None:
    """Announce that a file may be removed, so that a new one may get its real inode."""
    _own_inodes.clear()


def answer_status(
    thread: Thread,
    address: int,
    layout: Layout,
    folder: int = AT_FDCWD,
    path_argument: int | None = None,
) -> int:
    """Perform the trapped call, correct the structure at `address`, and return the call's result.

    Args:
        folder: The descriptor of the file, or of the folder where a relative path begins.
        path_argument: The position of the path among the arguments, if the call has one.
    """
    node = node_of(thread)
    process = thread.process
    try:
        path_address = 0 if path_argument is None else thread.tracee.argument(path_argument)
        path = process.text(path_address) if path_address else ""
    except OSError, OverflowError:  # The kernel refuses the address.
        path = ""
    result = (
        thread.tracee.perform() if path_argument is None else _perform(thread, path_argument, path)
    )
    if result:
        return result
    original = process.read(address, layout.length)
    if process.root is not None:
        process.write(address, _status_in_image(thread, original, layout, number(folder), path))
        return 0
    if (known := _old_statuses.get(original)) and known[1] < node.born:
        process.write(address, known[0])
        return 0
    status = bytearray(original)
    is_unchanged = _hide_file_system(thread, status, layout, folder, path)
    _hide_times(thread, status, layout, folder, path)
    if is_unchanged and _KEEPS_OWN_INODES:
        seconds, nanoseconds = max(_TIME.unpack_from(original, offset) for offset in layout.times)
        if (latest := seconds * _SECOND + nanoseconds) < node.born:
            _old_statuses[original] = bytes(status), latest
    if status != original:
        process.write(address, bytes(status))
    return 0


def _hide_times(thread: Thread, status: bytearray, layout: Layout, folder: int, path: str) -> None:
    """Replace the times that the kernel has given to a file during the run."""
    node = node_of(thread)
    born = divmod(node.born, _SECOND)
    offsets = [offset for offset in layout.times if _TIME.unpack_from(status, offset) >= born]
    virtual = node.start_date, 0
    if offsets and node.file_times is not None:
        # A time after that of the last change is one that a program has set.
        changed = _TIME.unpack_from(status, layout.change_time)
        offsets = [offset for offset in offsets if _TIME.unpack_from(status, offset) <= changed]
        (mode,) = _MODE.unpack_from(status, layout.mode)
        (size,) = _WORD.unpack_from(status, layout.size)
        _, name, _ = _virtual_inode(thread, number(folder), path, stat.S_ISLNK(mode))
        if name:
            time = node.file_times.time_of(name, size, node.time.now, lambda: _is_open(node, name))
            virtual = divmod(node.offset(CLOCK_REALTIME) + time, _SECOND)
    for offset in offsets:
        _TIME.pack_into(status, offset, *virtual)


def _is_open(node: ProcessNode, name: str) -> bool:
    """Return whether a process of a node has a file, given by its `portable_path`, open for writing."""
    for process in node.processes:
        with suppress(OSError), os.scandir(f"/proc/{process.pid}/fd") as links:
            for link in links:
                is_writer = link.stat(follow_symlinks=False).st_mode & stat.S_IWUSR
                if is_writer and portable_path(os.readlink(link), node.own[:2]) == name:
                    return True
    return False


def _hide_file_system(
    thread: Thread, status: bytearray, layout: Layout, folder: int, path: str
) -> bool:
    """Replace the fields whose values differ between file systems. Return whether the file is known to be
    one of the host that is older than the run.
    """
    node = node_of(thread)
    (mode,) = _MODE.unpack_from(status, layout.mode)
    (inode,) = _WORD.unpack_from(status, layout.inode)
    (links,) = _HALF.unpack_from(status, layout.links)
    seconds, nanoseconds = _TIME.unpack_from(status, layout.change_time)
    device = bytes(status[layout.device : layout.device + 8])
    changed = seconds * _SECOND + nanoseconds
    virtual = _unchanged_inodes.get((device, inode, changed))
    is_unchanged = virtual is not None
    is_in_memory = False
    if virtual is None:
        # A path through `/proc` may stand for its file, and files with a shadow are replaced by demi.
        is_plain = _KEEPS_OWN_INODES and node.shadow is None and not path.startswith(_BY_LINK)
        virtual = _own_inodes.get((node, device, inode)) if is_plain else None
        is_in_run = True
        if virtual is None:
            virtual, name, seen_as = _virtual_inode(
                thread, number(folder), path, stat.S_ISLNK(mode)
            )
            is_in_memory = is_inside(seen_as, SHARED_MEMORY)
            is_in_run = name[:1] not in ("", "/")
            # The second are the files for `/proc/PID/stat` and `status`, which demi never removes.
            is_own = f"{name}/".startswith((f"{node.name}/", f"{node.name}.machine/process"))
            if name.startswith("/") and changed < node.born and not is_in_memory:
                _unchanged_inodes[device, inode, changed] = virtual
            # Closing a file without a name frees its inode, and that call is not seen.
            elif is_plain and is_own and links:
                _own_inodes[node, device, inode] = virtual
        owner = node.network.kernel.by_address[thread.server] if thread.server else node
        is_linked = is_in_run and links and owner.synced.has_link_to(inode)
        if is_linked:
            _HALF.pack_into(status, layout.links, links - 1)
    _hide_device(status, layout, virtual, mode, links)
    if is_in_memory:
        status[layout.device : layout.device + 8] = _MEMORY_DEVICES[layout]
    return is_unchanged


def _status_in_image(
    thread: Thread, original: bytes, layout: Layout, folder: int, path: str
) -> bytes:
    """Return the status of a physical path, without a sign of where and when its image was unpacked.

    Every file seems to belong to whoever asks. A file keeps its inode number when it is first copied.
    """
    node = node_of(thread)
    process = thread.process
    status = bytearray(original)
    assert process.root is not None
    (mode,) = _MODE.unpack_from(status, layout.mode)
    (links,) = _HALF.unpack_from(status, layout.links)
    place = path or f"/proc/{process.pid}/" + ("cwd" if folder == AT_FDCWD else f"fd/{folder}")
    physical = path or os.readlink(place)
    name = process.root.virtual(physical)
    inode = inode_of_path(
        name.rstrip("/") if name else os.path.basename(with_virtual_id(process, physical))
    )
    has_other_names = links > 1
    if name and (has_other_names or process.root.is_writable(physical)) and not stat.S_ISDIR(mode):
        descriptor = os.open(place, O_PATH | (os.O_NOFOLLOW if path else 0))
        inode = inode_numbers(node.synced).number(descriptor, name)
        os.close(descriptor)
        if links and node.find_disk(physical).has_link_to(
            _WORD.unpack_from(status, layout.inode)[0]
        ):
            _HALF.pack_into(status, layout.links, links - 1)
    _hide_device(status, layout, inode, mode, links)
    if any(is_inside(name, volume) for volume in process.root.volumes):
        status[layout.device : layout.device + 8] = _VOLUME_DEVICES[layout]
    if is_inside(name, SHARED_MEMORY):
        status[layout.device : layout.device + 8] = _MEMORY_DEVICES[layout]
    struct.pack_into("<II", status, layout.owner, *process.owner())
    date = _TIME.unpack_from(status, layout.modification_time)
    if not name and stat.S_ISREG(mode):  # demi has written it, with the umask of its user.
        _MODE.pack_into(status, layout.mode, stat.S_IFREG | 0o644)
    is_new = not name or date >= divmod(node.born, _SECOND)
    for offset in layout.times:
        _TIME.pack_into(status, offset, *((node.start_date, 0) if is_new else date))
    return bytes(status)


def _hide_device(status: bytearray, layout: Layout, virtual: int, mode: int, links: int) -> None:
    """Write a virtual inode number, and the device and blocks that every file system seems to have."""
    status[layout.device : layout.device + 8] = layout.fake_device
    _WORD.pack_into(status, layout.inode, virtual)
    if stat.S_ISDIR(mode):
        _WORD.pack_into(status, layout.size, BLOCK_BYTES)
        # Some file systems count the subfolders, and `/proc` the host's processes; 1 means "unknown".
        _HALF.pack_into(status, layout.links, min(links, 1))
    (size,) = _WORD.unpack_from(status, layout.size)
    _HALF.pack_into(status, layout.block_size, BLOCK_BYTES)
    _WORD.pack_into(status, layout.blocks, -(-size // BLOCK_BYTES) * (BLOCK_BYTES // 512))


def _virtual_inode(thread: Thread, folder: int, path: str, is_link: bool) -> tuple[int, str, str]:
    """Return the inode number that the node sees, and the `portable_path` of the file and of the one whose
    private copy it may be. Both are "" if it has none.
    """
    node = node_of(thread)
    process = thread.process
    link = f"/proc/{process.pid}/" + ("cwd" if folder == AT_FDCWD else f"fd/{folder}")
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
                name = portable_path(node.name_of(real_path), node.own[:2])
                return inode_numbers(node.synced).number(descriptor, name), portable, name
        finally:
            os.close(descriptor)
    return inode_of_path(path), "", ""  # in /proc, where real paths contain real process ids


def read_link(thread: Thread, *arguments: int) -> int:
    """Answer `readlink` or `readlinkat`, with virtual ids for the links in `/proc`."""
    process = thread.process
    has_folder = NAMES[thread.tracee.number] == "readlinkat"
    path_address, address, capacity = arguments[has_folder : has_folder + 3]
    try:
        path = process.text(path_address)
        target = socket_link(node_of(thread), process, path)
        if process.root is not None and path.startswith("/proc/"):
            target = target or link_in_image(process, path)
        if path.startswith(_BY_LINK) and not target:
            target = _name_linked_copy(thread, path)
        if path in ("/proc/self", "/proc/thread-self"):
            target = f"{process.number}" + f"/task/{thread.number}" * (path != "/proc/self")
        if not target or number(capacity) <= 0:
            real_path = with_real_ids(thread, path)
            position = 1 if has_folder else 0
            return PASS if real_path == path else _call_with_path(thread, position, real_path)
        process.write(address, os.fsencode(target)[: number(capacity)])
    except OSError:
        return -errno.EFAULT
    return min(len(os.fsencode(target)), number(capacity))


def _name_linked_copy(thread: Thread, link: str) -> str:
    """Return the virtual target of a link in `/proc`, or "" if the kernel's answer is right."""
    physical = link_target(
        _OWN_FOLDER.sub(f"/proc/{thread.process.pid}", with_real_ids(thread, link))
    )
    shown = path_on_host(thread.process, physical)
    return shown if shown != physical else ""


def with_real_ids(thread: Thread, path: str) -> str:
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


def _perform(thread: Thread, path_argument: int, path: str) -> int:
    """Let the kernel make the trapped call, for the real path if it names a process in `/proc`."""
    tracee = thread.tracee
    if not path.startswith("/proc/"):
        return tracee.perform()
    return _call_with_path(thread, path_argument, with_real_ids(thread, path))


def _call_with_path(thread: Thread, position: int, path: str) -> int:
    """Make the trapped call with another path in place of the argument at `position`."""
    tracee = thread.tracee
    arguments = tracee.arguments()
    with thread.holding(os.fsencode(path) + b"\0") as address:
        arguments[position] = address
        return tracee.make(NAMES[tracee.number], *arguments)
