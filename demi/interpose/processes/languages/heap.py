"""Search the memory that a stopped process has allocated."""

from __future__ import annotations

from collections.abc import Iterator

from demi.interpose.processes.kernel.process import Process, mapped
from demi.interpose.processes.kernel.resident_memory import resident_parts


def find_in_heap(process: Process, pattern: bytes) -> Iterator[int]:
    """Yield each address, aligned to 8 bytes, at which private anonymous memory holds some bytes."""
    # Most of a heap is zeros, through which the search for a pattern that ends in one cannot skip.
    head = pattern.rstrip(b"\0") or pattern
    for mapping in mapped(process.pid, " rw-p "):
        if mapping.inode or not (
            mapping.path in ("", "[heap]") or mapping.path.startswith("[anon:")
        ):
            continue
        # Each thread has a stack of megabytes, of which it has touched a few pages.
        for address, data in resident_parts(process, mapping):
            offset = -1
            while (offset := data.find(head, offset + 1)) >= 0:
                if not offset % 8 and data.startswith(pattern, offset):
                    yield address + offset
