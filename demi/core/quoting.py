"""Texts of a system under test on their way to people: all of each is visible, and none of it is markup.

A picture, a page and a ticket differ only in how they mark text as text, so here is one
function for each, all over `visible`, which no format may leave out.  What a format has written passes
`visible_lines` as a whole once more (`demi/export`), also if it comes from another package.

Control characters, line breaks, bidirectional and zero-width characters and lone surrogates are written as
Python escapes.  Letters of every script stay as they are, with their marks and joiners.

Not here: how much of a text is shown (`demi/render/cells.py`), files that programs read.
"""

from __future__ import annotations

import json
import re
import unicodedata
from functools import lru_cache
from html import escape
from typing import Any

LETTER, MARK, JOINER, HIDDEN = range(4)
MARKS_MAX = 8  # behind one letter: more only cover the lines above and below
_JOINERS = "\u200c\u200d"
_FILLERS = "\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0"  # letters and marks that nobody sees
_SCRIPTS = "\u0600"  # Arabic, the first script that needs joiners; those before it do not


@lru_cache(maxsize=4096)
def _kind(character: str) -> int:
    if character in _JOINERS:
        return JOINER
    if not character.isprintable() or character in _FILLERS:
        return HIDDEN
    behind = "\u1160" < character < "\u1200" or "\ud7b0" <= character < "\ud800"  # Hangul by parts
    return MARK if behind or unicodedata.category(character)[0] == "M" else LETTER


def visible(text: str, ascii_only: bool = False) -> str:
    """`text` on one line, all of it visible."""
    if text.isascii() and text.isprintable():
        return text
    shown = []
    marks = MARKS_MAX  # behind the last letter; none may follow where there is none
    for at, character in enumerate(text):
        kind = _kind(character) if not ascii_only or character.isascii() else HIDDEN
        if kind == JOINER and not _joins(text, at):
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


def _joins(text: str, at: int) -> bool:
    """Does the joiner stand where a script or an emoji needs one?"""
    sides = text[at - 1 : at] + text[at + 1 : at + 2]
    return len(sides) == 2 and all(one >= _SCRIPTS and _kind(one) < JOINER for one in sides)


_PREFIXES = (4, 2, 8, 1)  # bytes of a length, as protocols have them
_HEXADECIMAL = re.compile(r"(?:[0-9a-f]{2})+")


def spoken(message: Any) -> Any:
    """What a message says: without the length before it, which is why a trace has its text in hexadecimal.

    `0000000d7b226964223a317d` reads `{id: 1}`; all else stays as it is.
    """
    if not isinstance(message, str) or not _HEXADECIMAL.fullmatch(message):
        return message
    data = bytes.fromhex(message)
    for size in _PREFIXES:
        head, body = data[:size], data[size:]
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
    """Several lines, each of which is visible; the breaks between them stay."""
    plain = text.replace("\n", "")
    return text if plain.isprintable() else "\n".join(map(visible, text.split("\n")))


def markup(text: str, *, lines: bool = False) -> str:
    """In HTML, SVG and XML, also within quotes.  An @ in a ticket's markup would call somebody.

    lines: the breaks between its lines are ours, and stay.
    """
    return escape(visible_lines(text) if lines else visible(text)).replace("@", "&#64;")


def markdown(text: str) -> str:
    """In Markdown: a code span, where nothing is markup, a mention or a link; "" for no text."""
    text = visible(text)
    fence = "`" * (longest_fence(text) + 1)
    pad = " " if text.startswith("`") or text.endswith("`") else ""
    return f"{fence}{pad}{text}{pad}{fence}" if text else ""


def longest_fence(text: str) -> int:
    """The longest run of backticks in a text; the fence around it must be longer."""
    return max(map(len, re.findall("`+", text)), default=0)


def dot(*lines: str) -> str:
    """In a file for Graphviz: a string of these lines."""
    quoted = (visible(line).replace("\\", "\\\\").replace('"', '\\"') for line in lines)
    return '"' + "\\n".join(quoted) + '"'


_MERMAID = re.compile(r"[^\w .,()>=/+*→…-]", re.ASCII)


def mermaid(text: str) -> str:
    """In a diagram of Mermaid, which knows no quotes: all but plain characters by their numbers."""
    return _MERMAID.sub(lambda match: f"#{ord(match[0])};", visible(text))
