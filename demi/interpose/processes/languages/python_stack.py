"""Read the Python stack of a stopped thread from the memory of its process.

No code runs in the process, so a run is the same whether or not its stacks are read. This works for
CPython 3.8 to 3.15, and from 3.14 on also without the GIL. From 3.13 on the interpreter publishes the offsets
of its structures; those of earlier versions are fixed, and were taken from their headers.
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Iterator
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.interpose.processes.kernel.process import Mapping, Process, Thread
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.tracer.processor import abi

FRAMES_MAX = 400
THREADS_MAX = 4096
OBJECT_BYTES_MAX = 1 << 20
_VERSION = re.compile(r"python3\.(\d+)")
# the same in all versions with the GIL
_TYPE = 8
_SIZE = 16
_STRING_STATE = 32
_BYTES_DATA = 32
_FREE_THREADED_HEADER = 16  # Without it, every object begins with so many more bytes.
_TAG_BITS = 7  # Python 3.14 keeps flags in the low bits of a frame's pointer to its code.


class Layout(NamedTuple):
    """The byte offsets within one CPython version's internal structures that are needed to read a
    thread's frames and line numbers from outside the process.
    """

    interpreters: int
    threads: int
    next_thread: int
    thread_id: int
    frame: tuple[int, ...]
    """The pointers to follow from a thread's state to its innermost frame."""
    previous: int
    code: int
    instruction: int
    file: int
    name: int
    line_table: int
    first_line: int
    bytecode: int
    """Where the instructions start in a code object, or 0 if frames hold an index instead."""
    ascii_data: int
    copy_index: int = 0
    """Without the GIL, each thread runs a copy of the instructions. This field of a frame says which."""
    copies: int = 0


_PYTHON_3_8 = Layout(32, 8, 8, 176, (24,), 24, 32, 104, 104, 112, 120, 40, 0, 48)
_FIXED_LAYOUTS = {
    8: _PYTHON_3_8,
    9: _PYTHON_3_8,
    10: _PYTHON_3_8._replace(instruction=96),
    11: Layout(40, 16, 8, 152, (56, 8), 48, 32, 56, 112, 128, 136, 72, 184, 48),
    12: Layout(40, 72, 8, 136, (56, 0), 8, 0, 56, 112, 128, 136, 68, 192, 40),
}
_PUBLISHED_LAYOUTS = {
    13: Layout(40, 72, 168, 192, (184,), 232, 240, 248, 280, 296, 304, 312, 344, 560),
    14: Layout(40, 72, 192, 216, (208,), 256, 264, 272, 320, 336, 344, 352, 384, 640, 304, 392),
    15: Layout(40, 72, 192, 240, (208,), 320, 328, 336, 384, 400, 408, 416, 448, 736, 368, 456),
}
"""Where each offset stands in `_Py_DebugOffsets`, with which the runtime's state begins."""
_IS_FREE_THREADED = 16


