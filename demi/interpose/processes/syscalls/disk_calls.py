"""Tell what a trapped system call is about to do to a node's disk."""

from __future__ import annotations

import os
from contextlib import suppress

from demi.interpose.processes.kernel.file_identity import portable_path
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.aio import find_written_file
from demi.interpose.processes.syscalls.basic import node_of, number
from demi.linux.calls import NAMES
from demi.linux.disk_calls import IOVEC, KINDS, VECTOR_WRITES, CallReader, DiskCall
from demi.linux.traits import Access


def read_disk_call(thread: Thread) -> DiskCall | None:
    """Describe the call at whose entry a thread has stopped, unless it will leave the disk as it is."""
    tracee = thread.tracee
    return _TrappedCall(thread).read() if tracee.number in KINDS and tracee.begins_call() else None


def write_part(thread: Thread, size: int) -> int:
    """Perform only the first bytes of the write at whose entry a thread has stopped; return its result."""
    tracee = thread.tracee
    process = thread.process
    name = NAMES[tracee.number]
    fd, address, _, *rest = tracee.arguments()
    if name not in VECTOR_WRITES:
        return tracee.make(name, fd, address, size, rest[0])
    entry = address
    count = 1
    data, length = IOVEC.unpack(process.read(entry, IOVEC.size))
    while length < size:
        entry = entry + IOVEC.size
        count = count + 1
        size = size - length
        data, length = IOVEC.unpack(process.read(entry, IOVEC.size))
    process.write(entry, IOVEC.pack(data, size))
    result = tracee.make(name, fd, address, count, *rest)
    process.write(entry, IOVEC.pack(data, length))
    return result


class _TrappedCall(CallReader):
    def __init__(self, thread: Thread) -> None:
        super().__init__(thread.process.pid, thread.tracee.number, thread.tracee.arguments())
        self._thread = thread
        self._process = thread.process
        self._node = node_of(thread)

    def read_text(self, address: int) -> str:
        return self._process.text(address)

    def read_memory(self, address: int, size: int) -> bytes:
        return self._process.read(address, size)

    def read_status(self, path: str) -> os.stat_result | None:
        root = self._process.root
        shadow = self._node.shadow
        with suppress(OSError):
            if root is not None:
                return os.lstat(root.find(path))
            if shadow is not None and not shadow.is_empty:
                path = shadow.redirect(path, Access.READ, follow=False, pid=self.pid) or path
            return os.lstat(f"/proc/{self.pid}/root{path}")
        return None

    def shorten(self, path: str) -> str:
        in_run = portable_path(f"{path}/", self._node.own[:2])
        return in_run.removeprefix(f"{self._node.name}/").rstrip("/")

    def as_seen(self, physical: str) -> str:
        root = self._process.root
        return (root.virtual(physical) if root else self._node.name_of(physical)) or physical

    def find_descriptor(self) -> int | None:
        if NAMES[self._thread.tracee.number] == "io_submit":
            fd = find_written_file(self._process, self.arguments[2], number(self.arguments[1]))
        else:
            fd = super().find_descriptor()
        return None if fd in self._process.files else fd
