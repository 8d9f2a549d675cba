"""Give files inode numbers that do not depend on the host's file system.

Programs send device and inode numbers to their peers and use them as keys, so the real ones would make
runs differ. A file's number is instead a hash of the path under which its node first saw it. It keeps that
number when it is renamed, and a new file at the same path gets another one.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple
from weakref import WeakKeyDictionary

from demi.interpose.processes.tracer.c_library import libc
from demi.linux.calls import NUMBERS
from demi.linux.constants import AT_EMPTY_PATH, O_PATH
from demi.machine.synced import SyncedFiles

DEVICE_MAJOR = 8
DEVICE_MINOR = 1
"""The device of every file, as in the `/proc/self/mountinfo` that nodes see."""
_MAX_HANDLE_BYTES = 128


class FileKey(NamedTuple):
    """The identity of a real file; see `file_key`."""

    device: int
    inode: int
    handle: bytes


@lru_cache(4096)
def inode_of_path(path: str) -> int:
    """Return a deterministic virtual inode number, which is a hash of the path. It has 48 bits, which
    JavaScript can hold exactly.
    """
    return int.from_bytes(blake2b(os.fsencode(path), digest_size=6).digest(), "little") | 1


def portable_path(path: str, run_folders: Sequence[str]) -> str:
    """Return a path without the folder of the run, whose name differs between workers and machines."""
    for folder in run_folders:
        if f"{path}/".startswith(folder):
            return path[len(folder) :]
    return path


class InodeNumbers:
    """The inode numbers of the files that one node has inspected during a run."""

    def __init__(self) -> None:
        self._by_file: dict[FileKey, int] = {}
        self._used: set[int] = set()

    def number(self, descriptor: int, path: str) -> int:
        """Return the virtual inode number of the file open at `descriptor`. On first use, an unused
        number is derived from `path`, as returned by `portable_path`.
        """
        key = file_key(descriptor)
        if key not in self._by_file:
            number = inode_of_path(path)
            while number in self._used:
                number += 1
            self._by_file[key] = number
            self._used.add(number)
        return self._by_file[key]

    def note_copy(self, original: str, copy: str, path: str) -> None:
        """Give the private copy of a file the number that the original has under its virtual path."""
        number = self._by_file.get(key_of_path(original), inode_of_path(path))
        self._by_file.setdefault(key_of_path(copy), number)
        self._used.add(number)

    def replace_files(self, new_keys: Mapping[FileKey, FileKey]) -> None:
        """Give files that a checkpoint has created anew the numbers of those that they replace."""
        self._by_file = {new_keys.get(key, key): number for key, number in self._by_file.items()}


_numbers_by_disk = WeakKeyDictionary[SyncedFiles, InodeNumbers]()


def inode_numbers(disk: SyncedFiles) -> InodeNumbers:
    """Return the table of virtual inode numbers for a node's disk, creating it on first use. It outlives
    restarts of the node but not the run.
    """
    if disk not in _numbers_by_disk:
        _numbers_by_disk[disk] = InodeNumbers()
    return _numbers_by_disk[disk]


def file_key(descriptor: int) -> FileKey:
    """Return an identity for an open file that a file created later will not reuse.

    The real inode number does not: ext4 gives that of a deleted file to the next new one. A file handle
    also contains the inode's generation.
    """
    status = os.fstat(descriptor)
    header = _MAX_HANDLE_BYTES.to_bytes(4, "little")
    handle = ctypes.create_string_buffer(header, 8 + _MAX_HANDLE_BYTES)
    mount_id = ctypes.c_int()
    call = NUMBERS["name_to_handle_at"]
    failed = libc().syscall(call, descriptor, b"", handle, ctypes.byref(mount_id), AT_EMPTY_PATH)
    return FileKey(status.st_dev, status.st_ino, b"" if failed else handle.raw)


def key_of_path(path: str) -> FileKey:
    """Return the lasting identity of the file at a path, without following a symbolic link."""
    descriptor = os.open(path, O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        return file_key(descriptor)
    finally:
        os.close(descriptor)
