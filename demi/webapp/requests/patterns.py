"""Make a short string that matches a regular expression."""

from __future__ import annotations

import importlib
import re
import string
from typing import Any

LENGTH_MAX = 10_000
_ALPHABET = (
    string.ascii_lowercase + "123456789" + string.ascii_uppercase + "0" + string.punctuation + " "
)
_CATEGORIES = {"DIGIT": r"\d", "SPACE": r"\s", "WORD": r"\w"}


def sample_pattern(pattern: str, variant: int, repeats: int = 1) -> str:
    """Return a string that probably matches; lookarounds are ignored, so the caller must check.

    Different variants give different strings where the pattern allows it. Open repetitions are taken
    `repeats` times.
    """
    # Python has no public parser for its regular expressions.
    tree = importlib.import_module("re._parser").parse(pattern)
    groups: dict[int, str] = {}

    def sample(nodes: Any) -> str:
        """Return a string that matches a sequence of parsed regular expression nodes."""
        return "".join(sample_node(str(code), argument) for code, argument in nodes)[:LENGTH_MAX]

    def sample_node(code: str, argument: Any) -> str:
        """Return a string that matches one parsed regular expression node."""
        if code == "LITERAL":
            return chr(argument)
        if code in ("ANY", "NOT_LITERAL", "IN"):
            allowed = _allowed(code, argument)
            return allowed[variant % len(allowed)]
        if code.endswith("_REPEAT"):
            least, most, nodes = argument
            return sample(nodes) * int(
                min(max(least, repeats if most > 1 else 0), most, LENGTH_MAX)
            )
        if code == "BRANCH":
            return sample(argument[1][variant % len(argument[1])])
        if code == "SUBPATTERN":
            groups[argument[0]] = text = sample(argument[-1])
            return text
        if code == "ATOMIC_GROUP":
            return sample(argument)
        return groups.get(argument, "") if code == "GROUPREF" else ""

    return sample(tree)


def _allowed(code: str, argument: Any) -> str:
    """Return some characters that a `.`, negated literal or character class matches."""
    if code != "IN":
        return _ALPHABET.replace(chr(argument), "") if code == "NOT_LITERAL" else _ALPHABET
    items = [(str(kind), value) for kind, value in argument]
    negated = items[0][0] == "NEGATE"
    found = "".join(
        character
        for character in _ALPHABET
        if any(_contains(kind, value, character) for kind, value in items) != negated
    )
    kind, value = items[0]
    return found or (chr(value[0]) if kind == "RANGE" else chr(value) if kind == "LITERAL" else "x")


def _contains(kind: str, value: Any, character: str) -> bool:
    """Return whether one item of a character class matches a character."""
    if kind == "RANGE":
        return bool(value[0] <= ord(character) <= value[1])
    if kind == "CATEGORY":
        matches = re.match(_CATEGORIES[str(value).rpartition("_")[2]], character) is not None
        return matches != ("_NOT_" in str(value))
    return kind == "LITERAL" and value == ord(character)
