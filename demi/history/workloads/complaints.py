"""Name the complaint in a sentence of the user's checker, without the data of one run.

Two runs of one bug must get one name, although their sentences cite other values, keys and servers. So the
name consists of the words that stand in the checker's source as literal text.
"""

from __future__ import annotations

import ast
import re
from functools import lru_cache
from pathlib import Path
from zlib import crc32

from demi.core.invariant import HANG

MAX_NAME_CHARACTERS = 60
_PLACEHOLDER = re.compile(r"\{[^{}]*\}|%(?:\(\w+\))?[-#0-9.]*[a-z]")
_DATA = re.compile(r"""(?<!\w)(?:'[^']*'|"[^"]*")|[\[{].*[\]}]|\S*\d\S*""")
"""Quoted texts, collections, and words with a digit."""
_WORD = re.compile(r"[^\W\d_]+")


def name_complaint(sentence: str, source_file: str) -> str:
    """Return the key of a violation. Without literal text, it has the words that do not look like data."""
    is_literal = [False] * len(sentence)
    for phrase in _list_phrases(source_file):
        for found in re.finditer(re.escape(phrase), sentence):
            is_literal[found.start() : found.end()] = [True] * len(phrase)
    words = [one[0] for one in _WORD.finditer(sentence) if all(is_literal[one.start() : one.end()])]
    name = "-".join(words or _WORD.findall(_DATA.sub(" ", sentence)))
    # Only the key of an unmet obligation may end like that.
    if len(name) <= MAX_NAME_CHARACTERS and not name.endswith(HANG):
        return name
    return f"{name[: MAX_NAME_CHARACTERS - 5].rstrip('-')}-{crc32(name.encode()) & 0xFFFF:04x}"


@lru_cache(8)
def _list_phrases(source_file: str) -> tuple[str, ...]:
    """Return the texts of a file between their placeholders. A single word may be a key or a value."""
    try:
        tree = ast.parse(Path(source_file).read_bytes())
    except OSError, SyntaxError, ValueError:
        return ()
    constants = (node.value for node in ast.walk(tree) if isinstance(node, ast.Constant))
    texts = (text for text in constants if isinstance(text, str) and " " in text)
    return tuple(part for text in texts for part in _PLACEHOLDER.split(text) if _WORD.search(part))
