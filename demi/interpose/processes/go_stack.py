"""Read the stack of the goroutine that a stopped thread runs.

Go keeps frame pointers, and a table of functions and lines that even a stripped program has. This reads
the table of Go 1.18 and later.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache

from demi.core.locations import CodePoint
from demi.interpose.processes.elf import ElfFile, elf_of
from demi.interpose.processes.process import Mapping, Process, Thread
from demi.interpose.processes.ptrace import RBP

FRAMES_MAX = 100
_MAGICS = (b"\xf0\xff\xff\xff", b"\xf1\xff\xff\xff")  # Go 1.18 and Go 1.20


class _LineTable:
    """The section `.gopclntab`, which maps addresses to functions, files and lines."""

    def __init__(self, data: bytes, text_start: int) -> None:
        self._data = data
        header = struct.unpack_from("<8Q", data, 8)
        count, _, _, self._names, self._units, self._files, self._values, self._functions = header
        self._text_start = text_start
        rows = struct.unpack_from(f"<{2 * count + 1}I", data, self._functions)
        self._starts, self._records = rows[::2], rows[1::2]

    def point_at(self, address: int) -> CodePoint | None:
        """Return the source line of a link-time address, or None if it is not in Go code."""
        offset = address - self._text_start
        index = bisect_right(self._starts, offset) - 1
        if not 0 <= index < len(self._records):
            return None
        record = struct.unpack_from("<9I", self._data, self._functions + self._records[index])
        start, name, _, _, _, file_values, line_values, _, unit = record
        file_index = unit + self._value(file_values, offset - start)
        (file,) = struct.unpack_from("<I", self._data, self._units + 4 * file_index)
        line = self._value(line_values, offset - start)
        return CodePoint(self._string(self._files + file), line, self._string(self._names + name))

    def spans(self) -> dict[str, tuple[int, int]]:
        """Return the link-time addresses at which each function begins and ends."""
        spans: dict[str, tuple[int, int]] = {}
        for start, end, record in zip(self._starts, self._starts[1:], self._records, strict=False):
            (name,) = struct.unpack_from("<I", self._data, self._functions + record + 4)
            spans.setdefault(
                self._string(self._names + name), (self._text_start + start, self._text_start + end)
            )
        return spans

    def _string(self, start: int) -> str:
        return self._data[start : self._data.index(b"\0", start)].decode("utf-8", "replace")

    def _varints(self, position: int) -> Iterator[int]:
        value = shift = 0
        for byte in memoryview(self._data)[position:]:
            value, shift = value | (byte & 0x7F) << shift, shift + 7
            if byte < 0x80:
                yield value
                value = shift = 0

    def _value(self, table: int, offset: int) -> int:
        """Look up an offset in pairs of a zigzag-encoded change and the size of code that it covers."""
        value, end, numbers = -1, 0, self._varints(self._values + table)
        for change, size in zip(numbers, numbers, strict=False):
            value, end = value + (-(change & 1) ^ change >> 1), end + size
            if offset < end:
                break
        return value


@lru_cache(4)
def _line_table(elf: ElfFile) -> _LineTable | None:
    data = elf.section(".gopclntab")
    if not data.startswith(_MAGICS):
        return None
    # Newer linkers leave the start of the code out of the header.
    return _LineTable(data, struct.unpack_from("<Q", data, 24)[0] or elf.section_address(".text"))


def go_functions(elf: ElfFile) -> dict[str, tuple[int, int]]:
    """Return where each function of a Go program begins and ends; nothing for any other program."""
    table = _line_table(elf)
    return table.spans() if table else {}


class GoRuntime:
    """The Go program of one process."""

    def __init__(self, table: _LineTable, load_bias: int) -> None:
        self._table, self._load_bias = table, load_bias

    @classmethod
    def find(cls, process: Process, mappings: list[Mapping]) -> GoRuntime | None:
        """Return the runtime of a process whose program is written in Go."""
        program = next((one for one in mappings if one.inode and not one.offset), None)
        elf = elf_of(process.pid, program) if program else None
        table = _line_table(elf) if elf else None
        return cls(table, elf.load_bias(program)) if table and elf and program else None

    def stack(self, thread: Thread) -> list[CodePoint]:
        """Return the callers of the system call that a thread is in, innermost first."""
        points: list[CodePoint] = []
        frame = thread.machine.regs[RBP]
        try:
            while frame and len(points) < FRAMES_MAX:
                frame, return_address = struct.unpack("<QQ", thread.process.read(frame, 16))
                point = self._table.point_at(return_address - 1 - self._load_bias)
                if point is None:
                    break
                points.append(point)
        except (OSError, ValueError, OverflowError, struct.error):
            pass  # Code in C may use the register for something else.
        return points
