"""Save and restore the memory that a fork does not copy.

Shared memory is the same in a frozen process and in its forks, so its content is kept here. Regions that a
program has excluded from forks, as V8 and some TLS libraries do, are included for the moment of the copy.
"""

from __future__ import annotations

import mmap
import os
import re
from collections.abc import Iterable, Iterator
from functools import cache
from typing import NamedTuple

from demi.interpose.processes.checkpoints.descriptors import DELETED
from demi.interpose.processes.checkpoints.injection import SCRATCH_ADDRESS, SCRATCH_BYTES, Injector
from demi.interpose.processes.kernel.process import Mapping, mapped
from demi.linux.constants import (
    MADV_DOFORK,
    MADV_DONTFORK,
    MADV_KEEPONFORK,
    MADV_REMOVE,
    MADV_WIPEONFORK,
    MAP_FIXED,
)

_FORK_ADVICE = {"dc": (MADV_DONTFORK, MADV_DOFORK), "wf": (MADV_WIPEONFORK, MADV_KEEPONFORK)}
"""For each flag in `smaps`, the advice that sets it and the advice that clears it: MADV_DONTFORK and
MADV_DOFORK, MADV_WIPEONFORK and MADV_KEEPONFORK."""
_REGION = re.compile(r"^([0-9a-f]+)-([0-9a-f]+) (?s:.*?)^VmFlags:(.*)$", re.MULTILINE)
_RIGHTS = {"r": mmap.PROT_READ, "w": mmap.PROT_WRITE, "x": mmap.PROT_EXEC}


class ForkAdvice(NamedTuple):
    """A region that a fork would leave out or fill with zeros."""

    start: int
    size: int
    flag: str

    def apply(self, thread: Injector) -> None:
        """Give this region its `madvise` setting again."""
        thread.call("madvise", self.start, self.size, _FORK_ADVICE[self.flag][0])

    def revoke(self, thread: Injector) -> None:
        """Remove this region's `madvise` setting, so that a fork copies it."""
        thread.call("madvise", self.start, self.size, _FORK_ADVICE[self.flag][1])


def inspect_regions(pid: int) -> tuple[list[ForkAdvice], int]:
    """Return the memory regions that `madvise` has told a fork to omit or zero, and the size in bytes of
    the process's anonymous memory.
    """
    with open(f"/proc/{pid}/smaps", encoding="utf-8", errors="replace") as file:
        text = file.read()
    size = 1024 * sum(map(int, re.findall(r"\nAnonymous: +(\d+)", text)))
    if not any(f" {flag} " in text for flag in _FORK_ADVICE):
        return [], size
    advice = [
        ForkAdvice(int(start, 16), int(end, 16) - int(start, 16), flag)
        for start, end, flags in _REGION.findall(text)
        for flag in _FORK_ADVICE
        if flag in flags.split()
    ]
    return advice, size


def shared_mappings(pid: int) -> list[Mapping]:
    """Return the shared mappings of a process, except that of demi's clock."""
    candidates = mapped(pid, "s ")
    return [
        mapping
        for mapping in candidates
        if mapping.rights.endswith("s") and not mapping.path.startswith("/memfd:clock")
    ]


def is_file_of_run(mapping: Mapping, own_paths: tuple[str, ...]) -> bool:
    """Return whether the content of a mapping is saved with the files of the run."""
    return mapping.path.startswith(own_paths) and not mapping.path.endswith(DELETED)


class SharedMemory:
    """The content of a writable shared mapping that is no file of the run.

    Args:
        frozen: A frozen process that has the mapping.
    """

    def __init__(self, frozen: Injector, mapping: Mapping) -> None:
        """Copy the used parts of a shared mapping out of the frozen process."""
        self._frozen = frozen
        self._mapping = mapping
        self._parts = {
            address: os.pread(frozen.memory, size, address) for address, size in self._used_parts()
        }
        self.size = sum(map(len, self._parts.values()))

    def _used_parts(self) -> Iterator[tuple[int, int]]:
        """Yield the address and size of each part with content; reading the others would allocate them."""
        first = self._mapping.first
        last = self._mapping.last
        if not self._is_anonymous() or _may_be_swapped():
            yield first, last - first
            return
        for start in range(first, last, SCRATCH_BYTES * mmap.PAGESIZE):
            pages = min(SCRATCH_BYTES, (last - start) // mmap.PAGESIZE)
            self._frozen.call("mincore", start, pages * mmap.PAGESIZE, SCRATCH_ADDRESS)
            for run in re.finditer(rb"[^\0]+", self._frozen.get(pages)):
                yield start + run.start() * mmap.PAGESIZE, len(run[0]) * mmap.PAGESIZE

    def _is_anonymous(self) -> bool:
        """Whether the mapping is shared memory without a real file behind it."""
        return self._mapping.path.startswith(("/dev/zero", "/memfd:", "[anon_shmem"))

    def restore(self) -> None:
        """Write the saved content, and zeros everywhere else."""
        mapping = self._mapping
        if self._is_anonymous():
            self._frozen.call("madvise", mapping.first, mapping.last - mapping.first, MADV_REMOVE)
        for address, content in self._parts.items():
            os.pwrite(self._frozen.memory, content, address)


@cache
def _may_be_swapped() -> bool:
    """Return whether this machine has swap space, where `mincore` does not see pages."""
    with open("/proc/meminfo", encoding="utf-8") as file:
        return re.search(r"SwapTotal: +0 ", file.read()) is None


def remap_replaced_files(thread: Injector, files: Iterable[tuple[Mapping, int]]) -> dict[int, int]:
    """In a restored process, renew the shared mappings of those files that the restore had to recreate.

    Args:
        thread: That of a restored process.
        files: Its shared mappings of files of the run, each with the inode that its path led to.

    Returns:
        The old and the new inode of each such file, as `/proc/PID/maps` shows them.
    """
    pid = thread.tracee.tid
    replaced = {}
    for mapping, inode in files:
        if os.stat(f"/proc/{pid}/root{mapping.path}").st_ino == inode:
            continue
        rights = sum(bit for letter, bit in _RIGHTS.items() if letter in mapping.rights)
        descriptor = thread.open(mapping.path, os.O_RDWR if "w" in mapping.rights else os.O_RDONLY)
        size = mapping.last - mapping.first
        flags = mmap.MAP_SHARED | MAP_FIXED
        thread.call("mmap", mapping.first, size, rights, flags, descriptor, mapping.offset)
        thread.call("close", descriptor)
        now = next(new for new in shared_mappings(pid) if new.first <= mapping.first < new.last)
        replaced[mapping.inode] = now.inode
    return replaced
