"""Read where the asyncio or trio tasks of a stopped Python process await, for CPython 3.11 and later.

A task that waits is on no thread's stack, and the list of tasks is a Python object whose layout changes
with every version. But each coroutine begins with the address of its type, so a search of the heap finds
them all. No code runs in the process.
"""

from __future__ import annotations

import struct

from demi.core.locations import CodePoint
from demi.interpose.processes.kernel.process import Process, mapped
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.languages.heap import find_in_heap
from demi.interpose.processes.languages.python_stack import FRAMES_MAX, Layout, PythonInterpreter

_TYPE = 8
# A state of a frame.
_AWAITING = b"\xff"
_AWAITING_SINCE_3_15 = b"\x02"
# Offsets in a frame.
_STACK_TOP = 64
_VALUES = 72
_TAG_BITS = 7


def read_tasks(process: Process) -> dict[int, tuple[CodePoint, ...]]:
    """Return the stack of each waiting task, innermost first, by the address of its outermost coroutine."""
    try:
        reader = _CoroutineReader.find(process, mapped(process.pid))
        return reader.tasks() if isinstance(reader, _CoroutineReader) else {}
    except OSError, ValueError, OverflowError, struct.error:  # It is starting or ending.
        return {}


class _CoroutineReader(PythonInterpreter):
    def tasks(self) -> dict[int, tuple[CodePoint, ...]]:
        layout = self._layout()
        kind = self._coroutine_type()
        if self._minor < 11 or layout is None or not kind:
            return {}
        points = dict[int, CodePoint]()
        awaited = dict[int, int]()
        for address in find_in_heap(self._process, kind.to_bytes(8, "little")):
            if found := self._read_coroutine(layout, address - _TYPE):
                points[address - _TYPE], awaited[address - _TYPE] = found
        tasks = {}
        inner = {*awaited.values()}
        for outermost in (address for address in points if address not in inner):
            stack = list[CodePoint]()
            address = outermost
            while address in points and len(stack) < FRAMES_MAX:
                stack.append(points[address])
                address = awaited[address]
            tasks[outermost] = tuple(reversed(stack))
        return tasks

    def _coroutine_type(self) -> int:
        """Return the address of `PyCoro_Type`, which lies in the same file as `PyCode_Type`."""
        pid = self._process.pid
        for mapping in mapped(pid):
            elf = elf_of(pid, mapping) if mapping.inode and not mapping.offset else None
            if elf is not None and "_PyRuntime" in elf.exported:
                return self._code_type - elf.exported["PyCode_Type"] + elf.exported["PyCoro_Type"]
        return 0

    def _read_coroutine(self, layout: Layout, address: int) -> tuple[CodePoint, int] | None:
        """Return where a coroutine awaits and the address of what it awaits; None for other objects."""
        state, frame = (
            (address + 75, address + 80) if self._minor == 11 else (address + 67, address + 72)
        )
        awaiting = _AWAITING if self._minor < 15 else _AWAITING_SINCE_3_15
        try:
            code = self._pointer(frame + layout.code) & ~_TAG_BITS
            # Without the GIL, the count is split, and a freed coroutine has another state anyway.
            is_alive = self.is_free_threaded or self._process.word(address)
            if not is_alive or self._process.read(state, 1) != awaiting:
                return None
            if self._pointer(code + self._header + _TYPE) != self._code_type:
                return None
            if self._minor >= 14:
                top = self._pointer(frame + _STACK_TOP)
            else:
                top = frame + _VALUES + 8 * self._process.word(frame + _STACK_TOP)
            point = CodePoint(
                self._string(layout, self._pointer(code + layout.file)),
                self._line(layout, frame, code),
                self._string(layout, self._pointer(code + layout.name)),
            )
            # Since 3.15, an index lies above what is awaited.
            awaited = self._pointer(top - (8 if self._minor < 15 else 16))
            return point, (awaited & ~_TAG_BITS) + self._header
        except OSError, ValueError, OverflowError:  # Other objects refer to the type, too.
            return None
