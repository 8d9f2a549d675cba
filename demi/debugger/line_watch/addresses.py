"""Find the addresses of some source lines in a program or shared library."""

from __future__ import annotations

from collections.abc import Iterable

from demi.debugger.line_watch.evaluator import GdbEvaluator
from demi.debugger.line_watch.question import Place
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import line_table

_HEADERS = ".h", ".hh", ".hpp", ".hxx"
_NEAREST_TRIED = 20


def find_with_gdb(gdb: GdbEvaluator, elf: ElfFile, place: Place) -> dict[int, int]:
    """Return the line at each link-time address where gdb would break; none if the file is not used.

    Raises UsageError if it is, but the place has no code.
    """
    if not place.function:
        ranges = [(place.first, place.last)]
    elif place.file.endswith(".go"):
        ranges = _find_go_function(elf, place)
    else:
        ranges = gdb.call("find_function", place.file, place.function)
    found = gdb.call("find_addresses", place.file, _expand(ranges))
    if found:
        return _by_address(place, found)
    lines = gdb.call("list_lines", place.file)
    if not lines or place.file.endswith(_HEADERS):  # Another library may use more of a header.
        return {}
    close = sorted(lines, key=lambda line: abs(line - place.first))[:_NEAREST_TRIED]
    raise place.without_code(line for *_, line in gdb.call("find_addresses", place.file, close))


def find_in_stripped_go(elf: ElfFile, place: Place) -> dict[int, int]:
    """Like `find_with_gdb`, from the table that every Go program has. It does not mark statements."""
    table = line_table(elf)
    if table is None:
        return {}
    everywhere = []
    for entry, _, parts in table.functions_in(place.is_in):
        _, _, path, heading, _ = parts[0]
        # The line of a function's name also has the code that grows its stack.
        own = [
            (begin, end, line)
            for begin, end, other, line, _ in parts
            if other == path and (begin == entry or line != heading)
        ]
        everywhere += [(at, path, line) for at, line in table.guess_statements(own).items()]
    ranges = _find_go_function(elf, place) if place.function else [(place.first, place.last)]
    wanted = {*_expand(ranges)}
    found = [one for one in everywhere if one[2] in wanted]
    if everywhere and not found:
        raise place.without_code(line for *_, line in everywhere)
    return _by_address(place, found)


def _find_go_function(elf: ElfFile, place: Place) -> list[tuple[int, int]]:
    """Return the first and last line of each function of the file whose name ends as wanted."""
    table = line_table(elf)
    ranges = []
    for entry, name, _ in table.functions_in(place.is_in) if table else ():
        if table and _plain_name(name).endswith(_plain_name(place.function)):
            lines = [line for *_, line in table.list_own_ranges(entry)]
            ranges.append((min(lines), max(lines)))
    return ranges


def _plain_name(function: str) -> str:
    """Turn `main.(*node[...]).vote` into `.main.node.vote`."""
    return "." + function.replace("[...]", "").translate(str.maketrans("", "", "(*)"))


def _expand(ranges: Iterable[tuple[int, int]]) -> list[int]:
    lines = {line for first, last in ranges for line in range(first, last + 1)}
    return sorted(lines)


def _by_address(place: Place, found: list[tuple[int, str, int]]) -> dict[int, int]:
    paths = {path for _, path, _ in found}
    # Each unit of compilation may reach a header by another path.
    if len(paths) > 1 and not place.file.endswith(_HEADERS):
        raise place.ambiguous(paths)
    return {address: line for address, _, line in found}
