"""Decode, for display only, the binary messages whose formats say what their fields are.

These are JSON, MessagePack, pickles, and protocol buffers that fit exactly one type in the sender's program.
They may lie within an HTTP chunk, behind lengths, and compressed. All other bytes stay as they are.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Literal

import msgspec

from demi.core.message_content import find_binary, find_type_field, without_chunk_header
from demi.interpose.framing.descriptors import Descriptors
from demi.interpose.framing.message_pack import with_message_pack
from demi.interpose.framing.pickles import read_pickle
from demi.interpose.framing.protobuf import read_fields

MAX_BYTES = 1 << 15
MAX_PARTS = 32
"""Larger messages are not decoded. The limit also applies after decompression."""
MAX_DEPTH = 24
"""A reader of traces refuses values that are nested much more deeply."""
MIN_PROTOBUF_FIELDS = 3
"""Other bytes too often look like fewer fields. The number is a guess."""
_PREFIXES: tuple[tuple[int, int, Literal["big", "little"]], ...] = (
    (0, 4, "big"),
    (0, 4, "little"),
    (0, 8, "big"),
    (0, 8, "little"),
    (1, 4, "big"),
    (1, 8, "big"),
    (0, 2, "big"),
)
"""Usual headers: the bytes before a length, the bytes of the length, and their order."""


def decode_message(
    payload: object, get_descriptors: Callable[[], Descriptors]
) -> tuple[str, object] | None:
    """Return the name, which may be empty, and the content of a message that a trace has in hexadecimal."""
    data = find_binary(payload, MAX_BYTES + 1)
    if not data or len(data) > MAX_BYTES:
        return None
    for parts in _split(without_chunk_header(data)):
        with suppress(ValueError, RecursionError):
            inflated = (_decompress(part, MAX_BYTES // len(parts)) for part in parts)
            decoded = [_decode_part(part, get_descriptors) for part in inflated]
            names = (find_type_field(content)[1] or name for name, content in decoded)
            contents = [content for _, content in decoded]
            name = "+".join(filter(None, dict.fromkeys(names)))
            if _is_shallow(contents, MAX_DEPTH):
                return name, contents if len(contents) > 1 else contents[0]
    return None


def _is_shallow(value: object, levels: int) -> bool:
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return levels > 0 and all(_is_shallow(item, levels - 1) for item in items)


def _split(data: bytes) -> Iterator[list[bytes]]:
    """Yield each way to split the bytes into length-prefixed parts, and last the bytes unsplit."""
    for skipped, size, order in _PREFIXES:
        parts = list[bytes]()
        end = 0
        while end < len(data) and len(parts) < MAX_PARTS:
            start = end + skipped + size
            end = start + int.from_bytes(data[start - size : start], order)
            parts.append(data[start:end])
        if end == len(data) and all(parts):
            yield parts
    yield [data]


def _decompress(data: bytes, max_bytes: int) -> bytes:
    inflater = zlib.decompressobj(wbits=47)  # It accepts the headers of both zlib and gzip.
    with suppress(zlib.error):
        inflated = inflater.decompress(data, max_bytes)
        if inflater.eof and not inflater.unused_data:
            return inflated
    return data


def _decode_part(data: bytes, get_descriptors: Callable[[], Descriptors]) -> tuple[str, object]:
    with suppress(ValueError):
        return "", read_pickle(data)
    if data.startswith((b"{", b"[")):
        with suppress(ValueError, msgspec.DecodeError):
            return "", msgspec.json.decode(data)
    if not isinstance(unpacked := with_message_pack(data.hex()), str):
        return "", unpacked
    if len({number for number, _, _ in read_fields(data)}) < MIN_PROTOBUF_FIELDS:
        raise ValueError("too few fields")
    return get_descriptors().decode(data)
