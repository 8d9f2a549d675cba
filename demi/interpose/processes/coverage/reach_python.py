"""Keep breakpoints on those lines of a Python program that no run of a search has reached.

`python.py` explains such a breakpoint. Here they are set before a module's first instruction, at a hook in
`PyEval_EvalCode`, so that the code of a server's start is measured too. Further hooks remove them from a
code object before the program copies, reads or hashes its instructions.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, NamedTuple

from demi.core.locations import CodePoint
from demi.interpose.processes.coverage.python import (
    UNIT,
    CodeObject,
    CodeReader,
    OpcodeTrap,
    find_line_offsets,
)
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.native_stack import Module
from demi.interpose.processes.tracer.processor import instructions

_TP_HASH = 120
_TP_METHODS = 232
_TP_GETSET = 248
"""Offsets in `PyTypeObject`."""
_METHOD_BYTES = 32
_GETSET_BYTES = 40
_OWN_AGENTS = "/interpose/processes/agent/"


class _Function(NamedTuple):
    """A code object as every process loads it."""

    original: bytes
    lines: dict[int, CodePoint]
    """By the offsets of their breakpoints."""
    open_offsets: set[int]
    children: dict[int, int]
    """The indexes of the functions that it defines, by their positions among its constants."""


@dataclass(frozen=True, slots=True)
class InterpreterState:
    """The breakpoints of one process. It is never modified, so forks and checkpoints can share it."""

    trap: OpcodeTrap
    reader_arguments: tuple[int, int, int]
    evaluate: int
    hooks: dict[int, bytes]
    """The machine code that each hook has replaced."""
    modules: tuple[tuple[tuple[int, int], ...], ...] = ()
    """For each module, the newest first: the sorted addresses of instructions, each with its function."""


def hook_interpreter(
    process: Process, module: Module, reader: CodeReader, trap: OpcodeTrap
) -> InterpreterState:
    """Set the hooks in an interpreter that has been loaded, and has not started."""
    evaluate = module.load_bias + module.elf.exported["PyEval_EvalCode"]
    code_type = module.load_bias + module.elf.exported["PyCode_Type"]

    def read_pointer(address: int) -> int:
        return int.from_bytes(process.read(address, 8), "little")

    def find_member(table: int, row_bytes: int, wanted: str) -> int:
        rows = count(read_pointer(code_type + table), row_bytes)
        row = next(row for row in rows if process.text(read_pointer(row)) == wanted)
        return read_pointer(row + 8)

    addresses = (
        evaluate,
        read_pointer(code_type + _TP_HASH),
        find_member(_TP_METHODS, _METHOD_BYTES, "replace"),
        find_member(_TP_GETSET, _GETSET_BYTES, "co_code"),
    )
    hooks = {address: process.read(address, len(instructions.BREAKPOINT)) for address in addresses}
    for address in hooks:
        process.write(address, instructions.BREAKPOINT)
    return InterpreterState(trap, reader.arguments, evaluate, hooks)


class PythonReach:
    """The Python functions that the processes of one worker have loaded.

    Args:
        declare: Receives each line that gets a breakpoint.
        hit: Receives each line that runs.
        give_up: Receives each line that cannot be measured after all.
    """

    def __init__(
        self,
        declare: Callable[[CodePoint], None],
        hit: Callable[[CodePoint], None],
        give_up: Callable[[CodePoint], None],
    ) -> None:
        self._declare = declare
        self._hit = hit
        self._give_up = give_up
        self._functions: list[_Function] = []
        self._modules: dict[tuple[str, bytes], int] = {}

    def handle_hook(self, thread: Thread, state: InterpreterState) -> InterpreterState:
        """Deal with the code object that is the first argument of a hooked function."""
        process = thread.process
        reader = CodeReader(process, *state.reader_arguments)
        code = reader.read_code(thread.tracee.argument(0))
        if code is None or _OWN_AGENTS in code.first.path:
            return state
        if thread.tracee.breakpoint_address != state.evaluate:
            self._release(process, state, code)
            return state
        path = _name_file(process, code.first.path)
        key = path, code.line_table
        if key not in self._modules:
            self._modules[key] = self._learn(process, state.trap, reader, code, path)
        header = code.instructions.start - code.address
        planted = self._plant(process, state.trap, reader, code.address, header, self._modules[key])
        return replace(state, modules=(tuple(sorted(planted)), *state.modules))

    def _learn(
        self, process: Process, trap: OpcodeTrap, reader: CodeReader, code: CodeObject, path: str
    ) -> int:
        """Add a code object and those within it to the known functions, and return its index."""
        original = process.read(code.instructions.start, UNIT * len(code.instructions))
        name = code.first.function.partition(".<locals>")[0]
        lines = {
            offset: CodePoint(path, line, name)
            for line, offset in find_line_offsets(code, original, trap.opcodes)
        }
        for point in lines.values():
            self._declare(point)
        children = {
            position: self._learn(process, trap, reader, child, path)
            for position, address in enumerate(reader.read_constants(code.address))
            if (child := reader.read_code(address))
        }
        self._functions.append(_Function(original, lines, set(lines), children))
        return len(self._functions) - 1

    def _plant(
        self,
        process: Process,
        trap: OpcodeTrap,
        reader: CodeReader,
        address: int,
        header: int,
        index: int,
    ) -> Iterator[tuple[int, int]]:
        """Set the breakpoints of a function and those within it, and yield where each of them begins."""
        function = self._functions[index]
        start = address + header
        if process.read(start, len(function.original)) != function.original:
            return  # The program evaluates this object a second time.
        if function.open_offsets:
            image = bytearray(function.original)
            for offset in function.open_offsets:
                image[offset : offset + UNIT] = trap.marker
            process.write(start, bytes(image))
            yield start, index
        constants = reader.read_constants(address) if function.children else ()
        for position, child in function.children.items():
            yield from self._plant(process, trap, reader, constants[position], header, child)

    def _release(self, process: Process, state: InterpreterState, code: CodeObject) -> None:
        """Remove all breakpoints from a code object."""
        for address in code.instructions:
            if (removed := self._remove(process, state, address)) is not None:
                function, offset = removed
                function.open_offsets.clear()
                self._give_up(function.lines[offset])

    def leave_line(self, thread: Thread, state: InterpreterState) -> bool:
        """Remove the breakpoint of a line that a thread has hit, and return whether it was found."""
        # The compiler has chosen the register that points to the instruction, or behind it.
        values = thread.tracee.save()
        for address in (value - distance for distance in (0, UNIT) for value in values):
            if (removed := self._remove(thread.process, state, address)) is not None:
                function, offset = removed
                function.open_offsets.discard(offset)
                self._hit(function.lines[offset])
                return True
        return False

    def clear(self, process: Process, state: InterpreterState) -> None:
        """Remove the breakpoints of all lines from a process."""
        for planted in state.modules:
            for start, index in planted:
                for offset in self._functions[index].lines:
                    self._remove(process, state, start + offset)

    def _remove(
        self, process: Process, state: InterpreterState, address: int
    ) -> tuple[_Function, int] | None:
        """If an address has a breakpoint, remove that, and return its function and offset."""
        with suppress(OSError, OverflowError):
            if process.read(address, UNIT) != state.trap.marker:
                return None
            for planted in state.modules:
                following = bisect_right(planted, (address,))
                if not following:
                    continue
                start, index = planted[following - 1]
                function = self._functions[index]
                offset = address - start
                if offset in function.lines:
                    process.write(address, function.original[offset : offset + UNIT])
                    return function, offset
        return None


def _name_file(process: Process, path: str) -> str:
    """Return a path that is the same on all nodes: relative, if it is in the node's own folder."""
    node: Any = process.host
    for folder in (f"{run_folder}{node.name}/" for run_folder in node.own[:2]):
        if path.startswith(folder):
            return os.path.relpath(path, folder)
    return os.path.normpath(path)
