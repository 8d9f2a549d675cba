"""Unwind the stack of a stopped thread by the call frame information that C, C++ and Rust programs keep.

Source: "Exception Frames" in the Linux Standard Base Core Specification.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from io import BytesIO
from typing import Any, NamedTuple

from demi.interpose.processes.kernel.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.languages.elf import ElfFile, elf_of
from demi.interpose.processes.tracer.processor import unwinding

FRAMES_MAX = 60
_SORTED_INDEX = b"\x01\x1b\x03\x3b"  # The version and encodings that all linkers write.
_GNU_ARGS_SIZE = 0x2E
"""An instruction that only matters for catching exceptions, and that pyelftools cannot interpret."""


class Module(NamedTuple):
    """The code of a program or shared library in a process."""

    addresses: range
    load_bias: int
    elf: ElfFile
    path: str
    readable_path: str


class NativeFrame(NamedTuple):
    """A function on a stack, by link-time addresses."""

    module: Module
    entry: int
    address: int


def list_modules(process: Process) -> list[Module]:
    """Return the ELF files whose code a process has mapped, beginning with its program."""
    mappings = [mapping for mapping in mapped(process.pid) if mapping.inode]
    modules = []
    for first in (mapping for mapping in mappings if not mapping.offset):
        code = [one for one in mappings if one.inode == first.inode and "x" in one.rights]
        if code and (elf := elf_of(process.pid, first)):
            addresses = range(code[0].first, code[-1].last)
            readable = mapped_file(process.pid, first)
            modules.append(Module(addresses, elf.load_bias(first), elf, first.path, readable))
    return modules


class _FrameTable:
    """The section `.eh_frame` of one file."""

    def __init__(self, elf: ElfFile) -> None:
        from elftools.dwarf.callframe import CallFrameInfo  # slow to import
        from elftools.dwarf.structs import DWARFStructs

        index = elf.section(".eh_frame_hdr")
        base = elf.section_address(".eh_frame_hdr")
        data = elf.section(".eh_frame")
        start = elf.section_address(".eh_frame")
        pairs = struct.iter_unpack("<ii", index[12:] if index[:4] == _SORTED_INDEX else b"")
        self._functions = [(base + entry, base + record - start) for entry, record in pairs]
        layout = DWARFStructs(little_endian=True, dwarf_format=32, address_size=8)
        self._reader: Any = CallFrameInfo(BytesIO(data), len(data), start, layout, True)
        self.find_rules = lru_cache(4096)(self._decode_rules)

    def _decode_rules(self, address: int) -> tuple[int, Any] | None:
        """Return the entry of the function at an address, and how its caller's registers are found."""
        index = bisect_right(self._functions, address, key=lambda function: function[0])
        if not index:
            return None
        entry, offset = self._functions[index - 1]
        try:
            # The public `get_entries` parses all functions, which takes seconds for the C library.
            record = self._reader._parse_entry_at(offset)
            record.instructions = [
                one for one in record.instructions if one.opcode != _GNU_ARGS_SIZE
            ]
            rows = [row for row in record.get_decoded().table if row["pc"] <= address]
        except Exception:  # pyelftools raises errors of any type for what it does not know.
            return None
        return (entry, rows[-1]) if rows and address < entry + record["address_range"] else None


_frame_table = lru_cache(32)(_FrameTable)


def unwind(thread: Thread, address: int, modules: Sequence[Module]) -> Iterator[NativeFrame]:
    """Yield the frames of a thread that stands at an address, innermost first, as far as they are certain."""
    known = {
        unwinding.STACK_POINTER: thread.tracee.sp,
        unwinding.FRAME_POINTER: thread.tracee.frame_pointer,
        unwinding.RETURN_ADDRESS: thread.tracee.link,
    }
    # A KeyError stands for a rule that needs another register, or for the outermost frame.
    with suppress(KeyError, OSError, OverflowError, struct.error):
        for _ in range(FRAMES_MAX):
            module = next((one for one in modules if address in one.addresses), None)
            found = module and _frame_table(module.elf).find_rules(address - module.load_bias)
            if not module or not found:
                return
            entry, rules = found
            yield NativeFrame(module, entry, address - module.load_bias)
            base = known[rules["cfa"].reg] + rules["cfa"].offset
            known[unwinding.STACK_POINTER] = base
            for register in unwinding.FRAME_POINTER, unwinding.RETURN_ADDRESS:
                if register in rules and rules[register].type == "OFFSET":
                    saved = thread.process.read(base + rules[register].arg, 8)
                    (known[register],) = struct.unpack("<Q", saved)
            address = known.pop(unwinding.RETURN_ADDRESS) - 1
