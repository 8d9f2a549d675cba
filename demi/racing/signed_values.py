"""Read the payload of a signed value.

A signature usually covers the second in which it was made. Whether two signatures of one payload are equal
then depends on the clock, so only the payload says anything about a race.
"""

from __future__ import annotations

import base64
import json
import re
import zlib

PAYLOAD_BYTES_MAX = 1 << 20
_SIGNATURE = r"[\w-]{27,}={0,6}"
_FORMATS = (
    re.compile(rf"eyJ[\w-]+\.(eyJ[\w-]+)\.{_SIGNATURE}", re.ASCII),  # JSON web tokens
    re.compile(rf"(\.?[\w-]+):\w{{5,10}}:{_SIGNATURE}", re.ASCII),  # Django
    re.compile(rf"(\.?[\w-]+)\.[\w-]{{6}}\.{_SIGNATURE}", re.ASCII),  # itsdangerous, and so Flask
)


def _match(text: str) -> re.Match[str] | None:
    return next(filter(None, (form.fullmatch(text) for form in _FORMATS)), None)


def signed_text(text: str) -> str | None:
    """Return the part of a signed value before its time and signature, or None for any other text."""
    match = _match(text)
    return match[1] if match else None


def signed_payload(text: str) -> object:
    """Return the JSON object or array that a text signs, or None if it is no such text."""
    match = _match(text)
    if match is None:
        return None
    try:
        data = base64.urlsafe_b64decode(match[1].lstrip(".") + "===")
        if match[1].startswith("."):  # Both libraries mark a compressed payload like this.
            data = zlib.decompressobj().decompress(data, PAYLOAD_BYTES_MAX)
        payload = json.loads(data)
    except ValueError, RecursionError, zlib.error:
        return None
    return payload if isinstance(payload, dict | list) else None
