"""Open the debug information of a compiled program, and read the layout of Go's runtime from it."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from demi.core.errors import TargetError

_GO_FIELDS = {
    "g": ("sched", "atomicstatus", "goid", "waitsince", "waitreason"),
    "gobuf": ("pc", "bp"),
    "m": ("alllink", "fastrand", "cheaprand", "chacha8"),
}


@contextmanager
def reading_debug_information(path: str) -> Iterator[None]:
    """Raise TargetError for a program that pyelftools cannot read, whose own errors have any type."""
    try:
        yield
    except Exception as error:
        raise TargetError(
            f"the debug information cannot be read ({type(error).__name__}: {error})",
            where=os.path.realpath(path),
            remedy="build the program with uncompressed DWARF 4 or 5",
        ) from error


def open_dwarf(file: Any) -> Any:
    """Return the debug information in an open ELF file, or None if it has none."""
    from elftools.elf.elffile import ELFFile  # slow to import

    elf: Any = ELFFile(file)
    names = {section.name for section in elf.iter_sections()}
    if names.isdisjoint((".debug_info", ".zdebug_info")):
        return None
    return elf.get_dwarf_info(relocate_dwarf_sections=False)


def list_units(path: str, is_wanted: Callable[[str], bool]) -> Iterator[tuple[Any, str, Any]]:
    """Yield each compilation unit with a wanted path, its folder and its line program."""
    with open(path, "rb") as file:
        dwarf = open_dwarf(file)
    for unit in dwarf.iter_CUs() if dwarf else ():
        attributes = unit.get_top_DIE().attributes
        folder, name = (
            os.fsdecode(attributes[key].value) if key in attributes else ""
            for key in ("DW_AT_comp_dir", "DW_AT_name")
        )
        if program := is_wanted(os.path.join(folder, name)) and dwarf.line_program_for_CU(unit):
            yield unit, folder, program


def list_source_files(program: Any, folder: str) -> list[str]:
    """Return the paths of a line program's files, by their numbers."""
    # Before version 5, folders and files are numbered from 1.
    before = [] if program["version"] >= 5 else [""]
    folders = [*before, *map(os.fsdecode, program["include_directory"])]
    return before + [
        os.path.normpath(os.path.join(folder, folders[one.dir_index], os.fsdecode(one.name)))
        for one in program["file_entry"]
    ]


def read_go_offsets(path: str) -> dict[str, int]:
    """Return the offsets of `_GO_FIELDS`, or nothing for a program without debug information."""
    with open(path, "rb") as file:
        dwarf = open_dwarf(file)
    if dwarf is None:
        return {}
    offsets = {}
    data = dwarf.debug_info_sec.stream.getvalue()
    for name, fields in _GO_FIELDS.items():
        # Decoding every entry would take seconds. One of a type is a byte, followed by its name.
        for match in re.finditer(re.escape(f"runtime.{name}\0".encode()), data):
            if data[match.start() - 1] in b"*] ":
                continue
            entry = dwarf.get_DIE_from_refaddr(match.start() - 1)
            if entry.tag == "DW_TAG_structure_type":
                for member in entry.iter_children():
                    field = member.attributes["DW_AT_name"].value.decode()
                    if field in fields:
                        location = member.attributes["DW_AT_data_member_location"]
                        offsets[f"{name}.{field}"] = location.value
                break
    return offsets
