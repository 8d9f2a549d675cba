"""Name the callers of a system call exactly, so that equal stacks mean the same place in a program."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import islice, takewhile

from demi.core.locations import CodePoint
from demi.interpose.processes.coverage.native import read_native_code
from demi.interpose.processes.holds.program_lines import demangle
from demi.interpose.processes.kernel.process import Mapping, Thread, mapped
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.native_stack import (
    Module,
    NativeFrame,
    list_modules,
    unwind,
)
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of

MAX_FRAMES = 12
_C_LIBRARIES = "libc.", "libpthread.", "ld-musl"
_INTERPRETERS = "python", "libpython"
_RUST_ESCAPES = {
    **{"_$LT$": "<", "$LT$": "<", "$GT$": ">", "$RF$": "&"},
    **{"$LP$": "(", "$RP$": ")", "$C$": ",", "$u20$": " ", "..": "::"},
}
_StackKey = tuple[tuple[str, int], ...]


class CallerReader:
    """Remembers the libraries and the stacks of the processes that it has seen."""

    def __init__(self, *, with_lines: bool = False) -> None:
        """`with_lines` reads the debug information of native code, which is slow."""
        self._with_lines = with_lines
        self._modules: dict[tuple[Mapping, ...], list[Module]] = {}
        self._latest_modules: dict[int, Sequence[Module]] = {}
        self._names: dict[_StackKey, tuple[str, ...]] = {}

    def read(self, thread: Thread) -> tuple[str, ...]:
        """Return the frames of a stopped thread, innermost first, without the standard library."""
        runtime = runtime_of(thread.process)
        points = runtime.stack(thread) if runtime else []
        own = [point for point in points if not is_standard_library(point)][:MAX_FRAMES]
        lines = tuple(map(format_frame, own))
        if own and own[0].path.endswith((".go", ".java")):
            return lines
        # Below Python there may be an embedded engine.
        return *self._read_native(thread), *lines

    def _read_native(self, thread: Thread) -> tuple[str, ...]:
        """Return the callers of a native thread.

        Reading the process's memory mappings is slow, so it is done only for a stack that is new.
        """
        process = thread.process
        site = thread.tracee.call_site
        address = process.sites.get(site, site)
        frames = [*_unwind_own(thread, address, self._latest_modules.get(process.pid, ()))]
        if not frames or _key_of(frames) not in self._names:
            code = tuple(one for one in mapped(process.pid, "xp ") if one.inode)
            if code not in self._modules:
                self._modules[code] = list_modules(process)
            self._latest_modules[process.pid] = self._modules[code]
            frames = [*_unwind_own(thread, address, self._modules[code])]
            self._names[_key_of(frames)] = (
                *islice(_name_frames(frames, self._with_lines), MAX_FRAMES),
            )
        return self._names[_key_of(frames)]


def format_frame(point: CodePoint) -> str:
    function = point.function.rpartition("/")[2] or "<anonymous>"
    return f"{function} ({os.path.basename(point.path)}:{point.line})"


def _unwind_own(thread: Thread, address: int, modules: Sequence[Module]) -> Iterator[NativeFrame]:
    """Yield the frames below an interpreter, or all."""
    frames = unwind(thread, address, modules)
    return takewhile(lambda frame: not _is_interpreter(frame.module.path), frames)


@lru_cache(256)
def _is_interpreter(path: str) -> bool:
    return os.path.basename(path).startswith(_INTERPRETERS)


def _key_of(frames: Sequence[NativeFrame]) -> _StackKey:
    return tuple((frame.module.path, frame.address) for frame in frames)


def _name_frames(frames: Sequence[NativeFrame], with_lines: bool) -> Iterator[str]:
    for frame in frames:
        file = os.path.basename(frame.module.path)
        if file.startswith(_C_LIBRARIES):
            continue
        name = name_caller(_list_symbols(frame.module.elf).get(frame.entry, ""))
        if not name:
            yield f"{file}+{frame.address:#x}"
        elif not name.lstrip("<").startswith(("std::", "core::")):
            point = read_native_code(frame.module).name_frame(frame) if with_lines else None
            if point is not None and point.line:
                yield format_frame(point._replace(function=name))
            else:
                yield f"{name}+{frame.address - frame.entry} ({file})"


def name_caller(symbol: str) -> str:
    """Demangle a symbol. Unlike `demangle`, whose names traces store, this decodes Rust's older escapes."""
    name = demangle(symbol)
    if symbol.startswith("_Z"):
        for escape, text in _RUST_ESCAPES.items():
            name = name.replace(escape, text)
    return name


@lru_cache(32)
def _list_symbols(elf: ElfFile) -> dict[int, str]:
    return {entry: symbol for symbol, entry in elf.functions().items()}
