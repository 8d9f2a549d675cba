"""List the functions of a program, with what is needed to make a thread or a goroutine wait in one."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import go_functions
from demi.interpose.processes.tracer.processor import go_abi, instructions

OWN_GO_FUNCTIONS = r"^main\.|^[^/]*\.[^/]*/"
"""Matches the functions outside Go's standard library, whose import paths begin with a host name."""
OWN_NATIVE_FUNCTIONS = r"^(?!_)|^_[ZR]"
"""Names with a leading underscore belong to the C runtime, unless they are mangled by C++ or Rust."""


class Function(NamedTuple):
    """The link-time addresses of a function."""

    entry: int
    grow_path: int = 0
    """In Go, the code that saves the arguments, has the stack enlarged, and starts the function again."""
    grow_call: int = 0
    """The call of `morestack` in that code, which comes last in the function."""


class FunctionTable(NamedTuple):
    """The functions of a program that match a pattern."""

    functions: dict[str, Function]
    """By name. That of a Go function has only the last element of its import path."""
    names: dict[int, str]
    """By the address of the entry."""
    go_sleep: int = 0
    """The address of `time.Sleep`, or 0 if the program is not in Go or never sleeps."""
    go_epilogue: int = 0
    """The address at which `go_abi.EPILOGUE_FUNCTION` leaves its frame, or 0."""

    def find_go_functions(self, addresses: Iterable[int]) -> Iterator[str]:
        """Yield the names of the Go functions in the table that contain some link-time addresses."""
        entries = sorted(self.names)
        for address in addresses:
            name = (
                self.names[entries[index - 1]] if (index := bisect_right(entries, address)) else ""
            )
            if name and address <= self.functions[name].grow_call:
                yield name


_tables: dict[tuple[tuple[int, int], str], FunctionTable] = {}


def read_functions(elf: ElfFile, pattern: str) -> FunctionTable:
    """Return the functions whose full names match a pattern; by default, the program's own."""
    key = elf.checksum, pattern
    if key not in _tables:
        _tables[key] = _read_functions(elf, pattern)
    return _tables[key]


def _read_functions(elf: ElfFile, pattern: str) -> FunctionTable:
    """Build the table of a program's functions that match `pattern`, from its Go line table or else from
    its ELF symbols. This is the uncached part of `read_functions`.
    """
    spans = go_functions(elf)
    if not spans:
        wanted = re.compile(pattern or OWN_NATIVE_FUNCTIONS).search
        functions = {name: Function(at) for name, at in elf.functions().items() if wanted(name)}
        return FunctionTable(functions, _by_entry(functions))
    text, text_start = elf.section(".text"), elf.section_address(".text")

    def code_of(name: str) -> tuple[int, bytes]:
        """Return the start address and machine code of a Go function; the code is empty for an unknown
        name.
        """
        start, end = spans.get(name, (text_start, text_start))
        return start, text[start - text_start : end - text_start]

    morestack = code_of("runtime.morestack_noctxt")[0]
    functions = {}
    for name in filter(re.compile(pattern or OWN_GO_FUNCTIONS).search, spans):
        if function := _go_function(*code_of(name), morestack):
            functions.setdefault(re.sub(r"^[^(\[]*/", "", name), function)
    start, code = code_of(go_abi.EPILOGUE_FUNCTION)
    epilogue = go_abi.EPILOGUE.search(code)
    sleep = spans.get("time.Sleep", (0, 0))[0]
    return FunctionTable(
        functions, _by_entry(functions), sleep, start + epilogue.start() if epilogue else 0
    )


def _by_entry(functions: dict[str, Function]) -> dict[int, str]:
    """Map each function's entry address to its name."""
    return {function.entry: name for name, function in functions.items()}


def _go_function(entry: int, code: bytes, morestack: int) -> Function | None:
    """Find in a Go function's machine code its entry, its stack-growth path and its call of `morestack`.
    Return None for a closure, and for a function that is too small to check its stack.
    """
    path = go_abi.find_grow_path(code)
    if path is None:
        return None
    for site, target in instructions.direct_calls(code, entry, max(path, 0)):
        if target == morestack:
            return Function(entry, entry + path, site)
    return None
