"""Replace the CPU's random numbers (RNDR, RNDRRS) with a node's seeded stream.

Clearing the upper half of such an instruction makes it `udf`, which the kernel reports, and whose operand
still says what was read. Reads of the counter are patched in the same way.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Container

from demi.interpose.processes.tracer.arm64.instructions import SIZE
from demi.interpose.processes.tracer.arm64.rdtsc import (
    complete_read,
    reads_counter,
    system_register,
)
from demi.interpose.processes.tracer.arm64.registers import Registers
from demi.interpose.processes.tracer.arm64.transfer import PSTATE
from demi.linux.elf import read_sections

READ_BYTES = SIZE
_RANDOM = 0x2400, 0x2420
_MRS = b"\x3b\xd5"
_CONDITION_FLAGS = 0xF << 28  # They are cleared on success.


def find_offsets(path: str) -> tuple[int, ...]:
    """Scan a file for the offsets of those instructions. Its executable segment has constants too."""
    if not os.stat(path).st_size:
        return ()
    found = []
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        for section in read_sections(data):
            offset = section.offset
            end = section.offset + section.size
            while section.is_code and (offset := data.find(_MRS, offset + 1, end)) >= 0:
                code = data[offset - 2 : offset + 2]
                if offset % SIZE == 2 and (reads_counter(code) or system_register(code) in _RANDOM):
                    found.append(offset - 2)
    return tuple(found)


def patch(site: int) -> tuple[int, bytes]:
    """Return where to write what, to make the instruction at `site` undefined."""
    return site + 2, bytes(2)


def emulate(registers: Registers, code: bytes, patched: Container[int], chance: int) -> bool:
    """Emulate a patched instruction with the 64 bits of `chance`; return False if a thread is at none."""
    if registers.pc not in patched:
        return False
    complete_read(registers, code, chance)
    registers.regs[PSTATE] &= ~_CONDITION_FLAGS
    return True
