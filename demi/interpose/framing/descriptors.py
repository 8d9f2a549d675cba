"""Name the fields of a protocol buffer by the descriptors that a program has embedded.

The protobuf library is not used: it needs each file's imports, which linkers drop, and it accepts unknown
fields, so that it cannot tell which type a message has. Source: `google/protobuf/descriptor.proto`.
"""

from __future__ import annotations

import dataclasses
import os
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from mmap import ACCESS_READ, mmap
from typing import Any, NamedTuple

from demi.interpose.framing.base import value_of
from demi.interpose.framing.protobuf import (
    DELIMITED,
    DEPTH_MAX,
    FIXED_32,
    FIXED_64,
    VARINT,
    read_fields,
    read_value,
)

MAX_FILES = 2000
MAX_FILE_BYTES = 1 << 18
MAX_CANDIDATES = 16
"""If the outer fields of a message fit more types, it counts as ambiguous, whatever the inner ones."""
_GZIP = re.compile(rb"\x1f\x8b\x08\0\0\0\0\0")
_END_OF_FILE_NAME = re.compile(rb"\.proto(?=[\x12\x1a\x22])")
_DOUBLE = 1
_FLOAT = 2
_BOOL = 8
_STRING = 9
_MESSAGE = 11
_BYTES = 12
_ENUM = 14
_SIGNED_BITS = {3: 64, 5: 64, _ENUM: 64, 15: 32, 16: 64}
_ZIGZAG = (17, 18)
_WIRE_TYPES = {
    **dict.fromkeys((_DOUBLE, 6, 16), FIXED_64),
    **dict.fromkeys((_FLOAT, 7, 15), FIXED_32),
    **dict.fromkeys((_STRING, _MESSAGE, _BYTES), DELIMITED),
}
_REPEATED = 3
_MALFORMED = ValueError, KeyError, TypeError, AttributeError, RecursionError, zlib.error


class _Field(NamedTuple):
    name: str
    kind: int
    type_name: str
    is_repeated: bool
    is_in_oneof: bool
    """Its presence then says something, even with the default value."""

    @property
    def wire(self) -> int:
        return _WIRE_TYPES.get(self.kind, VARINT)

    def accepts(self, wire: int) -> bool:
        return wire == self.wire or (self.is_repeated and wire == DELIMITED)


def _by_number(data: bytes) -> dict[int, Any]:
    return {number: value for number, _, value in read_fields(data)}


class Descriptors:
    """The message types of some files' descriptors. Each file may be followed by other bytes."""

    def __init__(self, files: Iterable[bytes]) -> None:
        self._messages: dict[str, dict[int, _Field]] = {}
        self._enums: dict[str, dict[int, str]] = {}
        self._list_candidates = lru_cache(1024)(self._list_types_with)
        for file in files:
            with suppress(*_MALFORMED):
                self._add_file(file)

    def _add_file(self, data: bytes) -> None:
        package = ""
        previous = 0
        for number, _, value in read_fields(data):
            if number < previous:  # Another file begins.
                return
            previous = number
            if number == 2:
                package = f".{value.decode()}"
            elif number in (4, 5):
                self._add_type(package, value, is_enum=number == 5)

    def _add_type(self, scope: str, data: bytes, *, is_enum: bool) -> None:
        name = f"{scope}.{_by_number(data)[1].decode()}"
        members = [_by_number(value) for number, _, value in read_fields(data) if number == 2]
        if is_enum:
            self._enums[name] = {one.get(2, 0): one[1].decode() for one in members}
            return
        self._messages[name] = {
            one[3]: _Field(
                one[1].decode(), one[5], one.get(6, b"").decode(), one[4] == _REPEATED, 9 in one
            )
            for one in members
        }
        for number, _, value in read_fields(data):
            if number in (3, 4):
                self._add_type(name, value, is_enum=number == 4)

    def decode(self, data: bytes) -> tuple[str, dict[str, object]]:
        """Return the type and the fields of a message. Raises ValueError unless exactly one type fits."""
        keys = frozenset((number, wire) for number, wire, _ in read_fields(data))
        candidates = self._list_candidates(keys)
        if len(candidates) > MAX_CANDIDATES:
            raise ValueError("too many types fit")
        # A newer peer may send an enum value that this program lacks, but a type that knows it fits better.
        fitting = [*self._read_each(candidates, data, is_strict=True)]
        fitting = fitting or [*self._read_each(candidates, data, is_strict=False)]
        if len(fitting) != 1:
            raise ValueError(f"{len(fitting)} types fit")
        return fitting[0]

    def _read_each(
        self, names: Iterable[str], data: bytes, *, is_strict: bool
    ) -> Iterator[tuple[str, dict[str, object]]]:
        for name in names:
            with suppress(ValueError, KeyError):
                yield name.rpartition(".")[2], self._read(name, data, 0, is_strict)

    def _list_types_with(self, keys: frozenset[tuple[int, int]]) -> list[str]:
        return [
            name
            for name, fields in self._messages.items()
            if all(number in fields and fields[number].accepts(wire) for number, wire in keys)
        ]

    def _read(self, name: str, data: bytes, depth: int, is_strict: bool) -> dict[str, object]:
        """Return the fields that do not have their default, which some encoders write and others omit."""
        shown: dict[str, Any] = {}
        for number, wire, value in read_fields(data):
            field = self._messages[name][number]
            if not field.accepts(wire) or depth > DEPTH_MAX:
                raise ValueError(f"{field.name} has another type")
            for item in [value] if wire == field.wire else _unpack(value, field.wire):
                converted = self._convert(field, item, depth, is_strict)
                if field.is_repeated:
                    shown.setdefault(field.name, []).append(converted)
                elif field.is_in_oneof or (item and converted):
                    shown[field.name] = converted
        return shown

    def _convert(self, field: _Field, value: Any, depth: int, is_strict: bool) -> object:
        if field.kind == _MESSAGE:
            return self._read(field.type_name, value, depth + 1, is_strict)
        if field.kind == _ENUM:
            names = self._enums[field.type_name]
            if is_strict or value in names:
                return names[value]
        if field.kind == _STRING:
            value.decode()  # Only UTF-8 fits.
        return value_of(value) if field.wire == DELIMITED else _convert_number(field.kind, value)


