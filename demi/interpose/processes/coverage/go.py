"""Watch the lines and goroutines of a Go program. All that this needs is in a stripped program, too."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache, cached_property

from demi.core.locations import CodePoint, FunctionShapes, Landmark, LineQuery
from demi.interpose.processes.coverage.compiled import CompiledTraps, MachineCode, measure_functions
from demi.interpose.processes.coverage.traps import Stack
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import follow_frames, line_table, return_addresses
from demi.interpose.processes.languages.native_stack import Module
from demi.interpose.processes.languages.statement_marks import list_statements
from demi.interpose.processes.tracer.processor import go_abi, unwinding

_STANDARD = re.compile(
    r"(archive|bufio|bytes|cmp|compress|container|context|crypto|database|debug|embed|encoding|errors"
    r"|expvar|flag|fmt|go|hash|html|image|index|internal|io|iter|log|maps|math|mime|net|os|path|plugin"
    r"|reflect|regexp|runtime|slices|sort|strconv|strings|sync|syscall|testing|text|time|type|unicode"
    r"|unique|vendor|weak)([/:]|\.(?![\w.-]+/))"
)
_UTILITIES = re.compile(
    r"^(golang\.org|google\.golang\.org|go\.uber\.org|go\.opentelemetry\.io)/"
    r"|^[^(\[]*(client_golang|protobuf|msgpack|json|yaml|compress|metrics|hclog|logrus|zerolog|capnslog)"
)
"""Libraries for encoding, transport, metrics and logging, which do not decide what a cluster does."""
_DECLARED = re.compile(r"\.(?!(?:func|gowrap|deferwrap)\d|init$)([A-Za-z]\w*)$")
_GOROUTINE = struct.Struct("<2Q56xQ16x2Q")
"""Of `runtime.g`: the bounds of its stack, `sched.g`, and `sched.bp` since and before Go 1.25."""
MAX_GOROUTINES = 100_000


@cache
def is_own_function(name: str) -> bool:
    """Return whether a function is neither in the standard library nor in a common utility."""
    return not (_STANDARD.match(name) or _UTILITIES.match(name))


def is_own_file(path: str) -> bool:
    """Return whether a file is Go source that somebody has written."""
    return path.endswith(".go") and ".pb." not in path


class _GoCode(MachineCode):
    """The lines of a program's own functions."""

    def __init__(self, elf: ElfFile) -> None:
        table = line_table(elf)
        assert table is not None
        self._table = table
        self.spans = table.spans()
        names = filter(is_own_function, self.spans)
        self._functions = {
            name: first
            for name in names
            if (first := table.point_at(self.spans[name][0])) and is_own_file(first.path)
        }
        code = MachineCode(elf, {})
        self._landmarks: dict[str, Landmark] = {
            first.path: (declared[1], first.line)
            for first in sorted(self._functions.values())
            if (declared := _DECLARED.search(first.function))
            # Only a function with a prologue begins at the line of its name.
            and go_abi.find_grow_path(code.read(self.spans[first.function][0], 32)) is not None
        }
        statements = list_statements(elf)
        lines: dict[int, CodePoint] = {}
        for name, first in self._functions.items():
            entry = self.spans[name][0]
            for call, ranges in table.group_ranges(entry).items():
                function = first
                if call >= 0:
                    inlined = table.name_inlined(entry, call)
                    if not (inlined and is_own_function(inlined)):
                        continue
                    function = table.list_frames(ranges[0][0])[0]
                path = function.path
                for address, line in table.find_lines(ranges, statements).items():
                    # The first line has the prologue, which the fault `stall` uses.
                    if is_own_file(path) and (call >= 0 or line != first.line):
                        lines[address] = CodePoint(
                            path, line, function.function, self._landmarks.get(path)
                        )
        super().__init__(elf, lines)

    @cached_property
    def shapes(self) -> FunctionShapes:
        """The functions, by the first address of every line. Traces store these, so marks do not count."""
        lines: list[CodePoint] = []
        for name, first in self._functions.items():
            starts: dict[int, int] = {}
            for begin, _, line in self._table.list_own_ranges(self.spans[name][0]):
                starts.setdefault(line, begin)
            starts.pop(first.line, None)
            own = (line for line, address in starts.items() if self.may_trap(address))
            lines += (CodePoint(first.path, line, name) for line in own)
        only_inlined = measure_functions(self.lines.values())
        return only_inlined | measure_functions(lines)

    def name_callers(self, addresses: Iterable[int], load_bias: int) -> Iterator[CodePoint]:
        """Yield the lines of the return addresses that are in the program's own functions."""
        for address in addresses:
            point = self._table.point_at(address - 1 - load_bias)
            if point is None or point.function == "runtime.mcall":
                return
            for frame in self._table.list_frames(address - 1 - load_bias):
                if is_own_function(frame.function) and is_own_file(frame.path):
                    yield CodePoint(*frame[:3], self._landmarks.get(frame.path))


_programs: dict[tuple[int, int], _GoCode] = {}


class GoTraps(CompiledTraps):
    """The breakpoints of a Go process."""

    def __init__(self, module: Module, query: LineQuery) -> None:
        if module.elf.checksum not in _programs:
            _programs[module.elf.checksum] = _GoCode(module.elf)
        self._program = _programs[module.elf.checksum]
        self._bias = module.load_bias
        super().__init__({module: self._program}, query)

    def read_stack(self, thread: Thread, site: int | None = None) -> Stack:
        callers = self._program.name_callers(return_addresses(thread), self._bias)
        if site is None:
            return (*callers,)
        inliners = [*self._program.name_callers([site + 1], self._bias)][1:]
        return self.sites[site], *inliners, *callers

    def read_signalled_stack(self, thread: Thread) -> Stack:
        # A return address lies behind its instruction, so this one is made to look like one.
        addresses = thread.tracee.pc + 1, *return_addresses(thread)
        return (*self._program.name_callers(addresses, self._bias),)

    def read_waits(self, process: Process) -> Iterator[Stack]:
        yield from super().read_waits(process)  # A goroutine in a system call keeps its thread.
        for goroutine in self._list_goroutines(process):
            low, high, _, *saved = _GOROUTINE.unpack(process.read(goroutine, _GOROUTINE.size))
            frame = next((address for address in saved if low <= address < high), 0)
            yield (*self._program.name_callers(follow_frames(process, frame), self._bias),)

    def _list_goroutines(self, process: Process) -> tuple[int, ...]:
        """Read `runtime.allgs`: of the variables that `allgadd` loads, the slice of goroutines."""
        begin, end = self._program.spans.get("runtime.allgadd", (0, 0))
        code = self._program.read(begin, end - begin)
        for variable in unwinding.loaded_variables(code, begin + self._bias):
            with suppress(OSError, OverflowError, struct.error):
                array, count, capacity = struct.unpack("<3Q", process.read(variable, 24))
                if 0 < count <= capacity <= MAX_GOROUTINES:
                    found = struct.unpack(f"<{count}Q", process.read(array, 8 * count))
                    if _GOROUTINE.unpack(process.read(found[0], _GOROUTINE.size))[2] == found[0]:
                        return found
        return ()
