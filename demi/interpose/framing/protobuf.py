"""Read the wire format of protocol buffers, without a schema. Source: "Encoding" at protobuf.dev."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from demi.interpose.framing.base import value_of

DEPTH_MAX = 16  # of nested messages
VARINT = 0
FIXED_64 = 1
DELIMITED = 2
FIXED_32 = 5
_FIXED_BYTES = {FIXED_64: 8, FIXED_32: 4}


def read_fields(data: bytes) -> Iterator[tuple[int, int, Any]]:
    """Yield the number, the wire type and the integer or bytes of each field. Raises ValueError."""
    offset = 0
    while offset < len(data):
        key, offset = _read_varint(data, offset)
        if not key >> 3:
            raise ValueError("a field has the number 0")
        value, offset = read_value(data, offset, key & 7)
        yield key >> 3, key & 7, value


def read_value(data: bytes, offset: int, wire: int) -> tuple[Any, int]:
    """Return one value of a wire type, and where it ends. Raises ValueError."""
    if wire == VARINT:
        return _read_varint(data, offset)
    if wire == DELIMITED:
        size, offset = _read_varint(data, offset)
    elif wire in _FIXED_BYTES:
        size = _FIXED_BYTES[wire]
    else:
        raise ValueError(f"unknown wire type {wire}")
    if offset + size > len(data):
        raise ValueError("a field is cut off")
    value = data[offset : offset + size]
    return value if wire == DELIMITED else int.from_bytes(value, "little"), offset + size


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    value = 0
    for count, byte in enumerate(data[offset : offset + 10]):
        value |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return value, offset + count + 1
    raise ValueError("a varint does not end")


def read_protobuf(data: bytes, depth: int = 0) -> object:
    """Decode a protocol buffer without its schema into a dict from field number to value.

    A repeated field becomes a list. Bytes that are not a protocol buffer go to `value_of`.
    """
    if depth > DEPTH_MAX:
        return value_of(data)
    fields: dict[str, list[object]] = {}
    try:
        for number, wire, value in read_fields(data):
            shown = _read_delimited(value, depth) if wire == DELIMITED else value
            fields.setdefault(str(number), []).append(shown)
    except ValueError:
        return value_of(data)
    return {name: values if len(values) > 1 else values[0] for name, values in fields.items()}


def _read_delimited(data: bytes, depth: int) -> object:
    """Decode a length-delimited field as text, else as a nested message, else with `value_of`."""
    try:
        if data.decode().isprintable():
            return value_of(data)
    except UnicodeDecodeError:
        pass
    return read_protobuf(data, depth + 1)
