"""Shorten an entry that is too large for a line of a trace file.

A large message, such as a query result of 80,000 rows, must not end a run. It is stored as its beginning,
its size and a checksum. A replay shortens its own entry in the same way, so it still notices any difference.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any
from zlib import crc32

import msgspec

from demi.trace.model import Entry

LINE_BYTES_MAX = 8 << 20
"""The longest line that a reader accepts."""
VALUE_BYTES_MAX = 16 << 10
"""In an oversized entry, every value above this size is shortened."""
KEPT_CHARACTERS = 1000
KEPT_ITEMS = 20


def shorten_entry(entry: Entry) -> Entry:
    """Return the entry with all of its large values shortened."""
    return msgspec.structs.replace(
        entry,
        msg=_shorten(entry.msg),
        delta={name: _shorten(value) for name, value in entry.delta.items()},
        log=tuple(_shorten(entry.log)),
        extra={name: _shorten(value) for name, value in entry.extra.items()},
    )


def _shorten(value: Any) -> Any:
    """Shorten JSON data but keep its type, since readers of a trace rely on the shape of a value."""
    encoded = json.dumps(value).encode()
    if len(encoded) <= VALUE_BYTES_MAX:
        return value
    summary = f"... ({len(encoded)} bytes, crc32 {crc32(encoded):08x})"
    if isinstance(value, str):
        return value[:KEPT_CHARACTERS] + summary
    if isinstance(value, Mapping):
        kept = {key: _shorten(value[key]) for key in list(value)[:KEPT_ITEMS]}
        return kept if len(kept) == len(value) else {**kept, "...": summary}
    items = [_shorten(item) for item in value[:KEPT_ITEMS]]
    return items if len(items) == len(value) else [*items, summary]