class PythonInterpreter:
    """Reads Python stack traces from the memory of a traced CPython process."""

    shows_waits = True

    def __init__(self, process: Process, minor: int, runtime: int, code_type: int) -> None:
        """Store Python's minor version, and the addresses of `_PyRuntime` and of the code type."""
        self._process = process
        self._minor = minor
        self._runtime = runtime
        self._code_type = code_type
        self.is_free_threaded = minor in _PUBLISHED_LAYOUTS and bool(
            self._pointer(runtime + _IS_FREE_THREADED)
        )
        self._header = _FREE_THREADED_HEADER * self.is_free_threaded
        known = _FIXED_LAYOUTS.get(minor) or _PUBLISHED_LAYOUTS.get(minor)
        self.limit = ""
        """Why no stack can be read, if that is so."""
        if known is None or (self.is_free_threaded and not known.copies):
            self.limit = (
                f"demi cannot read the stacks of {'free-threaded ' * self.is_free_threaded}Python 3.{minor},"
                f" so events have no source lines; it knows 3.{min(_FIXED_LAYOUTS)} to"
                f" 3.{max(_PUBLISHED_LAYOUTS)}, and free-threaded builds from 3.14 on"
            )

    @classmethod
    def find(cls, process: Process, mappings: list[Mapping]) -> PythonInterpreter | None:
        """Return the interpreter in a process's program or in its libpython, if it has one."""
        starts = [mapping for mapping in mappings if mapping.inode and not mapping.offset]
        for mapping in [first for first in starts if "/libpython3" in first.path] or starts[:1]:
            elf = elf_of(process.pid, mapping)
            if elf is None or "_PyRuntime" not in elf.exported:
                continue
            bias = elf.load_bias(mapping)
            symbols = elf.exported
            if "Py_Version" in symbols:
                minor = process.word(bias + symbols["Py_Version"]) >> 16 & 0xFF
            else:
                named = _VERSION.search(os.path.basename(mapping.path))
                minor = int(named[1]) if named else 0
            if minor:
                runtime = bias + symbols["_PyRuntime"]
                code_type = bias + symbols["PyCode_Type"]
                return cls(process, minor, runtime, code_type)
        return None

    def stack(self, thread: Thread) -> list[CodePoint]:
        """Return a thread's frames, innermost first. There are none if it does not run Python code."""
        try:
            layout = self._layout()  # Python's id of a thread lies at its thread pointer.
            return [*self._frames(layout, thread.tracee.thread_pointer)] if layout else []
        except OSError, ValueError, OverflowError, struct.error:  # It is starting or ending.
            return []

    def _pointer(self, address: int) -> int:
        """Read a pointer from the process's memory."""
        return int.from_bytes(self._process.read(address, 8), "little")

    def _layout(self) -> Layout | None:
        """Return the field offsets for this Python version, or None if they are unknown."""
        if self._minor in _FIXED_LAYOUTS:
            return _FIXED_LAYOUTS[self._minor]
        if self.limit:
            return None
        positions = _PUBLISHED_LAYOUTS[self._minor]
        offsets = {
            field: self._pointer(self._runtime + position)
            for field, position in positions._asdict().items()
            if isinstance(position, int) and position
        }
        return Layout(frame=(self._pointer(self._runtime + positions.frame[0]),), **offsets)

    def _innermost_frame(self, layout: Layout, thread_id: int) -> int:
        """Return the address of a thread's innermost Python frame, or 0."""
        state = self._pointer(self._pointer(self._runtime + layout.interpreters) + layout.threads)
        for _ in range(THREADS_MAX):
            if not state:
                break
            if (
                0
                <= thread_id - self._pointer(state + layout.thread_id)
                <= abi.THREAD_DESCRIPTOR_BYTES
            ):
                frame = state
                for offset in layout.frame:
                    frame = self._pointer(frame + offset)
                if frame:  # A thread that has not started yet may still bear its creator's id.
                    return frame
            state = self._pointer(state + layout.next_thread)
        return 0

    def _frames(self, layout: Layout, thread_id: int) -> Iterator[CodePoint]:
        """Yield the file, line and function of each Python frame of a thread, innermost first."""
        frame = self._innermost_frame(layout, thread_id)
        for _ in range(FRAMES_MAX):
            if not frame:
                return
            code = self._pointer(frame + layout.code) & ~_TAG_BITS
            # Calls from C leave frames without code.
            if code and self._pointer(code + self._header + _TYPE) == self._code_type:
                file = self._string(layout, self._pointer(code + layout.file))
                name = self._string(layout, self._pointer(code + layout.name))
                # The interpreter adds such a frame to a constructor once it has optimized the call.
                if (file, name) != ("__init__", "__init__"):
                    yield CodePoint(file, self._line(layout, frame, code), name)
            frame = self._pointer(frame + layout.previous)

    def _string(self, layout: Layout, address: int) -> str:
        """Read the Python `str` object at `address`."""
        length = self._size(address)
        state = self._process.word(address + self._header + _STRING_STATE)
        state >>= 6 * self.is_free_threaded  # Its first field then has eight bits, not two.
        width = state >> 2 & 7
        is_ascii = state & 0x40
        # Other strings have a longer header, with the fields of their UTF-8 form.
        header = layout.ascii_data + (0 if is_ascii else 16 if self._minor >= 12 else 24)
        encoding = {2: "utf-16-le", 4: "utf-32-le"}.get(width, "latin-1")
        return self._process.read(address + header, length * width).decode(encoding, "replace")

    def _size(self, address: int) -> int:
        """Read the length of a string or bytes object; raise ValueError if it is implausibly large."""
        size = self._pointer(address + self._header + _SIZE)
        if size > OBJECT_BYTES_MAX:
            raise ValueError("not a string of a code object")
        return size

    def _line(self, layout: Layout, frame: int, code: int) -> int:
        """Return the source line that a frame is executing."""
        first_line = self._process.word(code + layout.first_line)
        table_at = self._pointer(code + layout.line_table)
        table = self._process.read(table_at + self._header + _BYTES_DATA, self._size(table_at))
        if layout.bytecode:
            start = code + layout.bytecode
            if self.is_free_threaded:  # The array of the copies begins with its length.
                copy = self._process.word(frame + layout.copy_index)
                start = self._pointer(self._pointer(code + layout.copies) + 8 + 8 * copy)
            offset = self._pointer(frame + layout.instruction) - start
            return _line_in_location_table(table, first_line, offset)
        (index,) = struct.unpack("<i", self._process.read(frame + layout.instruction, 4))
        if self._minor == 10:
            return _line_in_line_table(table, first_line, 2 * index)
        return _line_in_lnotab(table, first_line, index)


def _line_in_location_table(table: bytes, first_line: int, offset: int) -> int:
    """Look up a bytecode offset in the table of Python 3.11 and later, which this interpreter decodes."""
    code = (lambda: None).__code__.replace(co_linetable=table, co_firstlineno=first_line)
    return next((line for _, end, line in code.co_lines() if offset < end and line), first_line)


def _line_in_line_table(table: bytes, line: int, offset: int) -> int:
    """Look up a bytecode offset in the table of Python 3.10."""
    end = 0
    for size, line_change in struct.iter_unpack("Bb", table):
        end += size
        line += 0 if line_change == -128 else line_change  # -128 marks code without a line
        if offset < end:
            break
    return line


def _line_in_lnotab(table: bytes, line: int, offset: int) -> int:
    """Look up a bytecode offset in the table of Python 3.9 and earlier."""
    start = 0
    for size, line_change in struct.iter_unpack("Bb", table):
        start += size
        if start > offset:
            break
        line += line_change
    return line
