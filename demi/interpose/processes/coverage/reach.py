"""Measure which lines of the servers a whole search executes.

Each line gets a breakpoint when its program is loaded, unless a run has reached it. So a line costs a few
stops in the whole search. The meter belongs to the worker and not to a world, since restoring a checkpoint
must not set it back. A process holds only a `ProcessReach`, which says where its breakpoints are.
"""

from __future__ import annotations

import os
import signal
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.core.reach import FirstHit, Reach
from demi.interpose.processes.coverage.languages import Language, find_interpreter, language_of
from demi.interpose.processes.coverage.native import has_own_code, read_native_code
from demi.interpose.processes.coverage.python import OTHER_BUILD, find_reader, install_opcode_trap
from demi.interpose.processes.coverage.reach_compiled import (
    CompiledReach,
    assign_functions,
    read_go_lines,
)
from demi.interpose.processes.coverage.reach_python import (
    InterpreterState,
    PythonReach,
    hook_interpreter,
)
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.go_stack import line_table
from demi.interpose.processes.languages.native_stack import Module, list_modules
from demi.interpose.processes.tracer.processor import instructions

_AT_ENTRY = 9


class ProcessReach(NamedTuple):
    """The breakpoints of one process."""

    entry: int = 0
    """The program's entry point while it has a breakpoint. By then the shared libraries are loaded."""
    entry_code: bytes = b""
    files: tuple[tuple[tuple[int, int], int], ...] = ()
    """The checksum and the load bias of each measured ELF file."""
    interpreter: InterpreterState | None = None


