"""Keep Python's garbage collector from reading the clock, as it does from 3.15 on for its statistics.

Each read takes virtual time, and the debugger's agent changes when the collector runs. A watched run would
therefore show other times than the recorded one. So the interpreter's own calls of `PyTime_PerfCounterRaw`
yield zero instead. They only measure durations for statistics; `time` and extensions use other paths.
"""

from __future__ import annotations

import struct

from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.tracer.processor import instructions

_CLOCK = "PyTime_PerfCounterRaw"
_FIRST_VERSION = 0x030F0000


def find_clock_calls(path: str) -> tuple[int, ...]:
    """Return the file offsets of those calls. A file that is no such interpreter has none."""
    try:
        elf = ElfFile(path)
    except OSError, ValueError, struct.error:
        return ()
    # Most files are ruled out without parsing their symbols.
    if _CLOCK.encode() not in elf.section(".dynstr"):
        return ()
    clock = elf.exported.get(_CLOCK)
    # A linker may have merged it with the function by which locks time out.
    is_own = clock is not None and clock != elf.exported.get("PyTime_MonotonicRaw")
    if not is_own or "Py_Version" not in elf.exported:
        return ()
    start = elf.exported["Py_Version"] - elf.section_address(".rodata")
    if int.from_bytes(elf.section(".rodata")[start : start + 4], "little") < _FIRST_VERSION:
        return ()
    calls = instructions.direct_calls(elf.section(".text"), elf.section_address(".text"))
    shift = elf.section_offset(".text") - elf.section_address(".text")
    return tuple(site + shift for site, target in calls if target == clock)
