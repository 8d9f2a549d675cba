"""Patch code when a process maps it: its instructions for random numbers, and its known spin loops."""

from __future__ import annotations

import os

from demi.interpose.processes.kernel.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.preemption.spinning import mark_loops
from demi.interpose.processes.tracer.processor import rdrand

_offsets_by_file: dict[tuple[int, int, int], tuple[int, ...]] = {}
"""The offsets of these instructions in each file, by (device, inode, modification time)."""


def _cached_offsets(path: str) -> tuple[int, ...]:
    """Return the offsets of the `rdrand` and `rdseed` instructions in a file, using the cache."""
    about = os.stat(path)
    key = about.st_dev, about.st_ino, about.st_mtime_ns
    if key not in _offsets_by_file:
        _offsets_by_file[key] = rdrand.find_offsets(path)
    return _offsets_by_file[key]


def hide(process: Process, path: str, address: int, offset: int, size: int) -> None:
    """Patch the random instructions and mark known spin loops in a newly mapped part of the file `path`."""
    process.has_known_runtime = False
    try:
        places = _cached_offsets(path)
    except OSError:
        return
    for place in places:
        if offset <= place < offset + size:
            site = address + place - offset
            process.write(*rdrand.patch(site))
            process.changed_code.add(site)
    mark_loops(process, path, address, offset, size)


def hide_all(process: Process) -> None:
    """Patch the random instructions in all code of a program that was just loaded."""
    process.changed_code = set()
    process.loops = {}
    for mapping in mapped(process.pid):
        if "x" in mapping.rights and mapping.inode:
            path = mapped_file(process.pid, mapping)
            hide(process, path, mapping.first, mapping.offset, mapping.last - mapping.first)


def emulate_random(thread: Thread, chance: int) -> bool:
    """Emulate a patched random instruction with the 64 bits of `chance`; return False if it is not one."""
    process = thread.process
    tracee = thread.tracee
    code = process.read(tracee.pc, rdrand.READ_BYTES)
    return rdrand.emulate(tracee, code, process.changed_code, chance)
