"""Read the stack of the goroutine that a stopped thread runs.

Go keeps frame pointers, and a table of functions and lines that even a stripped program has. This reads
the table of Go 1.18 and later.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import islice
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.interpose.processes.kernel.process import Mapping, Process, Thread
from demi.interpose.processes.languages.elf import ElfFile, elf_of
from demi.interpose.processes.tracer.processor import go_abi

FRAMES_MAX = 100
_BAD_FRAME = OSError, ValueError, OverflowError, struct.error
_RECORD_BYTES = {b"\xf0\xff\xff\xff": 40, b"\xf1\xff\xff\xff": 44}
"""The fixed size of a function's record, by the magic number of Go 1.18 and of Go 1.20."""
_QUANTUM = 6  # This byte of the header is the unit of sizes of code.
_TEXT_IN_HEADER = 24
_TEXT_IN_MODULE = 176
"""Where the start of the code is stored: in the table's header, and since Go 1.26 in `runtime.moduledata`."""
_SAFE = -1, -3, -4  # The last two mark sequences at whose start a goroutine can be preempted.
_INLINE_TABLE = 2  # Among the tables that follow a record, this one marks inlined code.
_INLINE_TREE = 3  # Among the data that follows those, this lists the inlined calls.
_INLINED_CALL = {40: struct.Struct("<12x2i"), 44: struct.Struct("<4x2i4x")}
"""By the size of a record: the name of an inlined function, and the offset of an instruction of its call."""
_DATA_BASES_IN_MODULE = range(288, 384, 8)
"""Each release moves the field `gofunc` of `runtime.moduledata`, at which that data begins."""
_SAMPLED_CALLS = 50
_POINTER_BYTES = 8


class _Record(NamedTuple):
    """A function's address, and the offsets of its name and of its tables. Those that it lacks are 0."""

    entry: int
    name: int
    frame_sizes: int
    files: int
    lines: int
    unit: int
    inlined: int
    tree: int