def _convert_number(kind: int, value: int) -> object:
    if kind == _BOOL:
        return {0: False, 1: True}[value]
    if kind in (_DOUBLE, _FLOAT):  # As text, since JSON has no infinity.
        return _format_float("<d" if kind == _DOUBLE else "<f", value.to_bytes(8, "little"))
    if kind in _ZIGZAG:
        return value >> 1 ^ -(value & 1)
    bits = _SIGNED_BITS.get(kind)
    return value - (1 << bits) if bits and value >> bits - 1 else value


def _format_float(layout: str, data: bytes) -> str:
    """Return the shortest text that tells a number from its neighbours."""
    (number,) = struct.unpack_from(layout, data)
    if layout == "<f":
        for digits in range(6, 10):
            with suppress(OverflowError):
                if data.startswith(struct.pack(layout, rounded := float(f"{number:.{digits}g}"))):
                    number = rounded
                    break
    return repr(number).removesuffix(".0")


def _unpack(data: bytes, wire: int) -> Iterator[int]:
    offset = 0
    while offset < len(data):
        value, offset = read_value(data, offset, wire)
        yield value


def _find_files(program: str) -> Iterator[bytes]:
    """Yield what may be descriptors. Older generators for Go compress them."""
    with suppress(OSError, ValueError), open(program, "rb") as file:
        image = mmap(file.fileno(), 0, access=ACCESS_READ)
        for found in islice(_GZIP.finditer(image), MAX_FILES):
            with suppress(zlib.error):
                compressed = image[found.start() : found.start() + MAX_FILE_BYTES]
                yield zlib.decompressobj(wbits=31).decompress(compressed, MAX_FILE_BYTES)
        for found in islice(_END_OF_FILE_NAME.finditer(image), MAX_FILES):
            yield image[found.end() : found.end() + MAX_FILE_BYTES]


@dataclasses.dataclass(frozen=True)
class _Program:
    identity: tuple[int, ...]
    path: str = dataclasses.field(compare=False)
    """It may lead through `/proc`, and so differ in each run."""


def read_descriptors(paths: Iterable[str]) -> Descriptors:
    """Return the message types in some executable files."""
    programs = {}
    for path in paths:
        with suppress(OSError):
            status = os.stat(path)
            programs[_Program((status.st_ino, status.st_size, status.st_mtime_ns), path)] = True
    return _read_once((*programs,))


@lru_cache(8)
def _read_once(programs: tuple[_Program, ...]) -> Descriptors:
    return Descriptors(file for program in programs for file in _find_files(program.path))
