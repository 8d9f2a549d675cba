"""Patch code when a process maps it: random instructions, known spin loops, and needless clock reads."""

from __future__ import annotations

import os
from typing import NamedTuple

from demi.interpose.processes.kernel.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.languages.python_collector import find_clock_calls
from demi.interpose.processes.preemption.spinning import mark_loops
from demi.interpose.processes.tracer.processor import instructions, rdrand


class _Offsets(NamedTuple):
    """Where a file has `rdrand` and `rdseed` instructions, and the calls of `python_collector.py`."""

    random: tuple[int, ...]
    clock_calls: tuple[int, ...]


_offsets_by_file: dict[tuple[int, int, int], _Offsets] = {}
"""The offsets of these instructions in each file, by (device, inode, modification time)."""


def _cached_offsets(path: str) -> _Offsets:
    """Return the offsets of the instructions to patch in a file, using the cache."""
    about = os.stat(path)
    key = about.st_dev, about.st_ino, about.st_mtime_ns
    if key not in _offsets_by_file:
        _offsets_by_file[key] = _Offsets(rdrand.find_offsets(path), find_clock_calls(path))
    return _offsets_by_file[key]


def hide(process: Process, path: str, address: int, offset: int, size: int) -> None:
    """Patch the instructions and mark known spin loops in a newly mapped part of the file `path`."""
    process.has_known_runtime = False
    try:
        places = _cached_offsets(path)
    except OSError:
        return
    for place in places.random:
        if offset <= place < offset + size:
            site = address + place - offset
            process.write(*rdrand.patch(site))
            process.changed_code.add(site)
    for place in places.clock_calls:
        if offset <= place < offset + size:
            process.write(address + place - offset, instructions.CLEAR_RESULT)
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
