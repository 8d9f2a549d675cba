"""List the forms in which a value of a workload appears in a message."""

from __future__ import annotations

import re
from base64 import b64encode


def list_encodings(value: int) -> list[bytes]:
    """Return a value as text, as a binary integer of either order, and within a text in base64."""
    text = str(value).encode()
    # The first and the last characters in base64 also depend on the neighbouring bytes.
    shifted = (b64encode(bytes(shift) + text)[first:end] for shift, first, end in _BASE64_CUTS)
    return [text, value.to_bytes(4, "big"), value.to_bytes(4, "little"), *shifted]


_BASE64_CUTS = (0, 0, 8), (1, 2, 9), (2, 3, 10)


def compile_shown_value(value: int) -> re.Pattern[str]:
    """Return what finds exactly this value in a payload, which shows binary data in hexadecimal."""
    binary = "|".join(one.hex() for one in list_encodings(value)[:3])
    return re.compile(rf"(?<!\d)(?<!\d\.){value}(?!\d)|{binary}")
