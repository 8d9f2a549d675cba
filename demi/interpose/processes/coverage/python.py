"""Watch the lines of a Python program from outside. No code runs in it, and it allocates nothing.

One instruction of each line is replaced by an unused opcode, whose entry in the interpreter's jump table
leads to a breakpoint. There the instruction is put back, and the thread is sent to the handler of
`JUMP_BACKWARD_NO_INTERRUPT`, which takes it back by that one instruction.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import groupby
from typing import NamedTuple
from zlib import crc32

from demi.core.locations import CodePoint, FunctionShape, FunctionShapes, LineQuery
from demi.interpose.processes.coverage.python_hooks import is_startup_hook
from demi.interpose.processes.coverage.traps import LineTraps, Stack
from demi.interpose.processes.kernel.clock import spare_instruction
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.interpose.processes.languages.coroutines import read_tasks
from demi.interpose.processes.languages.heap import find_in_heap
from demi.interpose.processes.languages.native_stack import Module
from demi.interpose.processes.languages.python_stack import Layout, PythonInterpreter
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of
from demi.interpose.processes.tracer.processor import instructions

UNIT = 2
_OPCODES = 256
_TYPE = 8
_CONSTANTS = 24
_BYTES_DATA = 32
OTHER_BUILD = "this build of Python does not reveal its lines; try an optimized one"
_MAX_REFERENCES = 1 << 20
"""In place of its reference count, a freed object has zero or an address."""


class Opcodes(NamedTuple):
    """The numbers that one version of CPython gives to some instructions."""

    jump_back: int
    unused: range
    loads: tuple[int, ...]
    """Instructions that can be replaced: they have no cache, and no specialized instruction skips them."""
    prefixes: tuple[int, ...]
    """Instructions that take part in the argument of the next one."""

    def can_replace(self, pair: bytes) -> bool:
        """Return whether the second of two instructions can become a breakpoint."""
        return pair[0] not in self.prefixes and pair[UNIT] in self.loads


OPCODES = {
    11: Opcodes(
        134, range(181, 255), (2, 9, 44, 45, 46, 100, 101, 124, 137), (34, 44, 45, 46, 144, 161)
    ),
    12: Opcodes(
        134, range(177, 237), (2, 9, 84, 86, 88, 100, 101, 121, 124, 137), (84, 86, 88, 144, 154)
    ),
    13: Opcodes(78, range(223, 236), (30, 34, 83, 84, 85, 88, 92, 103), (71,)),
    14: Opcodes(76, range(212, 234), (27, 33, 82, 83, 84, 86, 87, 89, 93, 94, 190, 191), (69,)),
    15: Opcodes(75, range(219, 233), (25, 31, 81, 82, 83, 85, 86, 88, 92, 93), (67,)),
}


class CodeObject(NamedTuple):
    """A code object in a process."""

    address: int
    first: CodePoint
    instructions: range
    line_table: bytes


class CodeReader(PythonInterpreter):
    """Reads the code objects of a process."""

    @property
    def opcodes(self) -> Opcodes | None:
        return OPCODES.get(self._minor) if self._layout() else None

    @property
    def arguments(self) -> tuple[int, int, int]:
        """What makes an equal reader for a fork of the process."""
        return self._minor, self._runtime, self._code_type

    def read_constants(self, code: int) -> tuple[int, ...]:
        """Return the addresses of a code object's constants."""
        constants = self._pointer(code + _CONSTANTS)
        size = self._size(constants)
        items = constants + (32 if self._minor >= 14 else 24)  # A newer tuple caches its hash.
        return struct.unpack(f"<{size}Q", self._process.read(items, 8 * size))

    def list_code(self) -> Iterator[CodeObject]:
        found = find_in_heap(self._process, self._code_type.to_bytes(8, "little"))
        layout = self._layout()  # Reading it takes twenty system calls.
        return filter(None, (self._read_code(address - _TYPE, layout) for address in found))

    def read_code(self, address: int) -> CodeObject | None:
        """Return the living code object at an address, if it is part of the program itself."""
        return self._read_code(address, self._layout())

    def _read_code(self, address: int, layout: Layout | None) -> CodeObject | None:
        with suppress(OSError, ValueError, OverflowError):  # Other objects refer to the type, too.
            is_alive = 0 < self._pointer(address) < _MAX_REFERENCES
            if not (layout and is_alive and self._pointer(address + _TYPE) == self._code_type):
                return None
            path = self._string(layout, self._pointer(address + layout.file))
            if not path or not path.isprintable() or is_standard_library(CodePoint(path, 0, "")):
                return None
            if is_startup_hook(self._process, path):
                return None
            name = self._string(layout, self._pointer(address + layout.name))
            table = self._pointer(address + layout.line_table)
            start = address + layout.bytecode
            return CodeObject(
                address,
                CodePoint(path, self._process.word(address + layout.first_line), name),
                range(start, start + UNIT * self._size(address), UNIT),
                self._process.read(table + _BYTES_DATA, self._size(table)),
            )
        return None


