"""Set breakpoints on the lines of machine code."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property, lru_cache
from zlib import crc32

from demi.core.locations import CodePoint, FunctionShape, FunctionShapes, LineQuery
from demi.interpose.processes.coverage.traps import LineTraps
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.native_stack import Module
from demi.interpose.processes.tracer.processor import instructions

_SIZE = len(instructions.BREAKPOINT)
_PATCHED_BYTES = 16
"""So near to a system call, the syscall buffer may rewrite the code."""
_BYTES_PER_WRITE = 8192
"""The kernel copies each page that is written, so those without breakpoints are left alone."""


def measure_functions(lines: Iterable[CodePoint]) -> FunctionShapes:
    """Return the shape of each function that has some of these lines."""
    numbers: dict[tuple[str, str], set[int]] = {}
    for line in lines:
        numbers.setdefault((line.path, line.function), set()).add(line.line)
    shapes = {}
    for function, own in numbers.items():
        first = min(own)
        offsets = sorted(number - first for number in own)
        shapes[function] = FunctionShape(first, crc32(repr(offsets).encode()))
    return shapes


class MachineCode:
    """The code of an ELF file, and the lines at its link-time addresses."""

    def __init__(self, elf: ElfFile, lines: Mapping[int, CodePoint]) -> None:
        self._text = elf.section(".text")
        self._start = elf.section_address(".text")
        self.lines = {address: line for address, line in lines.items() if self.may_trap(address)}

    def may_trap(self, address: int) -> bool:
        """Return whether a breakpoint can be set at an address."""
        if self.read(address, _SIZE) in (b"", instructions.BREAKPOINT):
            return False
        return instructions.SYSCALL not in self.read(address - _PATCHED_BYTES, 2 * _PATCHED_BYTES)

    @cached_property
    def addresses(self) -> Mapping[CodePoint, Sequence[int]]:
        """The addresses of each line."""
        found: dict[CodePoint, list[int]] = {}
        for address, line in self.lines.items():
            found.setdefault(line, []).append(address)
        return found

    @cached_property
    def shapes(self) -> FunctionShapes:
        """The functions that have lines."""
        return measure_functions(self.lines.values())

    def read(self, address: int, size: int) -> bytes:
        """Return the code as it is without breakpoints."""
        offset = address - self._start
        return self._text[offset : offset + size] if offset >= 0 else b""


@lru_cache(4)  # The servers of a cluster mostly run one program.
def _select_sites(code: MachineCode, load_bias: int, query: LineQuery) -> Mapping[int, CodePoint]:
    """Return the wanted lines of a loaded file by their addresses."""
    if query.only is None:
        return {at + load_bias: line for at, line in code.lines.items() if query.wants(line)}
    return {at + load_bias: line for line in query.only for at in code.addresses.get(line, ())}


class CompiledTraps(LineTraps):
    """The breakpoints in the modules of a compiled program."""

    def __init__(self, modules: Mapping[Module, MachineCode], query: LineQuery) -> None:
        super().__init__()
        self._code: dict[Module, MachineCode] = {}
        self._query = query
        for module, code in modules.items():
            self._add_module(module, code)

    def _add_module(self, module: Module, code: MachineCode) -> Iterable[int]:
        """Add the wanted lines of a module to the sites, and return their addresses."""
        sites = _select_sites(code, module.load_bias, self._query)
        self._code[module] = code
        self.sites |= sites
        return sites

    def plant(self, process: Process, addresses: Iterable[int]) -> None:
        ordered = sorted(addresses)
        for module, code in self._code.items():
            begin = bisect_left(ordered, module.addresses.start)
            while begin < len(ordered) and (first := ordered[begin]) in module.addresses:
                end = bisect_left(ordered, min(first + _BYTES_PER_WRITE, module.addresses.stop))
                size = ordered[end - 1] + _SIZE - first
                original = code.read(first - module.load_bias, size)
                image = bytearray(process.read(first, size))
                for address in ordered[begin:end]:
                    at = address - first
                    if image[at] == original[at]:  # Otherwise demi has another patch there.
                        image[at : at + _SIZE] = instructions.BREAKPOINT
                process.write(first, bytes(image))
                begin = end

    def list_functions(self) -> FunctionShapes:
        return {name: shape for code in self._code.values() for name, shape in code.shapes.items()}

    def find_site(self, thread: Thread) -> int | None:
        address = thread.tracee.breakpoint_address
        return address if address in self.sites else None

    def leave(self, thread: Thread, address: int) -> bool:
        module = next(module for module in self._code if address in module.addresses)
        original = self._code[module].read(address - module.load_bias, _SIZE)
        functions = thread.process.function_traps
        if functions is not None and address - functions.load_bias in functions.replaced:
            functions.replaced[address - functions.load_bias] = original
            return False
        thread.process.write(address, original)
        thread.tracee.pc = address
        return True