class _LineTable:
    """The section `.gopclntab`, which maps addresses to functions, files and lines."""

    def __init__(self, elf: ElfFile, data: bytes, address: int, text_start: int) -> None:
        """Parse the section's bytes; `text_start` is the address at which the program's code begins."""
        self._elf = elf
        self._data = data
        self._address = address
        self._frames: dict[int, list[CodePoint]] = {}
        header = struct.unpack_from("<8Q", data, 8)
        count, _, _, self._names, self._units, self._files, self._values, self._functions = header
        self._text_start = text_start
        rows = struct.unpack_from(f"<{2 * count + 1}I", data, self._functions)
        self._starts = rows[::2]
        self._records = rows[1::2]
        self._points: dict[int, CodePoint | None] = {}

    def point_at(self, address: int) -> CodePoint | None:
        """Return the source line of a link-time address, or None if it is not in Go code."""
        if address not in self._points:
            self._points[address] = self._decode_point(address)
        return self._points[address]

    def _decode_point(self, address: int) -> CodePoint | None:
        """Look an address up in the table; see `point_at`."""
        offset = address - self._text_start
        index = bisect_right(self._starts, offset) - 1
        if not 0 <= index < len(self._records):
            return None
        position = self._functions + self._records[index]
        start, name, _, _, _, files, lines, tables, unit = struct.unpack_from(
            "<9I", self._data, position
        )
        if not files:  # It is a function in C that the Go linker has listed.
            return None

        def point(position: int) -> CodePoint:
            """Return the file, line and function for an offset into the Go function's code."""
            (file,) = struct.unpack_from(
                "<I", self._data, self._units + 4 * (unit + self._value(files, position))
            )
            function = self._string(self._names + name)
            return CodePoint(
                self._string(self._files + file), self._value(lines, position), function
            )

        found = point(offset - start)
        if tables > _INLINE_TABLE:
            position += _RECORD_BYTES[self._data[:4]] + 4 * _INLINE_TABLE
            (inlined,) = struct.unpack_from("<I", self._data, position)
            # An inlined body follows an instruction that bears the line of its call.
            own = [
                end - 1 for end, call in self._ranges(inlined) if call < 0 and end <= offset - start
            ]
            if inlined and own and self._value(inlined, offset - start) >= 0:
                caller = point(own[-1])
                return found if caller.path == found.path else caller
        return found

    def spans(self) -> dict[str, tuple[int, int]]:
        """Return the link-time addresses at which each function begins and ends."""
        spans: dict[str, tuple[int, int]] = {}
        for start, end, record in zip(self._starts, self._starts[1:], self._records, strict=False):
            (name,) = struct.unpack_from("<I", self._data, self._functions + record + 4)
            spans.setdefault(
                self._string(self._names + name), (self._text_start + start, self._text_start + end)
            )
        return spans

    def functions_in(
        self, is_wanted: Callable[[str], bool]
    ) -> Iterator[tuple[int, str, list[tuple[int, int, str, int, bool]]]]:
        """Yield the entry and name of each function in the wanted files, with the ranges of its lines.

        A range has its addresses, file and line, and says whether its start is a safe point for preemption.
        """
        paths: dict[int, str] = {}

        def path_of(index: int) -> str:
            if index not in paths:
                (at,) = struct.unpack_from("<I", self._data, self._units + 4 * index)
                paths[index] = self._string(self._files + at)
            return paths[index]

        for record in self._records:
            position = self._functions + record
            start, name, _, _, _, files, lines, tables, unit = struct.unpack_from(
                "<9I", self._data, position
            )
            if not files or not is_wanted(path_of(unit + self._value(files, 0))):
                continue
            position += _RECORD_BYTES[self._data[:4]]  # The first table marks the unsafe points.
            unsafe = [*self._ranges(tables and struct.unpack_from("<I", self._data, position)[0])]
            file_ranges = [*self._ranges(files)]
            entry = self._text_start + start
            begin = 0
            ranges = []
            for end, line in self._ranges(lines):
                file = next(
                    (value for last, value in file_ranges if begin < last), file_ranges[0][1]
                )
                is_safe = next((value for last, value in unsafe if begin < last), -1) in _SAFE
                ranges.append((entry + begin, entry + end, path_of(unit + file), line, is_safe))
                begin = end
            yield entry, self._string(self._names + name), ranges

    def list_own_ranges(self, entry: int) -> list[tuple[int, int, int]]:
        """Return the addresses and line of each part of the function at an address, without inlined code."""
        return self.group_ranges(entry).get(-1, [])

    def _find_record(self, address: int) -> _Record:
        index = bisect_right(self._starts, address - self._text_start) - 1
        position = self._functions + self._records[index]
        start, name, _, _, sizes, files, lines, tables, unit = struct.unpack_from(
            "<9I", self._data, position
        )
        position += _RECORD_BYTES[self._data[:4]]
        offsets = struct.unpack_from(f"<{tables + self._data[position - 1]}I", self._data, position)
        has_tree = tables > _INLINE_TABLE and len(offsets) > tables + _INLINE_TREE
        inlined, tree = (
            (offsets[_INLINE_TABLE], offsets[tables + _INLINE_TREE]) if has_tree else (0, 0)
        )
        return _Record(self._text_start + start, name, sizes, files, lines, unit, inlined, tree)

    def measure_frame(self, address: int) -> int:
        """Return how many bytes the function at an address has taken from its stack by then."""
        record = self._find_record(address)
        return self._value(record.frame_sizes, address - record.entry)

    def group_ranges(self, entry: int) -> dict[int, list[tuple[int, int, int]]]:
        """Return the addresses and line of each part of a function, by its inlined call, or else -1."""
        record = self._find_record(entry)
        inlined = self._ranges(record.inlined)
        groups: dict[int, list[tuple[int, int, int]]] = {}
        begin = 0
        until = 0
        call = -1
        for end, line in self._ranges(record.lines):
            while until <= begin:
                until, call = next(inlined, (end, -1))
            groups.setdefault(call, []).append((entry + begin, entry + end, line))
            begin = end
        return groups

    def _read_call(self, base: int, record: _Record, call: int) -> tuple[int, int]:
        form = _INLINED_CALL[_RECORD_BYTES[self._data[:4]]]
        data = self._elf.read_at(base + record.tree + call * form.size, form.size)
        return form.unpack(data) if data else (0, 0)

    @cached_property
    def _data_base(self) -> int:
        """The address at which the trees of inlined calls make sense, or 0."""
        section = ".go.module"
        start = 0
        if not self._elf.section_address(
            section
        ):  # Before Go 1.26, it begins with this table's address.
            section = ".noptrdata"
            start = self._elf.section(section).find(self._address.to_bytes(8, "little"))
        records = (self._find_record(self._text_start + one) for one in self._starts[:-1])
        samples = [*islice((one for one in records if one.inlined), _SAMPLED_CALLS)]
        for field in _DATA_BASES_IN_MODULE if start >= 0 else ():
            base = self._elf.read_pointer(section, start + field)
            names = (self._read_call(base, record, 0)[0] for record in samples)
            size = self._units - self._names
            if all(0 < name < size and not self._data[self._names + name - 1] for name in names):
                return base
        return 0

    def name_inlined(self, entry: int, call: int) -> str:
        """Return the function that is inlined by one of a function's calls, or "" if that is unknown."""
        name, _ = self._read_call(self._data_base, self._find_record(entry), call)
        return self._string(self._names + name) if self._data_base else ""

    def list_frames(self, address: int) -> list[CodePoint]:
        """Return the line of an address in each inlined function, and then in the one that has them."""
        if address not in self._frames:
            point = self.point_at(address)
            frames = [*self._decode_frames(address)] if point and self._data_base else [point]
            self._frames[address] = [*filter(None, frames)]
        return self._frames[address]

    def _decode_frames(self, address: int) -> Iterator[CodePoint]:
        record = self._find_record(address)
        offset = address - record.entry
        for _ in range(FRAMES_MAX):
            call = self._value(record.inlined, offset)
            name, caller = (
                self._read_call(self._data_base, record, call) if call >= 0 else (record.name, 0)
            )
            index = record.unit + self._value(record.files, offset)
            (file,) = struct.unpack_from("<I", self._data, self._units + 4 * index)
            line = self._value(record.lines, offset)
            yield CodePoint(
                self._string(self._files + file), line, self._string(self._names + name)
            )
            if call < 0:
                return
            offset = caller

    def find_lines(
        self, ranges: Iterable[tuple[int, int, int]], statements: Sequence[int] = ()
    ) -> dict[int, int]:
        """Return the line at each address where a breakpoint shows that a line of some ranges runs.

        The compiler scatters a line, and its lowest address may only reload a register on another branch.
        Like gdb, this takes the first of the sorted `statements` that DWARF marks in each line. Without
        them, it takes all of `guess_statements`.
        """
        if not statements:
            return self.guess_statements(ranges)
        found: dict[int, int] = {}
        for begin, end, line in ranges:
            index = bisect_left(statements, begin)
            if index < len(statements) and statements[index] < end:
                found.setdefault(line, statements[index])
        return {address: line for line, address in found.items()}

    def guess_statements(self, ranges: Iterable[tuple[int, int, int]]) -> dict[int, int]:
        """Return where each part of a line begins its own work, which a fast path may jump to directly."""
        code, base = self._code
        found: dict[int, int] = {}
        firsts: dict[int, int] = {}
        for begin, end, line in ranges:
            firsts.setdefault(line, begin)
            start = begin + go_abi.count_spill_bytes(code[begin - base : end - base])
            if start < end:
                found[start] = line
        placed = {*found.values()}
        return found | {begin: line for line, begin in firsts.items() if line not in placed}

    @cached_property
    def _code(self) -> tuple[bytes, int]:
        return self._elf.section(".text"), self._elf.section_address(".text")

    def find_addresses(self, file: str, line: int) -> list[int]:
        """Return where the parts of a line begin, in the source file whose path ends in `file`."""
        functions = self.functions_in(lambda path: f"/{path}".endswith(f"/{file}"))
        lines = (self.find_lines(self.list_own_ranges(entry)) for entry, *_ in functions)
        return sorted(address for own in lines for address in own if own[address] == line)

    def _string(self, start: int) -> str:
        """Return the null-terminated string at offset `start`."""
        return self._data[start : self._data.index(b"\0", start)].decode("utf-8", "replace")

    def _varints(self, position: int) -> Iterator[int]:
        """Yield the variable-length integers that start at `position`."""
        value = shift = 0
        for byte in memoryview(self._data)[position:]:
            value = value | (byte & 0x7F) << shift
            shift = shift + 7
            if byte < 0x80:
                yield value
                value = shift = 0

    def _ranges(self, table: int) -> Iterator[tuple[int, int]]:
        """Yield the end offset and the value of each range, from pairs of a zigzag change and a size."""
        value = -1
        end = 0
        numbers = self._varints(self._values + table)
        for change, size in zip(numbers, numbers, strict=False):
            if not table or (end and not change):
                return
            value = value + (-(change & 1) ^ change >> 1)
            end = end + size * self._data[_QUANTUM]
            yield end, value

    def _value(self, table: int, offset: int) -> int:
        """Return the value that a PC table gives for an offset into a function, or -1."""
        return next((value for end, value in self._ranges(table) if offset < end), -1)


