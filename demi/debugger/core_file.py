"""Write a core file with the memory and the registers of a stopped process, without disturbing it.

gdb, delve and py-spy can read it. Unmodified parts of mapped files are left out, except for the first
page of each, by which debuggers identify the file. The format is described in core(5), elf(5) and the
kernel's `struct elf_prstatus`.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, NamedTuple

from demi.interpose.processes.kernel.process import Mapping, Process, mapped
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.register_sets import read_set

_PAGE = 4096
_PART = 1 << 20
_HEADER = struct.Struct("<4sBBBB8xHHIQQQIHHHHHH")
_SEGMENT = struct.Struct("<IIQQQQQQ")
_LOADED = 1
_NOTES = 4
_CORE = 4
_STATUS = struct.Struct(f"<3ih2x2Q4i64x{abi.GENERAL_REGISTERS_BYTES}si4x")
_PROGRAM = struct.Struct("<bcbb4xQ2I4i16s80s")
_STATUS_NOTE = 1
_FLOATS = 2
_PROGRAM_NOTE = 3
_AUXILIARY = 6
_FILES = 0x46494C45
_OF_KERNEL = "[vvar]", "[vvar_vclock]", "[vsyscall]"


class _Part(NamedTuple):
    """A mapping, with the number of its bytes that the core file contains."""

    place: Mapping
    size: int


def write_core(process: Process, path: Path) -> int:
    """Write the ELF core file of a process, and return the bytes that it takes on disk.

    The file is sparse, so pages of zeros take none.
    """
    parts = list(_parts(process))
    notes = _pack_notes(process, [part.place for part in parts if part.place.path.startswith("/")])
    head = _HEADER.size + _SEGMENT.size * (len(parts) + 1)
    offset = -(-(head + len(notes)) // _PAGE) * _PAGE  # rounded up to a page
    header = _HEADER.pack(
        b"\x7fELF",
        2,  # 64-bit class
        1,  # little-endian
        1,  # ELF version
        0,  # System V ABI
        _CORE,
        abi.ELF_MACHINE,
        1,  # ELF version
        0,  # no entry point
        _HEADER.size,  # offset of the segment table
        0,  # no section table
        0,  # flags
        _HEADER.size,  # size of this header
        _SEGMENT.size,  # size of a segment entry
        len(parts) + 1,  # segments, including the notes
        0,  # size of a section entry
        0,  # number of sections
        0,  # index of the section names
    )
    with path.open("wb") as file:
        file.write(header)
        file.write(_SEGMENT.pack(_NOTES, 0, head, 0, 0, len(notes), 0, 4))
        places = []
        for (first, last, rights, *_), size in parts:
            flags = sum(bit for bit, letter in ((4, "r"), (2, "w"), (1, "x")) if letter in rights)
            file.write(_SEGMENT.pack(_LOADED, flags, offset, first, 0, size, last - first, _PAGE))
            places.append(offset)
            offset += size
        file.write(notes)
        for part, place in zip(parts, places, strict=True):
            _copy(process, part, place, file)
        file.truncate(offset)
    return path.stat().st_blocks * 512


def _parts(process: Process) -> Iterator[_Part]:
    """Yield each memory mapping of a process, with the number of its bytes that must be dumped.

    Of a file that is mapped unchanged, only the first page is needed.
    """
    changed = _modified_mappings(process.pid)
    for mapping in mapped(process.pid):
        size = mapping.last - mapping.first
        if "r" not in mapping.rights or mapping.path in _OF_KERNEL:
            size = 0
        elif mapping.path.startswith("/") and mapping.first not in changed:
            size = 0 if mapping.offset else _PAGE
        yield _Part(mapping, size)


def _modified_mappings(pid: int) -> set[int]:
    """Return the start addresses of the mappings that were written to in memory.

    This includes those that are read-only by now, such as relocated data.
    """
    found = set()
    first = 0
    with open(f"/proc/{pid}/smaps", encoding="utf-8") as file:
        for line in file:
            word, *rest = line.split()
            if not word.endswith(":"):
                first = int(word.partition("-")[0], 16)
            elif word == "Anonymous:" and rest[0] != "0":
                found.add(first)
    return found


def _copy(process: Process, part: _Part, place: int, file: BinaryIO) -> None:
    """Copy a mapping from the process's memory to an offset of the core file, skipping blocks of zeros."""
    for offset in range(0, part.size, _PART):
        try:
            data = process.read(part.place.first + offset, min(_PART, part.size - offset))
        except OSError:  # a part of a file behind its end
            return
        if data.count(0) != len(data):
            file.seek(place + offset)
            file.write(data)


def _pack_note(kind: int, data: bytes, owner: bytes = b"CORE") -> bytes:
    """Encode one ELF note with its type, its owner's name and its data."""

    def pad(text: bytes) -> bytes:
        """Pad bytes with zeros to a multiple of four, as ELF notes require."""
        return text + bytes(-len(text) % 4)

    return struct.pack("<3I", len(owner) + 1, len(data), kind) + pad(owner + b"\0") + pad(data)


def _pack_notes(process: Process, files: list[Mapping]) -> bytes:
    """Encode the core file's notes: each thread's registers, and the process's name, auxv and files."""
    number = process.number
    parent = process.parent.number if process.parent is not None else 1
    found = []
    for thread in sorted(process.threads.values(), key=lambda thread: thread.number):
        if not thread.gone:
            thread.tracee.refresh()
        general = bytes(thread.tracee.regs)
        ids = thread.number, parent, process.group, process.session
        found.append(_pack_note(_STATUS_NOTE, _STATUS.pack(0, 0, 0, 0, 0, 0, *ids, general, 1)))
        if len(found) == 1:  # of the process, behind its first thread
            folder = Path("/proc", str(process.pid))
            words = (folder / "cmdline").read_bytes().replace(b"\0", b" ").strip()
            name = os.path.basename(os.readlink(folder / "exe")).encode()
            ids = number, parent, process.group, process.session
            program = _PROGRAM.pack(0, b"t", 0, 0, 0, 0, 0, *ids, name[:15], words[:79])
            found.append(_pack_note(_PROGRAM_NOTE, program))
            found.append(_pack_note(_AUXILIARY, (folder / "auxv").read_bytes()))
            found.append(_pack_note(_FILES, _pack_file_list(files)))
        found.append(_pack_note(_FLOATS, read_set(thread.tracee.tid, _FLOATS)))
        for kind in abi.REGISTER_SETS:
            if kind != _FLOATS and (content := read_set(thread.tracee.tid, kind)):
                found.append(_pack_note(kind, content, b"LINUX"))
    return b"".join(found)


def _pack_file_list(files: list[Mapping]) -> bytes:
    """Encode the data of the NT_FILE note, which lists the mapped files with their address ranges."""
    rows = [struct.pack("<3Q", file.first, file.last, file.offset // _PAGE) for file in files]
    names = [os.fsencode(file.path) + b"\0" for file in files]
    return b"".join([struct.pack("<2Q", len(files), _PAGE), *rows, *names])
