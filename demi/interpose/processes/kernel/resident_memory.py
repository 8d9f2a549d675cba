"""Read the anonymous memory that a process has used, without the address space that it has only reserved."""

from __future__ import annotations

import mmap
import os
import re
from collections.abc import Iterator

from demi.interpose.processes.kernel.process import Mapping, Process, mapped

_MAX_REGION_BYTES = 1 << 36
_ENTRY_BYTES = 8
_MAX_WHOLE_BYTES = 256 << 20
"""A kernel may be built without `pagemap`. A mapping of up to this size is then read as a whole."""


def resident_memory(process: Process) -> Iterator[tuple[int, bytes]]:
    """Yield the address and the content of each used stretch of a process's heaps and stacks."""
    for region in mapped(process.pid, " rw-p "):
        yield from resident_parts(process, region) if not region.inode else ()


def resident_parts(process: Process, region: Mapping) -> Iterator[tuple[int, bytes]]:
    """Yield the address and the content of each used stretch of one mapping."""
    size = region.last - region.first
    path = f"/proc/{process.pid}/pagemap"
    if size > _MAX_REGION_BYTES:
        return
    if size <= _MAX_WHOLE_BYTES and not os.path.exists(path):
        yield region.first, process.read(region.first, size)
        return
    with open(path, "rb", buffering=0) as pagemap:
        pagemap.seek(region.first // mmap.PAGESIZE * _ENTRY_BYTES)
        entries = pagemap.read(size // mmap.PAGESIZE * _ENTRY_BYTES)
    # The two highest bits of an entry say that its page is present or swapped.
    for run in re.finditer(rb"[\x40-\xff]+", entries[7::_ENTRY_BYTES]):
        address = region.first + run.start() * mmap.PAGESIZE
        yield address, process.read(address, len(run[0]) * mmap.PAGESIZE)
