"""Read the symbols and sections of 64-bit ELF files."""

from __future__ import annotations

import re
import struct
from bisect import bisect_right
from collections.abc import Iterator
from functools import cached_property
from hashlib import blake2b
from mmap import ACCESS_READ, MADV_DONTNEED, mmap
from typing import NamedTuple
from zlib import crc32, decompress
from zlib import error as ZlibError

from demi.interpose.processes.kernel.process import Mapping, mapped_file
from demi.linux.elf import DYNAMIC_SYMBOLS, MAGIC, SYMBOLS, Section, read_sections

FILES_CACHED = 16
_COMPRESSED = 0x800
_COMPRESSION_HEADER = 24
_OLD_COMPRESSION_HEADER = 12
_LOAD = 1
_FUNCTION = 2
_VARIABLE = 1


class _Segment(NamedTuple):
    """An ELF program header."""

    kind: int
    flags: int
    offset: int
    address: int
    physical_address: int
    size: int


class ElfFile:
    """A program or shared library. Raises OSError, ValueError or struct.error for any other file."""

    def __init__(self, path: str) -> None:
        """Map the 64-bit ELF file at `path`, and parse its loadable segments and section headers."""
        with open(path, "rb") as file:
            self._image = image = mmap(file.fileno(), 0, access=ACCESS_READ)
        if image[: len(MAGIC)] != MAGIC:
            raise ValueError(f"{path} is not a 64-bit ELF file")
        (segments_at,) = struct.unpack_from("<Q", image, 32)
        _, segment_count, _, section_count, self._names = struct.unpack_from("<5H", image, 54)
        segments = (
            _Segment(*struct.unpack_from("<IIQQQQ", image, segments_at + 56 * index))
            for index in range(segment_count)
        )
        self._segments = [segment for segment in segments if segment.kind == _LOAD]
        self._sections = read_sections(image)
        if len(self._sections) < section_count:
            raise ValueError(f"{path} is cut off")

    def _string(self, table: int, offset: int) -> str:
        """Return the string at `offset` in the string table section number `table`."""
        start = self._sections[table].offset + offset
        return self._image[start : self._image.find(b"\0", start)].decode("utf-8", "replace")

    def _content(self, section: Section) -> bytes:
        """Return the bytes of a section."""
        return self._image[section.offset : section.offset + section.size]

    def _symbols(self, *tables: int) -> Iterator[tuple[int, int, int, int]]:
        """Yield the string table, name offset, type and address of each defined symbol."""
        for section in self._sections:
            if section.kind in tables:
                for name, info, _, _, address, _ in struct.iter_unpack(
                    "<IBBHQQ", self._content(section)
                ):
                    if address:
                        yield section.link, name, info & 15, address

    def _find_sections(self, name: str) -> Iterator[Section]:
        """Yield the sections with this name."""
        return (
            section for section in self._sections if self._string(self._names, section.name) == name
        )

    def section(self, name: str) -> bytes:
        """Return the content of a section, which is empty if the file has none of this name."""
        return next(map(self._content, self._find_sections(name)), b"")

    def debug_section(self, name: str) -> bytes:
        """Return the content of `.debug_NAME`; nothing if it is missing, or compressed without zlib."""
        try:
            for section in self._find_sections(f".debug_{name}"):
                data = self._content(section)
                return (
                    decompress(data[_COMPRESSION_HEADER:]) if section.flags & _COMPRESSED else data
                )
            return decompress(self.section(f".zdebug_{name}")[_OLD_COMPRESSION_HEADER:])
        except ZlibError:
            return b""

    def has_debug_information(self) -> bool:
        """Return whether the file has a table of source lines."""
        return any(any(self._find_sections(name)) for name in (".debug_line", ".zdebug_line"))

    def read_go_release(self) -> int:
        """Return 21 for a program that Go 1.21 has built, also if it is stripped, or else 0."""
        found = re.search(rb"go1\.(\d+)", self.section(".go.buildinfo")[:128])
        return int(found[1]) if found else 0

    def section_address(self, name: str) -> int:
        """Return the link-time address of a section, or 0."""
        return next((section.address for section in self._find_sections(name)), 0)

    def section_offset(self, name: str) -> int:
        """Return where a section begins in the file, or 0."""
        return next((section.offset for section in self._find_sections(name)), 0)

    def section_size(self, name: str) -> int:
        """Return the bytes that a section takes in memory, or 0."""
        return next((section.size for section in self._find_sections(name)), 0)

    def read_at(self, address: int, size: int) -> bytes:
        """Return the bytes at a link-time address, or none if the file does not have them."""
        for segment in self._segments:
            if 0 <= (offset := address - segment.address) <= segment.size - size:
                return self._image[segment.offset + offset : segment.offset + offset + size]
        return b""

    def read_pointer(self, name: str, offset: int) -> int:
        """Return the link-time address that a section holds at an offset, or 0.

        Some linkers put it only into the relocation, by which the loader fills that place.
        """
        data = self.section(name)[offset : offset + 8]
        if pointer := int.from_bytes(data, "little"):
            return pointer
        place = self.section_address(name) + offset
        table = (self.section(".rela.dyn") or self.section(".rela")) if data else b""
        rows = struct.iter_unpack("<QQQ", table)
        return next((addend for address, _, addend in rows if address == place), 0)

    @cached_property
    def exported(self) -> dict[str, int]:
        """The link-time addresses of the symbols that the file exports."""
        return {
            self._string(table, name): address
            for table, name, _, address in self._symbols(DYNAMIC_SYMBOLS)
        }

    def load_bias(self, first_mapping: Mapping) -> int:
        """Return what a process adds to link-time addresses, given where it has mapped offset 0."""
        return first_mapping.first - (self._segments[0].address - self._segments[0].offset)

    @cached_property
    def _functions(self) -> list[tuple[int, int, int]]:
        """The file offset, string table and name offset of each function, sorted by offset."""
        found: dict[int, tuple[int, int]] = {}
        for table, name, kind, address in self._symbols(SYMBOLS, DYNAMIC_SYMBOLS):
            for segment in self._segments if kind == _FUNCTION else ():
                if 0 <= address - segment.address < segment.size:
                    found.setdefault(address - segment.address + segment.offset, (table, name))
        return sorted((offset, *name) for offset, name in found.items())

    def functions(self) -> dict[str, int]:
        """Return the link-time address of each function that has a symbol."""
        symbols = self._symbols(SYMBOLS, DYNAMIC_SYMBOLS)
        return {
            self._string(table, name): address
            for table, name, kind, address in symbols
            if kind == _FUNCTION
        }

    def variables(self, prefix: str) -> dict[str, int]:
        """Return the link-time address of each variable whose name has a prefix."""
        symbols = (symbol for symbol in self._symbols(SYMBOLS) if symbol[2] == _VARIABLE)
        named = ((self._string(table, name), address) for table, name, _, address in symbols)
        return {name: address for name, address in named if name.startswith(prefix)}

    @cached_property
    def checksum(self) -> tuple[int, int]:
        """The size and CRC of the file, which recognize the copy that each run of a node may have."""
        crc = crc32(self._image)
        self._image.madvise(MADV_DONTNEED)  # Each cached copy would otherwise stay in memory whole.
        return len(self._image), crc

    def compute_digest(self) -> str:
        """Return a hash of the file that tells it from all its other builds."""
        return blake2b(self._image, digest_size=16).hexdigest()

    def function_at(self, offset: int) -> str:
        """Return the name of the last function that starts at or before a file offset, or ""."""
        index = bisect_right(self._functions, offset, key=lambda function: function[0])
        return self._string(*self._functions[index - 1][1:]) if index else ""


_files: dict[tuple[str, int], ElfFile | None] = {}


def elf_of(pid: int, mapping: Mapping) -> ElfFile | None:
    """Return the file behind a mapping of a process, or None if that is not a readable ELF file."""
    key = mapping.path, mapping.inode
    if key not in _files:
        if len(_files) == FILES_CACHED:
            del _files[next(iter(_files))]
        try:
            _files[key] = ElfFile(mapped_file(pid, mapping))
        except OSError, ValueError, struct.error:
            _files[key] = None
    return _files[key]