@lru_cache(4)
def line_table(elf: ElfFile) -> _LineTable | None:
    """Return the Go line table of an ELF file, or None if it has none in a known format."""
    # A position-independent program has the table among its relocated data.
    name = ".gopclntab" if elf.section_address(".gopclntab") else ".data.rel.ro.gopclntab"
    data = elf.section(name)
    if data[:4] not in _RECORD_BYTES:
        return None
    # Go's code does not begin `.text` if a C linker has made the program, as it does for cgo.
    start = elf.read_pointer(name, _TEXT_IN_HEADER) or elf.read_pointer(
        ".go.module", _TEXT_IN_MODULE
    )
    return _LineTable(elf, data, elf.section_address(name), start) if start else None


def go_functions(elf: ElfFile) -> dict[str, tuple[int, int]]:
    """Return where each function of a Go program begins and ends; nothing for any other program."""
    table = line_table(elf)
    return table.spans() if table else {}


class GoRuntime:
    """The Go program of one process."""

    limit = ""
    shows_waits = False

    def __init__(self, table: _LineTable, load_bias: int) -> None:
        """Store a Go program's line table, and the offset at which the program was loaded."""
        self._table = table
        self._load_bias = load_bias

    @classmethod
    def find(cls, process: Process, mappings: list[Mapping]) -> GoRuntime | None:
        """Return the runtime of a process whose program is written in Go."""
        program = next(
            (mapping for mapping in mappings if mapping.inode and not mapping.offset), None
        )
        elf = elf_of(process.pid, program) if program else None
        table = line_table(elf) if elf else None
        return cls(table, elf.load_bias(program)) if table and elf and program else None

    def stack(self, thread: Thread) -> list[CodePoint]:
        """Return the callers of the system call that a thread is in, innermost first."""
        points: list[CodePoint] = []
        with suppress(*_BAD_FRAME):
            for address in return_addresses(thread):
                point = self._table.point_at(address - 1 - self._load_bias)
                # Beyond the scheduler lies the goroutine that this thread ran last, which has moved on.
                if point is None or point.function == "runtime.mcall":
                    break
                points.append(point)
        return points

    def stack_at_instruction(self, thread: Thread) -> list[CodePoint]:
        """Return the frames of a thread that has stopped anywhere, innermost first."""
        tracee = thread.tracee
        address = tracee.pc - self._load_bias
        callers = self.stack(thread)
        if (point := self._table.point_at(address)) is None:
            return callers
        # Until a function has set up its frame pointer, the chain lacks its caller.
        if (frame_bytes := self._table.measure_frame(address)) <= _POINTER_BYTES:
            slot = tracee.sp + frame_bytes
            back = tracee.link or int.from_bytes(
                thread.process.read(slot, _POINTER_BYTES), "little"
            )
            caller = self._table.point_at(back - 1 - self._load_bias)
            if caller is not None and callers[:1] != [caller]:
                callers.insert(0, caller)
        return [point, *callers]


def return_addresses(thread: Thread) -> Iterator[int]:
    """Yield the return addresses along a thread's chain of frame pointers, innermost first."""
    return follow_frames(thread.process, thread.tracee.frame_pointer)


def follow_frames(process: Process, frame: int) -> Iterator[int]:
    """Yield the return addresses along the chain that begins with a frame pointer."""
    with suppress(*_BAD_FRAME):  # Code in C may use the register for something else.
        for _ in range(FRAMES_MAX):
            if not frame:
                return
            frame, address = struct.unpack("<QQ", process.read(frame, 16))
            yield address
