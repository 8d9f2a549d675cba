"""Name the characters that a reader of a file cannot see, and that therefore make a refusal puzzling."""

from __future__ import annotations

import re
import unicodedata

BYTE_ORDER_MARK = "\ufeff"
_CHARACTERS = "\xa0\xad\u2000-\u200f\u2028-\u202f\u205f\u2060\u3000\ufeff"
_INVISIBLE = re.compile(
    rf"[{_CHARACTERS}]|\\(xa[0d]|u200[0-9a-f]|u202[89a-f]|u205f|u2060|u3000|ufeff)"
)
"""Such a character, or the escape by which a message quotes it."""


def advise_on_invisible(text: str) -> str:
    """Return what to do about the first invisible character in a text, or "" if it has none."""
    found = _INVISIBLE.search(text)
    if found is None:
        return ""
    character = chr(int(found[1][1:], 16)) if found[1] else found[0]
    if character == BYTE_ORDER_MARK:
        return (
            "delete the invisible byte-order mark (U+FEFF), which joining two files leaves behind"
        )
    name = unicodedata.name(character).lower()
    return f"delete the invisible {name} (U+{ord(character):04X}), or type a plain space"


def advise_on_line(text: str, number: int) -> str:
    """Return the remedy for a syntax error at a line, counted from 1. A parser may notice one a line late."""
    lines = text.split("\n")
    for suspect in number, number - 1:
        # An escape in the file itself is visible.
        line = "".join(lines[suspect - 1 : suspect]).replace("\\", "")
        if advice := advise_on_invisible(line):
            return f"in line {suspect}, {advice}"
    return "correct that line"
