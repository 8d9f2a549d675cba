"""Cut a stream into MessagePack values, and show such values as JSON.

Source: the specification at msgpack.org, "Formats".
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Decoder,
    Frame,
    FramedMessage,
    FramingError,
    make_label,
    value_of,
)

_FIXED_BYTES = {
    **dict.fromkeys((0xC0, 0xC2, 0xC3), 0),
    **dict(zip(range(0xCA, 0xD9), (4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17), strict=True)),
}
"""The bytes that follow the first one in nil, booleans, numbers and short extensions."""
_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
_EXTENSIONS = range(0xC7, 0xCA)
_LONG_STRINGS = range(0xD9, 0xDC)
_CONTAINERS = {0xDC: (2, 1), 0xDD: (4, 1), 0xDE: (2, 2), 0xDF: (4, 2)}
"""For long arrays and maps, the bytes of their count and the values in each element."""
_NAME_KEYS = "op", "type", "method", "cmd"
_MAX_GUESSED_VALUES = 16
_HEXADECIMAL = re.compile(r"[0-9a-f]++")


@dataclass(slots=True)
class _Scan:
    """How far the incomplete value at the start of a buffer has been walked."""

    offset: int = 0
    values_left: int = 1

    def find_end(self, data: bytes | bytearray) -> int:
        """Return the end of the value, or 0 if it is incomplete. Raises FramingError."""
        while self.values_left:
            item = _measure(data, self.offset)
            if item is None:
                return 0
            self.offset, self.values_left = item[0], self.values_left - 1 + item[1]
        end = self.offset
        self.offset = 0
        self.values_left = 1
        return end


def _measure(data: bytes | bytearray, start: int) -> tuple[int, int] | None:
    """Return where an item ends without its elements, and their number; None if it is incomplete."""
    if start >= len(data):
        return None
    first = data[start]
    end = start + 1
    elements = 0
    if 0x80 <= first <= 0x9F:
        elements = (first & 0xF) * (2 if first < 0x90 else 1)
    elif 0xA0 <= first <= 0xBF:
        end += first & 0x1F
    elif first in _FIXED_BYTES:
        end += _FIXED_BYTES[first]
    elif first in _LENGTH_BYTES:
        size = _LENGTH_BYTES[first]
        end += size + int.from_bytes(data[end : end + size], "big") + (first in _EXTENSIONS)
    elif first in _CONTAINERS:
        size, per_element = _CONTAINERS[first]
        end, elements = end + size, per_element * int.from_bytes(data[end : end + size], "big")
    if first == 0xC1 or max(end, elements) > FRAME_MAX:
        raise FramingError(
            f"these bytes are not MessagePack: {bytes(data[start : start + 8]).hex()}"
        )
    return (end, elements) if end <= len(data) else None


class _Values(Buffered):
    """The decoder that splits one direction of a connection into MessagePack values."""

    def __init__(self) -> None:
        self._progress = _Scan()
        super().__init__(partial(_cut_values, self._progress))

    def rest(self) -> bytes:
        """Remove and return the bytes of the incomplete value, and start scanning anew."""
        self._progress.offset = 0
        self._progress.values_left = 1
        return super().rest()


def _cut_values(scan: _Scan, buffer: bytearray) -> Iterator[Frame]:
    """Remove the complete MessagePack values from the buffer, and yield each as a frame."""
    while end := scan.find_end(buffer):
        data = bytes(buffer[:end])
        del buffer[:end]
        yield Frame(_label(read_value(data)), FramedMessage(data, read_value))


@dataclass(frozen=True, slots=True)
class MessagePack:
    """A framing in which each MessagePack value is a message, named by its `op`, `type` or `method`."""

    def __call__(self) -> Decoder:
        """Create a decoder for one direction of a connection."""
        return _Values()


def _label(value: object) -> str:
    """Return a value's event label: its name field or, for a list, an early string in it."""
    names = [value.get(key) for key in _NAME_KEYS] if isinstance(value, dict) else []
    if isinstance(value, list):  # In msgpack-rpc, the method is the first string of an array.
        names = value[:3]
    return make_label(next((name for name in names if isinstance(name, str)), "message"))


def read_value(data: bytes) -> object:
    """Return one value as JSON data, or as hexadecimal if it cannot be decoded."""
    try:
        try:
            return _as_json(msgspec.msgpack.decode(data))
        except msgspec.DecodeError:
            return _as_json(msgspec.msgpack.decode(b"".join(_mark_binary_strings(data))))
    except ValueError, TypeError, RecursionError, OverflowError, FramingError:
        return value_of(data)


def _mark_binary_strings(data: bytes) -> Iterator[bytes]:
    """Yield the items of a value, with each string that is not UTF-8 changed into binary data.

    The first specification had one type for both, and some libraries still write that.
    """
    start = 0
    while item := _measure(data, start):
        first = data[start]
        encoded = data[start : item[0]]
        start = item[0]
        if 0xA0 <= first <= 0xBF or first in _LONG_STRINGS:
            content = encoded[1 + _LENGTH_BYTES.get(first, 0) :]
            if content.decode(errors="replace").encode() != content:
                encoded = b"\xc6" + len(content).to_bytes(4, "big") + content
        yield encoded


def _as_json(value: object) -> object:
    """Convert a decoded MessagePack value to JSON data, with binary data as text or hexadecimal."""
    if isinstance(value, dict):
        return {str(_as_json(key)): _as_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [*map(_as_json, value)]
    if isinstance(value, bytes | msgspec.msgpack.Ext):
        return value_of(value if isinstance(value, bytes) else bytes(value.data))
    is_plain = value is None or isinstance(value, int | str)
    return value if is_plain or (isinstance(value, float) and math.isfinite(value)) else str(value)


def with_message_pack(shown: object) -> object:
    """Decode a message, or the body of one, that is shown in hexadecimal but is MessagePack."""
    if isinstance(shown, dict) and isinstance(shown.get("body"), str):
        return {**shown, "body": with_message_pack(shown["body"])}
    if isinstance(shown, str) and not len(shown) % 2 and _HEXADECIMAL.fullmatch(shown):
        return _guess_values(bytes.fromhex(shown)) or shown
    return shown


def _guess_values(data: bytes) -> object:
    """Return data as JSON if it consists of a few values, among them a map with names; otherwise None.

    Most bytes are valid MessagePack by chance, but such a map hardly ever is.
    """
    values = list[Any]()
    has_map = False
    while data and len(values) < _MAX_GUESSED_VALUES:
        try:
            end = _Scan().find_end(data)
        except FramingError:
            return None
        # A short string with zero bytes is rather the length prefix of another framing, such as Dask's.
        if not end or (0xA0 <= data[0] <= 0xBF and 0 in data[:end]):
            return None
        values.append(read_value(data[:end]))
        has_map = has_map or _has_named_map(values[-1])
        data = data[end:]
    if data or not has_map:
        return None
    return values if len(values) > 1 else values[0]


def _has_named_map(value: object) -> bool:
    """Return whether a value is, or directly contains, a map whose keys all look like field names."""
    return any(
        isinstance(item, dict) and item and all(len(key) > 1 and key[0].isalpha() for key in item)
        for item in (value if isinstance(value, list) else [value])
    )
