"""Tell what a system call is about to do to a node's disk."""

from __future__ import annotations

import mmap
import os
import re
import stat
import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from demi.interpose.processes.kernel.file_identity import portable_path
from demi.interpose.processes.kernel.open_files import read_state
from demi.interpose.processes.kernel.process import Thread, mapped
from demi.interpose.processes.syscalls.aio import find_written_file
from demi.interpose.processes.syscalls.basic import node_of, number
from demi.interpose.processes.syscalls.path_arguments import path_of_descriptor, paths_of
from demi.linux.calls import NAMES, NUMBERS
from demi.linux.constants import AT_FDCWD, MAP_ANONYMOUS, MS_SYNC
from demi.linux.traits import Access

BLOCK_BYTES = 4096
WRITE, SYNC, TRUNCATE, ALLOCATE, MAP = "write", "sync", "truncate", "allocate", "map"
CREATE, RENAME, LINK, UNLINK, MKDIR = "create", "rename", "link", "unlink", "mkdir"
_CALLS = {
    WRITE: "write writev pwrite64 pwritev pwritev2 sendfile copy_file_range io_submit",
    SYNC: "fsync fdatasync msync",
    TRUNCATE: "truncate ftruncate",
    ALLOCATE: "fallocate",
    CREATE: "open openat creat",
    RENAME: "rename renameat renameat2",
    LINK: "link linkat symlink symlinkat",
    UNLINK: "unlink unlinkat rmdir",
    MKDIR: "mkdir mkdirat",
    MAP: "mmap",
}
_KINDS = {
    NUMBERS[name]: kind
    for kind, names in _CALLS.items()
    for name in names.split()
    if name in NUMBERS
}
_NO_DATA = re.compile(
    r"^/(dev/|proc/|sys/|memfd:)|__pycache__|hsperfdata|\.(machine|output)/| \(deleted\)$"
)
_VARYING = re.compile(
    r"(?<=tmp)\w{6,}"  # a temporary name
    r"|(?<=[.-])(?!db\b)[0-9a-f]+\b|[0-9a-f]{8,}"  # a hexadecimal counter
    r"|\d+"
)


class DiskCall(NamedTuple):
    """A call that changes a disk, or with the kind `MAP` lets the program do so without further calls.

    Attributes:
        file: Its path, relative to the node's folder if it lies there. A rename has `OLD to NEW`.
        needs_room: Whether a full disk can make it fail.
        fitting_bytes: What a disk that fills up still takes of a write: up to the end of a block.
        can_fail: False if the call only submits a request, whose errors come another way.
    """

    kind: str
    file: str
    needs_room: bool = False
    fitting_bytes: int = 0
    can_fail: bool = True

    def __str__(self) -> str:
        return f"{self.kind} {self.file}"

    @property
    def pattern(self) -> str:
        return pattern_of(str(self))


def pattern_of(call: str) -> str:
    """Return the description of a call with `#` for counters and generated names."""
    return _VARYING.sub("#", call)


def read_disk_call(thread: Thread) -> DiskCall | None:
    """Describe the call at whose entry a thread has stopped, unless it will leave the disk as it is."""
    tracee = thread.tracee
    if tracee.number not in _KINDS or not tracee.begins_call():
        return None
    name, kind, arguments = NAMES[tracee.number], _KINDS[tracee.number], tracee.arguments()
    # The call itself will fail for a bad descriptor or address.
    with suppress(OSError, OverflowError, struct.error):
        if name == "msync":
            return _read_msync(thread, arguments)
        if any(path.argument is not None for path in paths_of(name, arguments)):
            return _read_by_name(thread, name, kind, arguments)
        return _read_by_descriptor(thread, name, kind, arguments)
    return None


def _read_msync(thread: Thread, arguments: Sequence[int]) -> DiskCall | None:
    address, _, flags, *_ = arguments
    for mapping in mapped(thread.process.pid, " /") if flags & MS_SYNC else ():
        if mapping.first <= address < mapping.last:
            return _make_call(thread, SYNC, [_as_seen(thread, mapping.path)])
    return None


