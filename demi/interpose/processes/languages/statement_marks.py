"""List the addresses that DWARF marks as the beginning of a statement.

This runs only the part of the line programs that concerns addresses. pyelftools decodes all of it, and needs
about twenty times as long, which would be half a minute for a server in Go.

Source: section 6.2 of the DWARF Debugging Information Format, version 5.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from demi.interpose.processes.languages.elf import ElfFile

_EXTENDED = 0
_COPY = 1
_ADVANCE_PC = 2
_NEGATE_STATEMENT = 6
_CONSTANT_ADVANCE = 8
_FIXED_ADVANCE = 9
_END_SEQUENCE = 1
_SET_ADDRESS = 2
_DWARF_64 = 0xFFFFFFFF


def list_statements(elf: ElfFile) -> list[int]:
    """Return the sorted link-time addresses of a file's statements; none if it has no readable table."""
    data = elf.debug_section("line")
    start = 0
    found: set[int] = set()
    try:
        while start < len(data):
            (size,) = struct.unpack_from("<I", data, start)
            start += 4
            offset_format = "I"
            if size == _DWARF_64:
                (size,) = struct.unpack_from("<Q", data, start)
                start += 8
                offset_format = "Q"
            found.update(_run_program(data[start : start + size], offset_format))
            start += size
    except IndexError, struct.error, ZeroDivisionError:
        return []
    return sorted(found)


def _run_program(unit: bytes, offset_format: str) -> Iterator[int]:
    """Yield the addresses of the marked rows of one unit, which is given without its length."""
    version = unit[0]
    at = 4 if version >= 5 else 2
    (header_size,) = struct.unpack_from(f"<{offset_format}", unit, at)
    at += struct.calcsize(offset_format)
    quantum = unit[at]
    fields = at + (2 if version >= 4 else 1)
    default, _, line_range, first_special = unit[fields : fields + 4]
    operand_counts = unit[fields + 3 : fields + 3 + first_special]
    advances = [(code - first_special) // line_range * quantum for code in range(256)]
    at += header_size
    address = 0
    is_marked = bool(default)
    while at < len(unit):
        code = unit[at]
        at += 1
        if code >= first_special or code == _COPY:
            address += 0 if code == _COPY else advances[code]
            if is_marked:
                yield address
        elif code == _NEGATE_STATEMENT:
            is_marked = not is_marked
        elif code == _ADVANCE_PC:
            distance, at = _read_number(unit, at)
            address += distance * quantum
        elif code == _CONSTANT_ADVANCE:
            address += advances[255]
        elif code == _FIXED_ADVANCE:
            address = address + struct.unpack_from("<H", unit, at)[0]
            at = at + 2
        elif code == _EXTENDED:
            size, at = _read_number(unit, at)
            if unit[at] == _SET_ADDRESS:
                address = int.from_bytes(unit[at + 1 : at + size], "little")
            elif unit[at] == _END_SEQUENCE:
                address = 0
                is_marked = bool(default)
            at += size
        else:
            for _ in range(operand_counts[code]):
                at = _read_number(unit, at)[1]


def _read_number(data: bytes, at: int) -> tuple[int, int]:
    """Return an unsigned LEB128 number, and the position behind it."""
    value = shift = 0
    while data[at] & 0x80:
        value = value | (data[at] & 0x7F) << shift
        shift = shift + 7
        at = at + 1
    return value | data[at] << shift, at + 1
