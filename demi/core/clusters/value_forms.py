"""List the forms in which a value of a workload appears in a message or a file."""

from __future__ import annotations

import re
from base64 import b64encode
from functools import lru_cache

LONGEST_FORM_BYTES = 20


def list_encodings(value: int) -> list[bytes]:
    """Return a value as text, as a binary integer of either order, and within a text in base64."""
    text = str(value).encode()
    # The first and the last characters in base64 also depend on the neighbouring bytes.
    shifted = (b64encode(bytes(shift) + text)[first:end] for shift, first, end in _BASE64_CUTS)
    return [text, value.to_bytes(4, "big"), value.to_bytes(4, "little"), *shifted]


_BASE64_CUTS = (0, 0, 8), (1, 2, 9), (2, 3, 10)


def shows_value(value: int, data: bytes) -> bool:
    """Return whether some bytes have exactly this value in one of its usual forms."""
    return any(form.search(data) for form in _compile_forms(value))


@lru_cache(256)
def _compile_forms(value: int) -> list[re.Pattern[bytes]]:
    """Each form begins with a literal, for which a pattern is searched many times faster."""
    text, big_endian, little_endian, *_ = list_encodings(value)
    forms = [*map(re.escape, (big_endian, little_endian, text.hex().encode()))]
    # A key may end in a digit, and a length may look like one. A date or a fraction has more of them.
    forms.append(text + rb"(?<!\d{9})(?<!\d\.\d{6})(?<!\d\.\d{7})(?<!\d\.\d{8})(?!\d\d)")
    for shift, first, _ in _BASE64_CUTS:
        # The last character tells neighbouring values apart, but also depends on the byte that follows.
        end = -(-8 * (shift + len(text)) // 6)
        encoded = {b64encode(bytes([0] * shift + [*text, byte, 0])) for byte in range(0, 256, 4)}
        endings = bytes(sorted({one[end - 1] for one in encoded}))
        forms.append(re.escape(min(encoded)[first : end - 1]) + b"[%s]" % re.escape(endings))
    return [*map(re.compile, forms)]


def compile_shown_value(value: int) -> re.Pattern[str]:
    """Return what finds exactly this value in a payload, which shows binary data in hexadecimal."""
    binary = "|".join(one.hex() for one in list_encodings(value)[:3])
    return re.compile(rf"(?<!\d)(?<!\d\.){value}(?!\d)|{binary}")
