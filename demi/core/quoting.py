"""Escape text from the system under test, so that all of it is visible and none of it acts as markup.

There is one function for each output format, and all build on `visible`. `demi/export` also passes
each format's whole output through `visible_lines`, which covers formats from plugins.

Control characters, line breaks, bidirectional and zero-width characters and lone surrogates are
written as Python escapes. Letters of every script are kept, with their combining marks and joiners.
"""

from __future__ import annotations

import json
import re
import unicodedata
from functools import lru_cache
from html import escape

LETTER, MARK, JOINER, HIDDEN = range(4)
MARKS_MAX = 8  # per letter; more would overlap the neighbouring lines
_JOINERS = "\u200c\u200d"
_FILLERS = "\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0"  # invisible letters and marks
_SCRIPTS = "\u0600"  # Arabic, the first script that needs joiners; those before it do not


@lru_cache(maxsize=4096)
def _classify(character: str) -> int:
    """Classify a character as a visible letter, a combining mark, a joiner or hidden."""
    if character in _JOINERS:
        return JOINER
    if not character.isprintable() or character in _FILLERS:
        return HIDDEN
    is_jamo = "\u1160" < character < "\u1200" or "\ud7b0" <= character < "\ud800"  # Hangul jamo
    return MARK if is_jamo or unicodedata.category(character)[0] == "M" else LETTER


def visible(text: str, ascii_only: bool = False) -> str:
    """Return `text` on one line, with every invisible character escaped."""
    if text.isascii() and text.isprintable():
        return text
    shown = []
    marks = MARKS_MAX  # marks since the last letter; none is allowed before the first
    for index, character in enumerate(text):
        kind = _classify(character) if not ascii_only or character.isascii() else HIDDEN
        if kind == JOINER and not _is_needed_joiner(text, index):
            kind = HIDDEN
        if kind == LETTER:
            marks = 0
        elif kind == HIDDEN or marks == MARKS_MAX:
            marks = MARKS_MAX
            character = character.encode("unicode_escape").decode("ascii")  # noqa: PLW2901
        else:
            marks += 1
        shown.append(character)
    return "".join(shown)


def _is_needed_joiner(text: str, index: int) -> bool:
    """Return whether the joiner at this index is between characters of a script or emoji that needs it."""
    sides = text[index - 1 : index] + text[index + 1 : index + 2]
    return len(sides) == 2 and all(
        neighbour >= _SCRIPTS and _classify(neighbour) < JOINER for neighbour in sides
    )


_LENGTH_PREFIX_SIZES = (4, 2, 8, 1)  # common sizes of a length prefix, in bytes
_HEXADECIMAL = re.compile(r"(?:[0-9a-f]{2})++")


def decode_length_prefixed(message: object) -> object:
    """Decode a length-prefixed message, which a trace stores as hexadecimal, into its text or JSON.

    Any other message is returned unchanged.
    """
    if not isinstance(message, str) or not _HEXADECIMAL.fullmatch(message):
        return message
    data = bytes.fromhex(message)
    for size in _LENGTH_PREFIX_SIZES:
        head = data[:size]
        body = data[size:]
        counts = {int.from_bytes(head, "big"), int.from_bytes(head, "little")}
        if body and not counts.isdisjoint((len(body), len(data))):
            try:
                text = body.decode()
                return (
                    json.loads(text) if text[0] in "{[" else text if text.isprintable() else message
                )
            except ValueError:  # neither text nor JSON
                return message
    return message


def visible_lines(text: str) -> str:
    """Apply `visible` to each line of a text, keeping the line breaks."""
    plain = text.replace("\n", "")
    return text if plain.isprintable() else "\n".join(map(visible, text.split("\n")))


def markup(text: str, *, lines: bool = False) -> str:
    """Escape text for HTML, SVG or XML, including attribute values. `lines` keeps its line breaks.

    `@` is escaped too, because it would mention a user when pasted into a ticket.
    """
    return escape(visible_lines(text) if lines else visible(text)).replace("@", "&#64;")


def markdown(text: str) -> str:
    """Return text as a Markdown code span, in which nothing is markup, a mention or a link."""
    text = visible(text)
    fence = "`" * (longest_fence(text) + 1)
    pad = " " if text.startswith("`") or text.endswith("`") else ""
    return f"{fence}{pad}{text}{pad}{fence}" if text else ""


def longest_fence(text: str) -> int:
    """Return the length of the longest run of backticks in a text. A fence around it must be longer."""
    return max(map(len, re.findall("`+", text)), default=0)


def dot(*lines: str) -> str:
    """Return a quoted Graphviz string that consists of these lines."""
    quoted = (visible(line).replace("\\", "\\\\").replace('"', '\\"') for line in lines)
    return '"' + "\\n".join(quoted) + '"'


_MERMAID = re.compile(r"[^\w .,()>=/+*→…-]", re.ASCII)


def mermaid(text: str) -> str:
    """Escape text for a Mermaid diagram, which has no quoting, by using numeric character references."""
    return _MERMAID.sub(lambda match: f"#{ord(match[0])};", visible(text))
