"""Find the bytes and the type of a message in the JSON form that a trace has of it."""

from __future__ import annotations

import re

BODY_KEYS = "data", "body", "payload"
"""Where framings put what their protocol carries."""
_TYPE_KEYS = "type", "Type", "op", "method", "cmd", "class"
_HEXADECIMAL = re.compile(r"(?:[0-9a-f]{2})++")
_CONTROL_BYTE = re.compile(rb"[\0-\x1f]")
_HTTP_CHUNK = re.compile(rb"([0-9a-f]{1,8})\r\n(.+)\r\n", re.S)
MAX_NAME_CHARACTERS = 40
REPLACEMENT = "\N{REPLACEMENT CHARACTER}"
_WORD = re.compile(rf"[^{REPLACEMENT}]{{4}}")


def read_hexadecimal(value: object, max_bytes: int) -> bytes:
    """Return the first bytes that a value stands for, or none if it is rather a number or a word."""
    if not isinstance(value, str) or not _HEXADECIMAL.fullmatch(value, 0, 2 * max_bytes):
        return b""
    if len(value) <= 20 and value.isdigit() and not value.startswith("0"):
        return b""
    data = bytes.fromhex(value[: 2 * max_bytes])
    return data if _CONTROL_BYTE.search(data) else b""


def find_binary(payload: object, max_bytes: int) -> bytes:
    """Return the first bytes of a binary message or of its binary body, and otherwise none."""
    if isinstance(payload, dict):
        payload = next((payload[key] for key in BODY_KEYS if key in payload), None)
    return read_hexadecimal(payload, max_bytes)


def without_chunk_header(data: bytes) -> bytes:
    """Return what one chunk of a streamed HTTP response holds, and any other bytes as they are."""
    chunk = _HTTP_CHUNK.fullmatch(data)
    return chunk[2] if chunk and int(chunk[1], 16) == len(chunk[2]) else data


def find_type_field(content: object) -> tuple[str, str]:
    """Return the key and the value by which a message names its own type, or two empty strings."""
    if isinstance(content, dict):
        for key in _TYPE_KEYS:
            if isinstance(content.get(key), str):
                return key, content[key][:MAX_NAME_CHARACTERS]
    return "", ""


def show_invalid_text(data: bytes) -> str:
    """Return bytes that are no UTF-8 in hexadecimal, or "" for valid text and for data with a null byte.

    If they have words, only the invalid bytes are escaped. So a secret among them can still be masked.
    """
    if data.isascii() or b"\0" in data:
        return ""
    text = data.decode(errors="replace")
    if text.encode() == data:
        return ""
    return (
        data.decode(errors="backslashreplace").rstrip("\r\n") if _WORD.search(text) else data.hex()
    )
