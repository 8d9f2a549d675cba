"""Watch a program in C, C++ or Rust: its lines if it has debug information, or else its functions."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

from demi.core.errors import TargetError
from demi.core.locations import CodePoint, Landmark, LineQuery
from demi.interpose.processes.coverage.compiled import CompiledTraps, MachineCode
from demi.interpose.processes.coverage.traps import Stack
from demi.interpose.processes.holds.program_lines import (
    CRATE_SOURCE,
    ProgramLines,
    demangle,
    is_users_program,
)
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.dwarf import reading_debug_information
from demi.interpose.processes.languages.inlined_calls import InlinedCalls
from demi.interpose.processes.languages.native_stack import (
    Module,
    NativeFrame,
    list_modules,
    unwind,
)

MAX_LINE_TABLE_BYTES = 4 << 20
"""Decoding a larger table would take longer than the experiments."""
_RUNTIME = re.compile(
    r"_(start|init|fini)$|_[ZR]|_+(libc|rust|cxa|gnu_cxx|Unwind)|je_"
    r"|(_\$LT\$|<)?(\$RF\$|(std|core|alloc|hashbrown|tokio|mio|boost)(::|\.\.))"
)
"""The functions of the languages' own libraries, and those whose names cannot be read."""


class NativeCode(MachineCode):
    """The lines or functions of one file."""

    def __init__(self, module: Module) -> None:
        elf = module.elf
        file = os.path.basename(module.path)
        named = ((at, demangle(symbol)) for symbol, at in elf.functions().items())
        self._functions = {
            at: CodePoint(file, 0, name) for at, name in named if not _RUNTIME.match(name)
        }
        self.is_too_large = len(elf.section(".debug_line")) > MAX_LINE_TABLE_BYTES
        self.table: ProgramLines | None = None
        self.is_unreadable = False
        if elf.has_debug_information() and not self.is_too_large:
            try:
                table = ProgramLines(module.readable_path, os.getcwd(), with_crates=True)
                self.table = table if table.sites else None
            except TargetError:
                self.is_unreadable = True
        self._inlined: InlinedCalls | None = None
        if self.table is not None:
            with suppress(TargetError), reading_debug_information(module.readable_path):
                self._inlined = InlinedCalls(module.readable_path, self.table.is_own)
        self._landmarks: dict[str, Landmark] = {}
        for first in sorted(self.table.first_lines if self.table else ()):
            *scopes, name = first.function.split("::")
            # Rust's derived methods and the parts that a compiler splits off have no line with their name.
            if all(map(str.isidentifier, (*scopes, name))) and not _RUNTIME.match(name):
                self._landmarks[first.path] = name, first.line
        sites = self.table.sites if self.table else ()
        lines = {address: line for address in sites if (line := self._line_at(address))}
        # A line that only calls a library has no instruction of its own, once those calls are inlined.
        known = {(line.path, line.line) for line in lines.values()}
        entries = self._inlined.entries if self._inlined else {}
        for place, address in entries.items():
            if place not in known and (line := self._line_at(address)):
                lines.setdefault(address, line)
        super().__init__(elf, lines or self._functions)

    def _line_at(self, address: int) -> CodePoint | None:
        return next(self._list_lines(address), None)

    def _list_lines(self, address: int) -> Iterator[CodePoint]:
        """Yield the own lines of an address: that of each inlined function, and that of their caller."""
        outer = self.table.point_at(address) if self.table else None
        if self.table is None or outer is None:
            return
        calls = self._inlined.list_at(address) if self._inlined else ()
        places = (outer.path, outer.line), *((call.path, call.line) for call in calls)
        functions = *(demangle(call.symbol) for call in calls), outer.function
        for (path, line), function in zip(places, functions, strict=True):
            # A compiler may put an own line among the instructions of an inlined standard function.
            is_standard = function.startswith(("std::", "core::", "alloc::"))
            is_of_runtime = is_standard or (CRATE_SOURCE.search(path) and _RUNTIME.match(function))
            if self.table.is_own(path) and not is_of_runtime:
                yield CodePoint(path, line, function, self._landmarks.get(path))

    def list_frames(self, frame: NativeFrame) -> list[CodePoint]:
        """Return what `name_frame` does, and then the functions into which that line was inlined."""
        return [*self._list_lines(frame.address)] or [*filter(None, [self.name_frame(frame)])]

    def name_frame(self, frame: NativeFrame) -> CodePoint | None:
        """Return the line or function of a frame, if it is in the program's own code."""
        if self.table and not self._line_at(frame.entry):
            return self._line_at(frame.address)
        return self._line_at(frame.address) or self._functions.get(frame.entry)


_files: dict[tuple[int, int], NativeCode] = {}


def read_native_code(module: Module) -> NativeCode:
    """Return the lines or functions of a file, which is read only once."""
    if module.elf.checksum not in _files:
        _files[module.elf.checksum] = NativeCode(module)
    return _files[module.elf.checksum]


def has_own_code(library: Module) -> bool:
    """Return whether a shared library was built with the program."""
    return is_users_program(library.path) and library.elf.has_debug_information()


class NativeTraps(CompiledTraps):
    """The breakpoints in a program, and in the shared libraries that were built with it."""

    def __init__(self, modules: Sequence[Module], query: LineQuery) -> None:
        super().__init__({}, query)
        self._own: dict[Module, NativeCode] = {}
        self._add_modules(modules)
        program = self._own[modules[0]]
        name = os.path.basename(modules[0].path)
        if not program.lines:
            self.limit = f"{name} has no symbols; a build with -g would show its code"
        elif program.is_too_large:
            self.limit = f"{name} has too many lines to watch, so only its functions are shown"
        elif program.is_unreadable:
            self.limit = f"{name} has unreadable debug information, so only its functions are shown"
        elif program.table is None:
            self.limit = f"{name} has no debug information; a build with -g would show its lines"

    def _add_modules(self, modules: Sequence[Module]) -> list[int]:
        self._modules = modules
        added: list[int] = []
        for module in modules:
            if module not in self._own and (module is modules[0] or has_own_code(module)):
                self._own[module] = read_native_code(module)
                added += self._add_module(module, self._own[module])
        return added

    def add_loaded_code(self, process: Process) -> list[int]:
        return self._add_modules(list_modules(process))

    def read_stack(self, thread: Thread, site: int | None = None) -> Stack:
        call = thread.tracee.call_site
        stack = self._unwind(thread, site or thread.process.sites.get(call, call))
        return stack if site is None else (self.sites[site], *stack[1:])

    def read_signalled_stack(self, thread: Thread) -> Stack:
        return self._unwind(thread, thread.tracee.pc)

    def _unwind(self, thread: Thread, address: int) -> Stack:
        frames = unwind(thread, address, self._modules)
        own = (frame for frame in frames if frame.module in self._own)
        return tuple(line for one in own for line in self._own[one.module].list_frames(one))
