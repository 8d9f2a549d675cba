"""Tell what a system call is about to do to a disk.

The simulation and a native export must describe a call alike, so this needs only the standard library.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import re
import stat
import struct
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from demi.linux.calls import CALLS, NAMES, NUMBERS
from demi.linux.constants import AT_FDCWD, AT_REMOVEDIR, MAP_ANONYMOUS, MS_SYNC

BLOCK_BYTES = 4096
SECTOR_BYTES = 512
WRITE = "write"
SYNC = "sync"
TRUNCATE = "truncate"
ALLOCATE = "allocate"
MAP = "map"
CREATE = "create"
RENAME = "rename"
LINK = "link"
UNLINK = "unlink"
MKDIR = "mkdir"
VECTOR_WRITES = "writev", "pwritev", "pwritev2"
IOVEC = struct.Struct("<2Q")
_IOV_MAX = 1024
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
KINDS = {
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
    r"|(?<=[.-])(?!db\b)[0-9a-f]+\b|[0-9a-fA-F]{8,}"  # a hexadecimal counter
    r"|\d+"
)


class DiskCall(NamedTuple):
    """A call that changes a disk, or with the kind `MAP` lets the program do so without further calls.

    Attributes:
        file: Its path, relative to the node's folder if it lies there. A rename has `OLD to NEW`.
        needs_room: Whether a full disk can make it fail.
        fitting_bytes: What a disk that fills up still takes of a write: up to the end of a block.
        can_fail: False if the call only submits a request, whose errors come another way.
        fitting_end: The offset in the file at which the fitting bytes end.
        appended: The offsets of a write that makes its file grow, and fits into the last block.
    """

    kind: str
    file: str
    needs_room: bool = False
    fitting_bytes: int = 0
    can_fail: bool = True
    fitting_end: int = 0
    appended: range = range(0)

    def __str__(self) -> str:
        return f"{self.kind} {self.file}"

    @property
    def pattern(self) -> str:
        return pattern_of(str(self))

    def cut_in_half(self) -> DiskCall:
        """Return the call as if the last block of its file ended in the middle of what it appends.

        Sooner or later some record lies across the end of a block, unless all of them fill whole sectors.
        """
        if self.appended.stop % SECTOR_BYTES == 0:
            return self
        half = len(self.appended) // 2
        return self._replace(fitting_bytes=half, fitting_end=self.appended.start + half)


def is_data(path: str) -> bool:
    """Return whether a path may hold a server's data, unlike a device or a runtime's own files."""
    return not _NO_DATA.search(path)


def pattern_of(call: str) -> str:
    """Return the description of a call with `#` for counters and generated names."""
    return _VARYING.sub("#", call)


def _as_int(argument: int) -> int:
    return ctypes.c_int(argument).value


class CallReader(ABC):
    """Describes one call, at whose entry a thread of the process `pid` waits."""

    def __init__(self, pid: int, number: int, arguments: Sequence[int]) -> None:
        self.pid = pid
        self.arguments = arguments
        self._name = NAMES[number]
        self._kind = KINDS[number]

    @abstractmethod
    def read_text(self, address: int) -> str:
        """Return a string in the memory of the process."""

    @abstractmethod
    def read_status(self, path: str) -> os.stat_result | None:
        """Return the status of a path as the program sees it, or None if it does not exist."""

    @abstractmethod
    def shorten(self, path: str) -> str:
        """Return the name of a path that is the same in every run."""

    def as_seen(self, physical: str) -> str:
        """Return the path by which the program knows a real one."""
        return physical

    def find_descriptor(self) -> int | None:
        """Return the descriptor of the file that the call changes, if it may be a real one."""
        if self._name == "io_submit":
            return None
        if self._name == "mmap":
            _, _, rights, flags, fd, _ = self.arguments
            is_of_file = flags & (mmap.MAP_SHARED | MAP_ANONYMOUS) == mmap.MAP_SHARED
            return _as_int(fd) if is_of_file and rights & mmap.PROT_WRITE else None
        return _as_int(self.arguments[2 if self._name == "copy_file_range" else 0])

    def count_bytes(self) -> int | None:
        """Return the size of a write, if it can be cut short."""
        _, address, count, *_ = self.arguments
        if self._name not in VECTOR_WRITES:
            return count if self._name in ("write", "pwrite64") else None
        vector = self.read_memory(address, IOVEC.size * min(count, _IOV_MAX))
        return sum(int(size) for _, size in IOVEC.iter_unpack(vector))

    def read_memory(self, address: int, size: int) -> bytes:
        with open(f"/proc/{self.pid}/mem", "rb", 0) as memory:
            return os.pread(memory.fileno(), size, address)

    def read(self) -> DiskCall | None:
        """Describe the call, unless it will leave the disk as it is."""
        # The call itself will fail for a bad descriptor or address.
        with suppress(OSError, OverflowError, struct.error):
            if self._name == "msync":
                return self._read_msync()
            if any(path.argument is not None for path in CALLS[self._name].paths):
                return self._read_by_name()
            return self._read_by_descriptor()
        return None

    def _read_proc(self, name: str) -> str:
        with open(f"/proc/{self.pid}/{name}", "rb", 0) as file:
            return os.fsdecode(file.read())

    def _find_path(self, fd: int) -> str:
        link = "cwd" if fd == AT_FDCWD else f"fd/{fd}"
        return self.as_seen(os.readlink(f"/proc/{self.pid}/{link}"))

    def _read_msync(self) -> DiskCall | None:
        address, _, flags, *_ = self.arguments
        maps = self._read_proc("maps") if flags & MS_SYNC else ""
        for first, last, path in re.findall(r"^(\w+)-(\w+) [^/\n]*(/.*)", maps, re.MULTILINE):
            if int(first, 16) <= address < int(last, 16):
                return self._make_call(SYNC, [self.as_seen(path)])
        return None

    def _read_by_name(self) -> DiskCall | None:
        name = self._name
        kind = self._kind
        arguments = self.arguments
        flags = {"open": arguments[1], "openat": arguments[2]}.get(name, os.O_CREAT | os.O_TRUNC)
        if not flags & (os.O_CREAT | os.O_TRUNC):
            return None
        files = []
        for path in CALLS[name].paths:
            text = self.read_text(arguments[path.argument or 0])
            if not text.startswith("/"):
                folder = AT_FDCWD if path.folder is None else _as_int(arguments[path.folder])
                text = f"{self._find_path(folder)}/{text}"
            files.append(os.path.normpath(text))
        status = self.read_status(files[0])
        if status is None:
            has_effect = kind in (CREATE, MKDIR, LINK) and bool(flags & os.O_CREAT)
        elif kind == CREATE:
            kind = TRUNCATE
            has_effect = flags & (os.O_TRUNC | os.O_EXCL) == os.O_TRUNC and status.st_size > 0
        elif kind == UNLINK:  # Go tries both ways to remove a name.
            is_for_folder = name == "rmdir" or (name == "unlinkat" and arguments[2] & AT_REMOVEDIR)
            has_effect = stat.S_ISDIR(status.st_mode) == bool(is_for_folder)
        else:
            has_effect = kind != MKDIR
        return self._make_call(kind, files) if has_effect else None

    def _read_by_descriptor(self) -> DiskCall | None:
        name = self._name
        arguments = self.arguments
        if (fd := self.find_descriptor()) is None:
            return None
        status = os.stat(f"/proc/{self.pid}/fd/{fd}")
        if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
            return None
        call = self._make_call(self._kind, [self._find_path(fd)])
        if call is None or call.kind != WRITE:
            return call
        if name == "io_submit":
            return call._replace(can_fail=False)
        _, position, _, flags, *_ = self._read_proc(f"fdinfo/{fd}").split(maxsplit=4)
        has_offset = name.startswith("pwrite") and 0 <= arguments[3] < 1 << 63
        start = arguments[3] if has_offset else int(position)
        if int(flags, 8) & os.O_APPEND:
            start = status.st_size
        if (size := self.count_bytes()) is None:
            return call._replace(needs_room=start >= status.st_size)
        end = start + size
        taken = max(status.st_size, start + 1)
        boundary = taken + -taken % BLOCK_BYTES
        call = call._replace(needs_room=end > status.st_size)
        if boundary >= end:
            return call._replace(appended=range(start, end)) if call.needs_room else call
        return call._replace(fitting_bytes=boundary - start, fitting_end=boundary)

    def _make_call(self, kind: str, files: Sequence[str]) -> DiskCall | None:
        names = [*map(self.shorten, files)]
        if not is_data(names[0]):
            return None
        text = os.fsencode(" to ".join(name or "." for name in names)).decode(errors="replace")
        return DiskCall(kind, text, needs_room=kind in (CREATE, MKDIR, ALLOCATE))