def _read_by_name(
    thread: Thread, name: str, kind: str, arguments: Sequence[int]
) -> DiskCall | None:
    flags = {"open": arguments[1], "openat": arguments[2]}.get(name, os.O_CREAT | os.O_TRUNC)
    if not flags & (os.O_CREAT | os.O_TRUNC):
        return None
    process, paths, files = thread.process, [*paths_of(name, arguments)], []
    for path in paths:
        text = process.text(arguments[path.argument or 0])
        if not text.startswith("/"):
            folder = AT_FDCWD if path.folder is None else number(arguments[path.folder])
            text = f"{_as_seen(thread, path_of_descriptor(process, folder))}/{text}"
        files.append(os.path.normpath(text))
    status = _read_status(thread, files[0])
    if status is None:
        has_effect = kind in (CREATE, MKDIR, LINK) and bool(flags & os.O_CREAT)
    elif kind == CREATE:
        kind = TRUNCATE
        has_effect = flags & (os.O_TRUNC | os.O_EXCL) == os.O_TRUNC and status.st_size > 0
    elif kind == UNLINK:  # Go tries both ways to remove a name.
        is_for_folder = name == "rmdir" or paths[0].access is Access.REMOVE_FOLDER
        has_effect = stat.S_ISDIR(status.st_mode) == is_for_folder
    else:
        has_effect = kind != MKDIR
    return _make_call(thread, kind, files) if has_effect else None


def _find_descriptor(thread: Thread, name: str, arguments: Sequence[int]) -> int | None:
    if name == "io_submit":
        return find_written_file(thread.process, arguments[2], number(arguments[1]))
    if name == "mmap":
        _, _, rights, flags, fd, _ = arguments
        is_of_file = flags & (mmap.MAP_SHARED | MAP_ANONYMOUS) == mmap.MAP_SHARED
        return number(fd) if is_of_file and rights & mmap.PROT_WRITE else None
    return number(arguments[2 if name == "copy_file_range" else 0])


def _read_by_descriptor(
    thread: Thread, name: str, kind: str, arguments: Sequence[int]
) -> DiskCall | None:
    process, fd = thread.process, _find_descriptor(thread, name, arguments)
    if fd is None or fd in process.files:
        return None
    status = os.stat(f"/proc/{process.pid}/fd/{fd}")
    if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
        return None
    call = _make_call(thread, kind, [_as_seen(thread, path_of_descriptor(process, fd))])
    if call is None or kind != WRITE:
        return call
    if name == "io_submit":
        return call._replace(can_fail=False)
    state = read_state(process.pid, fd)
    has_offset = name.startswith("pwrite") and 0 <= arguments[3] < 1 << 63
    start = arguments[3] if has_offset else state.position
    if state.flags & os.O_APPEND:
        start = status.st_size
    if name not in ("write", "pwrite64"):
        return call._replace(needs_room=start >= status.st_size)
    end, taken = start + arguments[2], max(status.st_size, start + 1)
    boundary = taken + -taken % BLOCK_BYTES
    fitting = boundary - start if boundary < end else 0
    return call._replace(needs_room=end > status.st_size, fitting_bytes=fitting)


def _as_seen(thread: Thread, physical: str) -> str:
    root = thread.process.root
    return (root.virtual(physical) if root else node_of(thread).name_of(physical)) or physical


def _read_status(thread: Thread, path: str) -> os.stat_result | None:
    process, shadow = thread.process, node_of(thread).shadow
    with suppress(OSError):
        if process.root is not None:
            return os.lstat(process.root.find(path))
        if shadow is not None and not shadow.is_empty:
            path = shadow.redirect(path, Access.READ, follow=False, pid=process.pid) or path
        return os.lstat(f"/proc/{process.pid}/root{path}")
    return None


def _make_call(thread: Thread, kind: str, files: Sequence[str]) -> DiskCall | None:
    node = node_of(thread)
    paths = (portable_path(f"{file}/", node.own[:2]) for file in files)
    names = [path.removeprefix(f"{node.name}/").rstrip("/") for path in paths]
    if _NO_DATA.search(names[0]):
        return None
    text = os.fsencode(" to ".join(name or "." for name in names)).decode(errors="replace")
    return DiskCall(kind, text, needs_room=kind in (CREATE, MKDIR, ALLOCATE))
