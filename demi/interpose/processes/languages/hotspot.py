"""Read the C++ objects of a HotSpot JVM from outside.

`libjvm.so` exports tables of its own fields and types for serviceability tools, even if it is stripped.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from itertools import count
from typing import NamedTuple

from demi.interpose.processes.kernel.process import Process

_NAME_BYTES = 100
_LAST_BYTE_BELOW = 192  # A smaller byte ends a compressed number.


class Layout(NamedTuple):
    """The fields of one JVM, named as in `Method_constMethod`, and the sizes of its types."""

    offsets: Mapping[str, int]
    """A static field has its address here."""
    sizes: Mapping[str, int]


class JvmMemory:
    """The memory of a JVM. Its methods raise KeyError for an unknown field, and OSError for a bad address."""

    def __init__(self, process: Process, layout: Layout) -> None:
        self.read = process.read
        self.offsets = layout.offsets
        self.sizes = layout.sizes

    def get(self, address: int, form: str = "Q") -> int:
        value: int = struct.unpack(form, self.read(address, struct.calcsize(form)))[0]
        return value

    def field(self, base: int, names: str, form: str = "Q") -> int:
        """Read a field of the object at `base`, or with 0 a static one. Releases give it several names."""
        name = next((name for name in names.split() if name in self.offsets), names)
        return self.get(base + self.offsets[name], form)

    def text(self, address: int) -> str:
        return self.read(address, _NAME_BYTES).partition(b"\0")[0].decode(errors="replace")

    def symbol(self, address: int) -> str:
        size = self.field(address, "Symbol_length", "H")
        return self.read(address + self.offsets["Symbol_body"], size).decode(errors="replace")


def read_layout(process: Process, symbols: Mapping[str, int], load_bias: int) -> Layout:
    """Read the tables of a JVM that has been initialized, given the symbols of its library."""
    memory = JvmMemory(process, Layout({}, {}))

    def read_rows(kind: str, *columns: str) -> Iterator[list[int]]:
        def read_variable(name: str) -> int:
            return memory.get(load_bias + symbols[f"gHotSpotVM{kind}{name}"])

        offsets = [read_variable(f"Entry{column}Offset") for column in columns]
        stride = read_variable("EntryArrayStride")
        for row in count(read_variable("s"), stride):
            if not (stride and memory.get(row + offsets[0])):
                return
            yield [memory.get(row + offset) for offset in offsets]

    fields = read_rows("Struct", "TypeName", "FieldName", "Offset", "Address")
    return Layout(
        {
            memory.text(kind) + memory.text(name): static or offset
            for kind, name, offset, static in fields
        },
        {memory.text(name): size for name, size in read_rows("Type", "TypeName", "Size")},
    )


def read_compressed(stream: Iterator[int], release: int) -> int:
    """Read a number in the encoding UNSIGNED5, which from Java 20 on avoids the byte 0."""
    value = 0
    least = 1 if release >= 20 else 0
    for shift, byte in zip(range(0, 30, 6), stream, strict=False):
        value += byte - least << shift
        if byte < _LAST_BYTE_BELOW:
            break
    return value
