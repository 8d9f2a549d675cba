"""Read from DWARF which functions a compiler of C, C++ or Rust has inlined at an address.

Source: section 3.3.8 of the DWARF Debugging Information Format, version 5.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from demi.interpose.processes.languages.dwarf import list_source_files, list_units

MAX_UNIT_BYTES = 1 << 20
"""Decoding so much debug information takes about three seconds. Further units are left out."""


class InlinedCall(NamedTuple):
    """A part of the code of an inlined function, whose symbol may be mangled, and the line of its call."""

    begin: int
    end: int
    depth: int
    symbol: str
    path: str
    line: int


class InlinedCalls:
    """The inlined calls in the units of a program for whose paths `is_own` holds.

    Attributes:
        entries: For each such path and line, the lowest address of a call that it makes.
    """

    def __init__(self, path: str, is_own: Callable[[str], bool]) -> None:
        calls: list[InlinedCall] = []
        bytes_left = MAX_UNIT_BYTES
        for unit, folder, program in list_units(path, is_own):
            if unit.size <= bytes_left:
                bytes_left -= unit.size
                calls += _read_calls(unit.get_top_DIE(), list_source_files(program, folder), 0)
        calls.sort(reverse=True)
        self.entries = {(call.path, call.line): call.begin for call in calls if is_own(call.path)}
        self._addresses = sorted({address for call in calls for address in (call.begin, call.end)})
        self._chains: list[list[InlinedCall]] = [[]]
        for address in self._addresses:
            chain = [call for call in self._chains[-1] if address < call.end]
            while calls and calls[-1].begin == address:
                chain.append(calls.pop())
            self._chains.append(sorted(chain, key=lambda call: -call.depth))

    def list_at(self, address: int) -> Sequence[InlinedCall]:
        """Return the calls whose code has a link-time address, innermost first."""
        return self._chains[bisect_right(self._addresses, address)]


def _read_calls(parent: Any, files: Sequence[str], depth: int) -> Iterator[InlinedCall]:
    for entry in parent.iter_children():
        attributes = entry.attributes
        if entry.tag == "DW_TAG_inlined_subroutine" and "DW_AT_call_line" in attributes:
            caller = files[attributes["DW_AT_call_file"].value], attributes["DW_AT_call_line"].value
            symbol = _read_symbol(entry)
            ranges = (one for one in _read_ranges(entry) if 0 < one[0] < one[1])
            yield from (InlinedCall(*one, depth, symbol, *caller) for one in ranges)
        if entry.has_children:
            yield from _read_calls(entry, files, depth + 1)


def _read_symbol(entry: Any) -> str:
    for reference in "DW_AT_abstract_origin", "DW_AT_specification":
        if reference in entry.attributes:
            return _read_symbol(entry.get_DIE_from_attribute(reference))
    name = entry.attributes.get("DW_AT_linkage_name") or entry.attributes.get("DW_AT_name")
    return os.fsdecode(name.value) if name else ""


def _read_ranges(entry: Any) -> Iterator[tuple[int, int]]:
    attributes = entry.attributes
    if "DW_AT_high_pc" in attributes:
        begin = attributes["DW_AT_low_pc"].value
        end = attributes["DW_AT_high_pc"]
        yield begin, end.value if end.form.startswith("DW_FORM_addr") else begin + end.value
    elif "DW_AT_ranges" in attributes:
        unit_start = entry.cu.get_top_DIE().attributes.get("DW_AT_low_pc")
        base = unit_start.value if unit_start else 0
        lists = entry.dwarfinfo.range_lists()
        for part in lists.get_range_list_at_offset(attributes["DW_AT_ranges"].value, cu=entry.cu):
            if hasattr(part, "base_address"):
                base = part.base_address
            else:
                start = 0 if part.is_absolute else base
                yield start + part.begin_offset, start + part.end_offset
