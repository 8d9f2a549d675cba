"""Keep breakpoints on those lines of a compiled program that no run of a search has reached."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from demi.core.locations import CodePoint
from demi.interpose.processes.coverage.compiled import MachineCode
from demi.interpose.processes.coverage.go import is_own_file, is_own_function
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import line_table
from demi.interpose.processes.tracer.processor import instructions

_PAGE_BYTES = 4096
_SIZE = len(instructions.BREAKPOINT)
_SPLIT_OFF = re.compile(
    r"(\.(func|gowrap|deferwrap)\d.*|-fm|-range\d.*|\.(part|isra|cold|constprop|lto_priv)\b.*"
    r"|::\{closure.*)$"
)
"""How compilers name closures and other parts of a function."""


def read_go_lines(elf: ElfFile) -> tuple[MachineCode, list[CodePoint]]:
    """Return the lines of a Go program at all their addresses, and the first line of each function."""
    table = line_table(elf)
    assert table is not None
    firsts = {
        name: first
        for name, (entry, _) in table.spans().items()
        if is_own_function(name) and (first := table.point_at(entry)) and is_own_file(first.path)
    }
    paths = {first.path for first in firsts.values()}
    lines = {
        begin: CodePoint(path, line, name)
        for _, name, ranges in table.functions_in(paths.__contains__)
        if name in firsts
        for begin, _, path, line, _ in ranges
        if path in paths and line > 0
    }
    return MachineCode(elf, lines), [*firsts.values()]


def assign_functions(lines: Iterable[CodePoint], firsts: Sequence[CodePoint]) -> set[CodePoint]:
    """Return each line once, with the function in whose source it stands instead of those that inline it."""
    declared: defaultdict[str, list[CodePoint]] = defaultdict(list)
    for first in sorted(firsts):
        if not _SPLIT_OFF.search(first.function):
            declared[first.path].append(first)
    users: defaultdict[tuple[str, int], set[str]] = defaultdict(set)
    for point in set(lines):
        users[point.path, point.line].add(point.function)
    overloads = Counter((path, name) for path, _, name in {first[:3] for first in firsts})
    assigned = set()
    for (path, line), names in users.items():
        index = bisect_right(declared[path], line, key=lambda first: first.line)
        owner = declared[path][index - 1].function if index else ""
        is_own = owner in names or any(_SPLIT_OFF.sub("", name) == owner for name in names)
        if overloads[path, owner] > 1:
            owner = f"{owner}@{declared[path][index - 1].line}"
        assigned.add(CodePoint(path, line, owner if is_own else ""))
    return assigned


class CompiledReach:
    """The breakpoints of one ELF file, at link-time addresses. All processes that load it share them."""

    def __init__(self, code: MachineCode) -> None:
        self.code = code
        self._open: defaultdict[int, set[int]] = defaultdict(set)
        self._spent: defaultdict[int, list[int]] = defaultdict(list)
        self._planted_pages: dict[int, tuple[bytes, bytes]] = {}
        """What the latest planting has found in a page, and what it has made of it."""
        for address in code.lines:
            self._open[_page_of(address)].add(address)

    def plant(self, process: Process, bias: int) -> None:
        """Set the breakpoints that no process has hit."""
        for page, addresses in self._open.items():
            found = process.read(page + bias, _PAGE_BYTES)
            known, planted = self._planted_pages.get(page, (b"", b""))
            if found != known:
                image = bytearray(found)
                for address in addresses:
                    at = slice(address - page, address - page + _SIZE)
                    if image[at] == self.code.read(address, _SIZE):  # Else demi has a patch there.
                        image[at] = instructions.BREAKPOINT
                planted = bytes(image)
                self._planted_pages[page] = found, planted
            process.write(page + bias, planted)

    def leave(self, process: Process, bias: int, address: int) -> bool:
        """Remove a breakpoint that was hit. Return False if it has another owner, too."""
        page = _page_of(address)
        if address in self._open[page]:
            self._open[page].remove(address)
            self._spent[page].append(address)
            self._planted_pages.pop(page, None)
        elif not process.line_traps:
            self._clear_spent(process, bias, page)
        original = self.code.read(address, _SIZE)
        functions = process.function_traps
        if functions is not None and address + bias - functions.load_bias in functions.replaced:
            functions.replaced[address + bias - functions.load_bias] = original
            return False
        process.write(address + bias, original)
        return True

    def _clear_spent(self, process: Process, bias: int, page: int) -> None:
        """Remove from a page what others have hit. A process from a checkpoint has many of those."""
        functions = process.function_traps
        image = bytearray(process.read(page + bias, _PAGE_BYTES))
        for address in self._spent[page]:
            at = slice(address - page, address - page + _SIZE)
            if image[at] != instructions.BREAKPOINT or address + bias in process.loops:
                continue
            if functions is None or address + bias - functions.load_bias not in functions.replaced:
                image[at] = self.code.read(address, _SIZE)
        process.write(page + bias, bytes(image))


def _page_of(address: int) -> int:
    return address - address % _PAGE_BYTES
