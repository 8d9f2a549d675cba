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

from demi.debugger.registers import register_set
from demi.interpose.processes.process import Mapping, Process, mapped

_PAGE, _PART = 4096, 1 << 20
_HEADER = struct.Struct("<4sBBBB8xHHIQQQIHHHHHH")
_SEGMENT = struct.Struct("<IIQQQQQQ")
_LOADED, _NOTES, _CORE, _X86_64 = 1, 4, 4, 62
_STATUS = struct.Struct("<3ih2x2Q4i64x216si4x")
_PROGRAM = struct.Struct("<bcbb4xQ2I4i16s80s")
_STATUS_NOTE, _FLOATS, _PROGRAM_NOTE, _AUXILIARY, _FILES = 1, 2, 3, 6, 0x46494C45
_EXTENDED = 0x202
_OF_KERNEL = "[vvar]", "[vvar_vclock]", "[vsyscall]"


class _Part(NamedTuple):
    """A mapping, with the number of its bytes that the core file contains."""

    place: Mapping
    size: int


def write_core(process: Process, path: Path) -> int:
    """Write it; how many bytes it takes.  Pages of zeros take none."""
    parts = list(_parts(process))
    notes = _notes(process, [one.place for one in parts if one.place.path.startswith("/")])
    head = _HEADER.size + _SEGMENT.size * (len(parts) + 1)
    at = -(-(head + len(notes)) // _PAGE) * _PAGE
    header = _HEADER.pack(
        b"\x7fELF",
        2,
        1,
        1,
        0,
        _CORE,
        _X86_64,
        1,
        0,
        _HEADER.size,
        0,
        0,
        _HEADER.size,
        _SEGMENT.size,
        len(parts) + 1,
        0,
        0,
        0,
    )
    with path.open("wb") as file:
        file.write(header)
        file.write(_SEGMENT.pack(_NOTES, 0, head, 0, 0, len(notes), 0, 4))
        places = []
        for (first, last, rights, *_), size in parts:
            flags = sum(bit for bit, letter in ((4, "r"), (2, "w"), (1, "x")) if letter in rights)
            file.write(_SEGMENT.pack(_LOADED, flags, at, first, 0, size, last - first, _PAGE))
            places.append(at)
            at += size
        file.write(notes)
        for part, place in zip(parts, places, strict=True):
            _copy(process, part, place, file)
        file.truncate(at)
    return path.stat().st_blocks * 512


def _parts(process: Process) -> Iterator[_Part]:
    changed = _changed(process.pid)
    for one in mapped(process.pid):
        size = one.last - one.first
        if "r" not in one.rights or one.path in _OF_KERNEL:
            size = 0
        elif one.path.startswith("/") and one.first not in changed:
            size = 0 if one.offset else _PAGE
        yield _Part(one, size)


def _changed(pid: int) -> set[int]:
    """Where mapped files were written to in memory, also what may only be read now (relocations)."""
    found, first = set(), 0
    with open(f"/proc/{pid}/smaps", encoding="utf-8") as file:
        for line in file:
            word, *rest = line.split()
            if not word.endswith(":"):
                first = int(word.partition("-")[0], 16)
            elif word == "Anonymous:" and rest[0] != "0":
                found.add(first)
    return found


def _copy(process: Process, part: _Part, place: int, file: BinaryIO) -> None:
    for at in range(0, part.size, _PART):
        try:
            data = process.read(part.place.first + at, min(_PART, part.size - at))
        except OSError:  # a part of a file behind its end
            return
        if data.count(0) != len(data):
            file.seek(place + at)
            file.write(data)


def _note(kind: int, data: bytes, owner: bytes = b"CORE") -> bytes:
    def padded(text: bytes) -> bytes:
        return text + bytes(-len(text) % 4)

    return (
        struct.pack("<3I", len(owner) + 1, len(data), kind) + padded(owner + b"\0") + padded(data)
    )


def _notes(process: Process, files: list[Mapping]) -> bytes:
    number, parent = process.number, process.parent.number if process.parent is not None else 1
    found = []
    for thread in sorted(process.threads.values(), key=lambda thread: thread.number):
        if not thread.gone:
            thread.machine.look()
        general = bytes(thread.machine.regs)
        ids = thread.number, parent, process.group, process.session
        found.append(_note(_STATUS_NOTE, _STATUS.pack(0, 0, 0, 0, 0, 0, *ids, general, 1)))
        if len(found) == 1:  # of the process, behind its first thread
            folder = Path("/proc", str(process.pid))
            words = (folder / "cmdline").read_bytes().replace(b"\0", b" ").strip()
            name = os.path.basename(os.readlink(folder / "exe")).encode()
            ids = number, parent, process.group, process.session
            program = _PROGRAM.pack(0, b"t", 0, 0, 0, 0, 0, *ids, name[:15], words[:79])
            found.append(_note(_PROGRAM_NOTE, program))
            found.append(_note(_AUXILIARY, (folder / "auxv").read_bytes()))
            found.append(_note(_FILES, _listed(files)))
        found.append(_note(_FLOATS, register_set(thread, _FLOATS)))
        if extended := register_set(thread, _EXTENDED):
            found.append(_note(_EXTENDED, extended, b"LINUX"))
    return b"".join(found)


def _listed(files: list[Mapping]) -> bytes:
    rows = [struct.pack("<3Q", one.first, one.last, one.offset // _PAGE) for one in files]
    names = [os.fsencode(one.path) + b"\0" for one in files]
    return b"".join([struct.pack("<2Q", len(files), _PAGE), *rows, *names])