@lru_cache(1 << 14)
def _find_instructions(table: bytes, first_line: int, units: int) -> list[tuple[int, int]]:
    """Return the offset and line of each unit that surely begins an instruction, and is no cache."""
    # A byte with the highest bit begins an entry, and its lowest bits give the number of units.
    if sum((byte & 7) + 1 for byte in table if byte & 0x80) != units or first_line >> 31:
        return []
    code = (lambda: None).__code__.replace(co_linetable=table, co_firstlineno=first_line)
    groups = groupby(enumerate(code.co_positions()), lambda unit: unit[1])
    return [(UNIT * next(same)[0], line) for (line, *_), same in groups if line]


def find_line_offsets(code: CodeObject, data: bytes, opcodes: Opcodes) -> Iterator[tuple[int, int]]:
    """Yield each line that can have a breakpoint, with the offset for it in the instructions `data`."""
    found = _find_instructions(code.line_table, code.first.line, len(code.instructions))
    for number, same in groupby(found, lambda instruction: instruction[1]):
        usable = (at for at, _ in same if at and opcodes.can_replace(data[at - UNIT : at + 1]))
        if offset := next(usable, 0):
            yield number, offset


def _find_jump_table(process: Process, module: Module, unused: range) -> int | None:
    """Return the address of `opcode_targets`, in which all unused opcodes have one handler."""
    readable = (one for one in mapped(process.pid, module.path) if "r" in one.rights)
    # Linkers for arm64, and old ones for x86-64, put constants into the segment of the code.
    for mapping in sorted(readable, key=lambda one: "x" in one.rights):
        words = memoryview(process.read(mapping.first, mapping.last - mapping.first)).cast("Q")
        for index in range(_OPCODES, len(words) - _OPCODES, len(unused) // 2):
            handler = words[index]
            if handler != words[index + 1] or handler not in module.addresses:
                continue
            near = range(index - len(unused), index + len(unused) + 1)
            same = [at for at in near if words[at] == handler == words[at + len(unused) - 1]]
            for start in (at - unused.start for at in same):
                table = words[start : start + _OPCODES].tolist()
                around = table[unused.start - 1 : unused.stop + 1]
                is_run = around[1:-1].count(handler) == around.count(handler) == len(unused)
                # With a JIT compiler, a second table leads nearly all opcodes to its recorder.
                has_handlers = len({*table}) > _OPCODES // 2
                if is_run and has_handlers and all(entry in module.addresses for entry in table):
                    return mapping.first + 8 * start
    return None


class OpcodeTrap(NamedTuple):
    """An unused opcode that leads to a breakpoint, and the handler from which a thread goes on."""

    opcodes: Opcodes
    marker: bytes
    breakpoint: int
    jump_back: int


_places: dict[tuple[int, int], tuple[int, int]] = {}
"""For each interpreter: the link-time address of its jump table, and the distance of a breakpoint
instruction from the handler of `jump_back`, or -1."""


def install_opcode_trap(
    process: Process, module: Module, reader: CodeReader | None
) -> OpcodeTrap | str:
    """Make an unused opcode trap. If that is impossible, return a sentence that says why."""
    opcodes = reader and reader.opcodes
    if not opcodes:
        return f"watching lines needs CPython 3.{min(OPCODES)} to 3.{max(OPCODES)}"

    def read_handler(table: int) -> int:
        return int.from_bytes(process.read(table + 8 * opcodes.jump_back, 8), "little")

    if module.elf.checksum not in _places:
        if (table := _find_jump_table(process, module, opcodes.unused)) is None:
            return OTHER_BUILD
        # Any such byte will do, even one within another instruction.
        behind = process.read(read_handler(table), module.addresses.stop - read_handler(table))
        distance = behind.find(instructions.BREAKPOINT)
        _places[module.elf.checksum] = table - module.load_bias, distance
    table, distance = _places[module.elf.checksum]
    table += module.load_bias
    if distance >= 0:
        address = read_handler(table) + distance
    elif process.clocks:
        address = spare_instruction(process.clocks)
        process.write(address, instructions.BREAKPOINT)
    else:
        return "watching the lines of Python needs a kernel with a vDSO"
    process.put(table + 8 * opcodes.unused.start, address, 8)
    return OpcodeTrap(opcodes, bytes([opcodes.unused.start, 1]), address, read_handler(table))


class PythonTraps(LineTraps):
    """The breakpoints in the code that a Python process has loaded so far.

    `name_file` turns the path of a source file into one that is the same on all nodes.
    """

    def __init__(
        self, process: Process, module: Module, query: LineQuery, name_file: Callable[[str], str]
    ) -> None:
        super().__init__()
        self._name_file = name_file
        self._query = query
        self._listed: set[CodeObject] = set()
        self._owners: dict[int, CodeObject] = {}
        self._replaced: dict[int, bytes] = {}
        self._breakpoint = 0
        trap = install_opcode_trap(process, module, find_reader(process))
        if isinstance(trap, str):
            self.limit = trap
            return
        self._opcodes, self._marker, self._breakpoint, self._jump_back = trap
        self.add_loaded_code(process)

    def add_loaded_code(self, process: Process) -> list[int]:
        reader = find_reader(process) if self._breakpoint else None
        loaded = [code for code in reader.list_code() if code not in self._listed] if reader else []
        self._listed.update(loaded)
        return [address for code in loaded for address in self._add_sites(process, code)]

    def _add_sites(self, process: Process, code: CodeObject) -> Iterator[int]:
        start = code.instructions.start
        units = len(code.instructions)
        first = code.first
        is_valid = _find_instructions(code.line_table, first.line, units)
        data = process.read(start, UNIT * units) if is_valid else b""
        for number, offset in find_line_offsets(code, data, self._opcodes):
            line = CodePoint(self._name_file(first.path), number, first.function)
            if self._query.wants(line):
                self.sites[start + offset] = line
                self._owners[start + offset] = code
                self._replaced.pop(start + offset, None)  # Freed code may have had this address.
                yield start + offset

    def plant(self, process: Process, addresses: Iterable[int]) -> None:
        reader = find_reader(process)
        for code, sites in groupby(sorted(addresses), self._owners.__getitem__):
            # Since it was listed, the code may have been freed or specialized.
            for address in sites if reader and reader.read_code(code.address) == code else ():
                pair = process.read(address - UNIT, 2 * UNIT)
                if pair[:UNIT] == self._marker:
                    pair = self._replaced.get(address - UNIT, self._marker) + pair[UNIT:]
                if self._opcodes.can_replace(pair):
                    self._replaced.setdefault(address, pair[UNIT:])
                    process.write(address, self._marker)

    def list_functions(self) -> FunctionShapes:
        shapes: FunctionShapes = {}
        # Of several functions with one name, such as lambdas, the first stands for all.
        for first, table in sorted((code.first, code.line_table) for code in self._listed):
            function = self._name_file(first.path), first.function
            shapes.setdefault(function, FunctionShape(first.line, crc32(table)))
        return shapes

    def find_site(self, thread: Thread) -> int | None:
        if thread.tracee.breakpoint_address != self._breakpoint:
            return None
        # The compiler has chosen the register that points to the instruction, or behind it.
        values = thread.tracee.save()
        near = (value - distance for distance in (0, UNIT) for value in values)
        return next((address for address in near if self._is_set(thread.process, address)), 0)

    def _is_set(self, process: Process, address: int) -> bool:
        with suppress(OSError):
            return address in self._replaced and process.read(address, UNIT) == self._marker
        return False

    def leave(self, thread: Thread, address: int) -> bool:
        if not address:
            self.limit = OTHER_BUILD
        for site in [address] if address else self._replaced:
            if self._is_set(thread.process, site):
                thread.process.write(site, self._replaced[site])
        thread.tracee.pc = self._jump_back
        return True

    def read_stack(self, thread: Thread, site: int | None = None) -> Stack:
        runtime = runtime_of(thread.process)
        stack = self._own_frames(runtime.stack(thread) if runtime else ())
        return stack if site is None else (self.sites[site], *stack[1:])

    def read_waits(self, process: Process) -> Iterator[Stack]:
        yield from super().read_waits(process)
        yield from map(self._own_frames, read_tasks(process).values())

    def _own_frames(self, points: Iterable[CodePoint]) -> Stack:
        own = (point for point in points if not is_standard_library(point))
        return tuple(point._replace(path=self._name_file(point.path)) for point in own)


def find_reader(process: Process) -> CodeReader | None:
    reader = CodeReader.find(process, mapped(process.pid))
    return reader if isinstance(reader, CodeReader) else None
