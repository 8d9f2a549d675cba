"""Put the content of a message into one line, and find values in it. No text is escaped yet."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Iterator, Set
from functools import lru_cache
from itertools import islice

from demi.core.formatting import plural
from demi.core.message_content import read_hexadecimal

MAX_SCANNED_BYTES = 1 << 15
MAX_LEAVES = 400
MAX_DEPTH = 8
MAX_ITEMS = 6
MAX_FIELDS = 16
MAX_TEXT_CHARACTERS = 90
MAX_DUMPED_BYTES = 64
_PIECE = re.compile(rb"(?P<text>[ -~]{5,})|(?P<zeros>\0{2,})|(?:(?![ -~]{5}|\0\0).)+", re.S)
_TEXT = re.compile(rb"[ -~]{6,}")
_LONG_ID = re.compile(r"\b([0-9a-f]{6})[0-9a-f]{10,}\b")
_VARYING = re.compile(r"\b(?=\w*\d)\w+|(?<=\.)(?=\w*[a-z])(?=\w+[A-Z])\w{8,}")
"""Numbers, and the random parts of addresses such as `_INBOX.PaIxIOFx`."""


def list_leaves(content: object) -> list[tuple[str, object]]:
    """Return the first scalars of JSON data, each with the keys that lead to it."""

    def walk(value: object, path: str, depth: int) -> Iterator[tuple[str, object]]:
        if not isinstance(value, dict | list):
            yield path, value
        elif depth < MAX_DEPTH:
            items = value.items() if isinstance(value, dict) else (("", item) for item in value)
            for key, item in items:
                yield from walk(item, f"{path}/{key}" if key else path, depth + 1)

    return [*islice(walk(content, "", 0), MAX_LEAVES)]


@lru_cache(4096)
def mask_numbers(text: str) -> str:
    """Return a text with one `#` for each run of numbers and ids."""
    return re.sub(r"#(\W*#)+", "#", _VARYING.sub("#", text))


@lru_cache(256)
def _list_encodings(value: str) -> list[bytes]:
    encodings = [value.encode(errors="replace")]
    if value.isascii() and value.isdigit() and len(value) < 10:
        encodings += int(value).to_bytes(4, "big"), int(value).to_bytes(4, "little")
    return encodings


def find_values(leaf: object, values: Set[str]) -> list[str]:
    """Return which of some distinctive values a scalar holds: as text, in Base64 or as a binary integer."""
    if data := read_hexadecimal(leaf, MAX_SCANNED_BYTES):
        return sorted(one for one in values if any(form in data for form in _list_encodings(one)))
    text = str(leaf)[:MAX_SCANNED_BYTES]
    return sorted(
        one
        for one in values
        if (one in text and re.search(rf"(?<!\d)(?<!\d\.){re.escape(one)}(?!\d)", text))
        or b64encode(_list_encodings(one)[0]).decode() in text
    )


def dump_bytes(data: bytes, *, has_zeros: bool = False) -> str:
    """Return bytes in hexadecimal, with texts in quotes. Runs of zeros are `..`, unless `has_zeros`."""
    pieces = []
    for piece in _PIECE.finditer(data):
        if piece["text"]:
            pieces.append(f'"{piece[0].decode()}"')
        else:
            pieces.append(".." if piece["zeros"] and not has_zeros else piece[0].hex())
    return " ".join(pieces)


def format_opaque(data: bytes, size: int) -> str:
    """Return the size and the first bytes of a message that does not say what its fields are."""
    dump = dump_bytes(data[:MAX_DUMPED_BYTES])
    if size > MAX_DUMPED_BYTES:  # A text that is cut off must not look complete.
        dump = f"{dump[:-1]}..." if dump.endswith('"') else f"{dump} ..."
    return f"<{plural(size, 'byte')}: {dump}>"


def format_value(value: object, cited: Set[str], depth: int = 0) -> str:
    """Return JSON data as `term=3 entries=[{index=7}]`. Binary data shows only its size and one text."""
    if isinstance(value, dict | list) and depth >= MAX_DEPTH:
        return "..."
    if isinstance(value, dict):
        fields = ((key, item) for key, item in value.items() if item not in (None, "", [], {}))
        text = " ".join(
            f"{key}={format_value(item, cited, depth + 1)}"
            for key, item in islice(fields, MAX_FIELDS)
        )
        return f"{{{text}}}" if depth else text
    if isinstance(value, list):
        items = [format_value(item, cited, depth + 1) for item in value[:MAX_ITEMS]]
        if len(value) > MAX_ITEMS:
            items.append(f"+{len(value) - MAX_ITEMS}")
        return f"[{' '.join(items)}]" if depth else " ".join(filter(None, items))
    if b"\0" in (data := read_hexadecimal(value, MAX_SCANNED_BYTES)) or _TEXT.search(data):
        longest = max(_TEXT.findall(data), key=len, default=b"").decode()[:MAX_TEXT_CHARACTERS]
        found = " ".join(find_values(value, cited)) or longest
        return f"<{len(str(value)) // 2} bytes{f': {found}' if found else ''}>"
    text = "" if value is None else str(value)[:MAX_SCANNED_BYTES]
    text = _LONG_ID.sub(r"\1~", " ".join(text.split()))
    return text if len(text) <= MAX_TEXT_CHARACTERS else f"{text[:MAX_TEXT_CHARACTERS]}..."
