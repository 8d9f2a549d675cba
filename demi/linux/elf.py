"""Read the section headers of a 64-bit ELF image."""

from __future__ import annotations

import struct
from mmap import mmap
from typing import NamedTuple

MAGIC = b"\x7fELF\2"
SYMBOLS = 2
DYNAMIC_SYMBOLS = 11
"""Two kinds of sections."""
PROCESSORS = {3: "32-bit x86", 40: "32-bit Arm", 62: "x86-64", 183: "arm64"}
"""By their numbers in the header of an image."""
_SHF_EXECINSTR = 4


class Section(NamedTuple):
    """A section header."""

    name: int
    kind: int
    flags: int
    address: int
    offset: int
    size: int
    link: int

    @property
    def is_code(self) -> bool:
        """Whether the section holds instructions."""
        return bool(self.flags & _SHF_EXECINSTR)


def read_sections(image: bytes | mmap) -> list[Section]:
    """Return the sections of an image; none if it is in another format, or is cut off."""
    if image[: len(MAGIC)] != MAGIC:
        return []
    try:
        first, size, count = struct.unpack_from("<Q10xHH", image, 40)
        return [
            Section(*struct.unpack_from("<IIQQQQI", image, first + size * n)) for n in range(count)
        ]
    except struct.error, OverflowError:
        return []