class Meter:
    """Collects the lines that the runs of this worker reach."""

    def __init__(self) -> None:
        self._now: FirstHit | None = None
        self._news = Reach()
        self._reported: set[tuple[str, int]] = set()
        self._files: dict[tuple[int, int], CompiledReach | None] = {}
        self._python = PythonReach(self._declare, self._hit, self._give_up)

    @contextmanager
    def measuring(self, run: int) -> Iterator[None]:
        """Measure the programs that start within this context, and attribute new lines to a run."""
        self._now = FirstHit(run, is_after_fault=False)
        try:
            yield
        finally:
            self._now = None

    def note_fault(self) -> None:
        """Note that the run has had a fault."""
        self._now = self._now and self._now._replace(is_after_fault=True)

    def take_news(self) -> Reach | None:
        """Return what has been measured since the last call, if anything has."""
        news = self._news
        self._news = Reach()
        return news if news.files or news.limits else None

    def _declare(self, point: CodePoint) -> None:
        self._news.get_file(point.path).functions.setdefault(point.line, point.function)

    def _hit(self, point: CodePoint) -> None:
        if self._now is not None and (point.path, point.line) not in self._reported:
            self._reported.add((point.path, point.line))
            self._news.get_file(point.path).hits[point.line] = self._now

    def _give_up(self, point: CodePoint) -> None:
        self._news.get_file(point.path).unmeasured.add(point.line)

    def note_exec(self, process: Process, *, is_server: bool) -> None:
        """Prepare to measure a program that has not begun to run."""
        process.reach = None
        if self._now is None or process.hold_traps or not is_server:
            return
        with open(f"/proc/{process.pid}/auxv", "rb") as file:
            entry = dict(struct.iter_unpack("<QQ", file.read()))[_AT_ENTRY]
        code = process.read(entry, len(instructions.BREAKPOINT))
        if code == instructions.BREAKPOINT:  # The fault `stall` watches that function.
            self._attach(process)
            return
        process.reach = ProcessReach(entry, code)
        process.write(entry, instructions.BREAKPOINT)

    def _attach(self, process: Process) -> None:
        process.reach = None
        modules = list_modules(process)
        language = language_of(process, modules)
        if language is Language.PYTHON:
            self._attach_python(process, find_interpreter(modules))
        elif language in (Language.GO, Language.NATIVE):
            own = [modules[0], *filter(has_own_code, modules[1:])]
            files = []
            for module in own:
                if (file := self._get_file(module)) is not None:
                    file.plant(process, module.load_bias)
                    files.append((module.elf.checksum, module.load_bias))
            process.reach = ProcessReach(files=tuple(files))
        elif language in (Language.JAVA, Language.OTHER):
            self._news.limits.add(
                f"{os.path.basename(modules[0].path)} was not measured; demi measures Python, C, C++,"
                " Rust, and Go from 1.18 on"
            )

    def _attach_python(self, process: Process, module: Module) -> None:
        reader = find_reader(process)
        trap = install_opcode_trap(process, module, reader)
        if isinstance(trap, str):
            self._news.limits.add(trap)
        elif reader is not None:
            state = hook_interpreter(process, module, reader, trap)
            process.reach = ProcessReach(interpreter=state)

    def _get_file(self, module: Module) -> CompiledReach | None:
        checksum = module.elf.checksum
        if checksum not in self._files:
            try:
                self._files[checksum] = self._read_file(module)
            except Exception:  # A damaged or unusual table of lines must not cost the search.
                self._files[checksum] = None
                self._news.limits.add(
                    f"the lines of {os.path.basename(module.path)} are unreadable"
                )
        return self._files[checksum]

    def _read_file(self, module: Module) -> CompiledReach | None:
        name = os.path.basename(module.path)
        if line_table(module.elf):
            code, firsts = read_go_lines(module.elf)
        elif not module.elf.has_debug_information():
            self._news.limits.add(
                f"{name} has no debug information; build it with -g and do not strip it, to see which"
                " of its lines run"
            )
            return None
        else:
            code = native = read_native_code(module)
            if native.table is None:
                why = "too many lines" if native.is_too_large else "no readable table of lines"
                self._news.limits.add(f"{name} was not measured, since it has {why}")
                return None
            firsts = native.table.first_lines
        for point in assign_functions(code.lines.values(), firsts):
            self._declare(point)
        return CompiledReach(code)

    def leave_breakpoint(self, thread: Thread) -> int | None:
        """Resume a thread at one of the meter's breakpoints, and return the status of its next stop.

        Return None if the breakpoint has another owner.
        """
        process = thread.process
        tracee = thread.tracee
        state: ProcessReach = process.reach
        address = tracee.breakpoint_address
        if address == state.entry:
            process.write(address, state.entry_code)
            self._attach(process)
        elif state.interpreter is not None:
            return self._leave_interpreter(thread, state.interpreter)
        elif not self._leave_line(process, state, address):
            return None
        tracee.pc = address
        return tracee.go_on(changed=True)

    def _leave_line(self, process: Process, state: ProcessReach, address: int) -> bool:
        for checksum, bias in state.files:
            file = self._files[checksum]
            if file is not None and (point := file.code.lines.get(address - bias)):
                self._hit(point)
                return file.leave(process, bias, address - bias)
        return False

    def _leave_interpreter(self, thread: Thread, state: InterpreterState) -> int | None:
        process = thread.process
        tracee = thread.tracee
        address = tracee.breakpoint_address
        if address in state.hooks:
            process.reach = ProcessReach(interpreter=self._python.handle_hook(thread, state))
            return _step_over(thread, address, state.hooks[address])
        if address != state.trap.breakpoint:
            return None
        if not self._python.leave_line(thread, state):
            self._news.limits.add(OTHER_BUILD)
            self._python.clear(process, state)
        tracee.pc = state.trap.jump_back
        return tracee.go_on(changed=True)


def _step_over(thread: Thread, address: int, code: bytes) -> int:
    """Resume a thread at a breakpoint that is to stay, and return the status of its next stop."""
    process = thread.process
    tracee = thread.tracee
    process.write(address, code)
    tracee.pc = address
    tracee.step_singly(True)
    status = tracee.go_on(changed=True)
    tracee.step_singly(False)
    process.write(address, instructions.BREAKPOINT)
    return tracee.go_on() if status >> 8 == signal.SIGTRAP else status


meter = Meter()
