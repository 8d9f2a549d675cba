"""Turn the kernel's vDSO into one whose functions read the virtual clock.

Kernels lay out these functions differently, and in some they are jumps of five bytes. So nothing is assumed
about their code: before a program has looked at the symbols, those are pointed at new functions, which
replace the longest stretch of code that no other symbol needs.
"""

from __future__ import annotations

import ctypes
import re
import struct
from functools import cache
from itertools import pairwise

from demi.interpose.processes.tracer import machine_code
from demi.interpose.processes.tracer.processor import instructions
from demi.interpose.processes.tracer.shared_page import CLOCKS
from demi.linux.calls import NUMBERS
from demi.linux.elf import DYNAMIC_SYMBOLS, read_sections

_READS_TIME = "clock_gettime", "gettimeofday", "time"
_REPLACED = *_READS_TIME, "getcpu", "clock_getres", "getrandom"
_SYMBOL = struct.Struct("<I4xQQ")  # its name, address and size
_STUB_BYTES = 16
"""Each function begins as a stub, which either jumps into `clock.S` or makes the system call."""


class VirtualVdso:
    """The changes to a vDSO. Raises ValueError if it has no clock, or no room for them.

    Attributes:
        syscall: The offset of an instruction that makes a system call.
        table: The offset of what each clock shows at virtual time 0.
        jumps: The stubs that stop the reads of the time from being system calls, by their offsets. They
            leave the end of a stub as it is, for a thread that is in the middle of such a read.
    """

    def __init__(self, image: bytes) -> None:
        code, entries = machine_code.load("clock")
        names = [name for name in _REPLACED if name in entries]
        symbols = _read_symbols(image)
        first = _find_room(image, symbols, names, _STUB_BYTES * len(names) + len(code) + 8 * CLOCKS)
        stubs = {name: first + _STUB_BYTES * index for index, name in enumerate(names)}
        start = first + _STUB_BYTES * len(names)
        self.syscall = start + entries["syscall"]
        self.table = start + len(code)
        self._read_cost = start + entries["read_cost"]
        self._watched_cost = start + entries["watched_cost"]
        self._image = bytearray(image[:start] + code)
        self._calls = dict[int, bytes]()
        self.jumps = dict[int, bytes]()
        for name, stub in stubs.items():
            jump = instructions.jump(start + entries[name] - stub)
            self._image[stub : stub + len(jump)] = jump
            if name in _READS_TIME:
                self.jumps[stub], self._calls[stub] = (
                    jump,
                    instructions.call_and_return(NUMBERS[name]),
                )
        for position, (name, _, _) in symbols.items():
            if name in stubs:
                struct.pack_into("<QQ", self._image, position + 8, stubs[name], _STUB_BYTES)

    def build(self, read_cost: int, is_trapped: bool) -> bytearray:
        """Return the vDSO up to `table`. If it `is_trapped`, reads of the time are system calls."""
        image = self._image.copy()
        struct.pack_into("<I", image, self._read_cost, read_cost)
        struct.pack_into("<I", image, self._watched_cost, read_cost)
        for stub, call in self._calls.items() if is_trapped else ():
            image[stub : stub + len(call)] = call
        return image


_Symbols = dict[int, tuple[str, int, int]]


def _read_symbols(image: bytes) -> _Symbols:
    """Return the plain name, the address and the size of each symbol, by the offset of its entry."""
    sections = read_sections(image)
    found = {}
    for table in (section for section in sections if section.kind == DYNAMIC_SYMBOLS):
        strings = sections[table.link].offset
        for position in range(table.offset, table.offset + table.size, _SYMBOL.size):
            name, address, size = _SYMBOL.unpack_from(image, position)
            text = image[strings + name : image.index(b"\0", strings + name)].decode()
            found[position] = re.sub("^__(vdso|kernel)_", "", text), address, size
    return found


def _find_room(image: bytes, symbols: _Symbols, replaced: list[str], size: int) -> int:
    """Return an aligned offset from which `size` bytes of code belong only to the replaced functions."""
    clock = next((address for name, address, _ in symbols.values() if name == "clock_gettime"), -1)
    for section in read_sections(image):
        first = section.offset
        end = section.offset + section.size
        if section.is_code and max(symbols, default=0) < first <= clock < end:
            kept = [
                (address, address + max(length, _STUB_BYTES))
                for name, address, length in symbols.values()
                if name not in replaced and first <= address < end
            ]
            edges = pairwise([(first, first), *sorted(kept), (end, end)])
            room, start = max((after[0] - before[1], before[1]) for before, after in edges)
            if room >= size + _STUB_BYTES:
                return start + -start % _STUB_BYTES
    raise ValueError("the vDSO has no room for the virtual clock")


def read_image() -> bytes:
    """Return this kernel's vDSO, which is empty if it has none."""
    with open("/proc/self/maps", "rb") as file:
        found = re.search(rb"^(\w+)-(\w+) .*\[vdso\]$", file.read(), re.MULTILINE)
    return (
        ctypes.string_at(int(found[1], 16), int(found[2], 16) - int(found[1], 16)) if found else b""
    )


@cache
def virtual_vdso() -> VirtualVdso | None:
    """Return the changes to this kernel's vDSO, or None if it cannot have the virtual clock."""
    try:
        return VirtualVdso(read_image())
    except ValueError:
        return None
