"""Read what the kernel knows about a real descriptor: its position, its flags and its locks."""

from __future__ import annotations

import fcntl
import os
import re
import struct
from collections.abc import Callable
from typing import NamedTuple

from demi.linux.constants import F_OFD_SETLK

LOCK_FAMILIES = "POSIX", "FLOCK", "OFDLCK"
_LOCK = re.compile(r"lock:\s+\d+: (\w+)\s+\w+\s+(\w+)\s+\S+ \S+ (\d+) (\w+)")
_FLOCK_STRUCT = struct.Struct("<hh4xqqi4x")  # kind, whence, start, length, process


class Lock(NamedTuple):
    """A lock as `/proc/PID/fdinfo` shows it. A length of 0 reaches to the end of the file."""

    family: str
    is_exclusive: bool
    start: int
    length: int

    def build_call(
        self, fd: int, put: Callable[[bytes], int], *, releases: bool = False
    ) -> tuple[str, int, int, int]:
        """Return the name and arguments of the system call that takes or releases this lock on `fd`.

        `put` copies bytes into the memory of the process and returns their address. The call never blocks.
        """
        if self.family == "FLOCK":
            operation = fcntl.LOCK_EX if self.is_exclusive else fcntl.LOCK_SH
            return "flock", fd, fcntl.LOCK_UN if releases else operation | fcntl.LOCK_NB, 0
        kind = fcntl.F_WRLCK if self.is_exclusive else fcntl.F_RDLCK
        request = _FLOCK_STRUCT.pack(
            fcntl.F_UNLCK if releases else kind, os.SEEK_SET, self.start, self.length, 0
        )
        return "fcntl", fd, fcntl.F_SETLK if self.family == "POSIX" else F_OFD_SETLK, put(request)


class FileState(NamedTuple):
    position: int
    flags: int
    locks: list[Lock]


def read_state(pid: int, fd: int) -> FileState:
    """Return the state of a descriptor. Raises OSError if it is not open."""
    with open(f"/proc/{pid}/fdinfo/{fd}", "rb", 0) as file:
        info = file.read().decode()
    _, position, _, flags, *_ = info.split(maxsplit=4)
    locks = [
        Lock(
            family, access == "WRITE", int(start), 0 if end == "EOF" else int(end) - int(start) + 1
        )
        for family, access, start, end in _LOCK.findall(info)
    ]
    return FileState(int(position), int(flags, 8), locks)
