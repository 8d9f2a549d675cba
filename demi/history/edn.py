"""Parse the subset of EDN that Jepsen histories use.

Keywords and symbols become strings without the colon, lists and vectors become tuples, `#tag value`
becomes the value, and `#_ form` is discarded. Nothing is evaluated.
"""

from __future__ import annotations

import re
from typing import Any

from demi.core.errors import TraceError
from demi.history.operations import hashable

DEPTH_MAX = 100  # real histories nest about four levels deep
_TOKEN = re.compile(
    r"""(?:[\s,]+|;[^\n]*)*(?:(?P<atom>[^\s,;"\[\](){}\\\#][^\s,;"\[\](){}]*)|(?P<open>\#\{|[\[({])
    |(?P<close>[\])}])|(?P<skip>\#_)|(?P<tag>\#[A-Za-z][\w.\-/]*)|(?P<string>"(?:\\.|[^"\\])*")
    |(?P<char>\\(?:\w+|\S))|(?P<end>\Z)|(?P<wrong>.))""",
    re.X | re.S,
)
_PAIRS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
ATOMS_MAX = 10_000  # the size of the cache of parsed atoms
_WORDS: dict[str, object] = {"nil": None, "true": True, "false": False}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-3]?[0-7]{1,2}|.)", re.S)
_CHARACTERS = {
    "newline": "\n",
    "space": " ",
    "tab": "\t",
    "return": "\r",
    "backspace": "\b",
    "formfeed": "\f",
}
_SKIP = object()


def read_forms(text: str, limit: int = 0) -> list[tuple[int, Any]]:
    """Return the line number and value of each top-level form, or of the first `limit` if that is not 0.

    Raises TraceError, naming the line, if the text is not valid EDN.
    """
    return _Reader(text).forms(limit)


def read_elements(text: str) -> list[tuple[int, Any]]:
    """Like `read_forms`, but a top-level vector or list stands for its elements, each with its line."""
    reader = _Reader(text)
    elements: list[tuple[int, Any]] = []
    for line, form in reader.forms(0):
        if isinstance(form, tuple) and form:
            elements += zip(reader.element_lines[id(form)], form, strict=True)
        elif form != ():
            elements.append((line, form))
    return elements


class _Reader:
    """A parser for one EDN text, which tracks line numbers for error messages."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._line = 1
        self._counted = 0
        self._atoms: dict[str, object] = dict(_WORDS)  # histories repeat the same few atoms
        self.element_lines: dict[int, list[int]] = {}
        """The lines of the elements of each top-level vector or list, by its identity."""

    def forms(self, limit: int) -> list[tuple[int, object]]:
        """Parse with an explicit stack, so that deep nesting cannot overflow Python's."""
        top: list[object] = []
        line_numbers: list[int] = []
        stack: list[tuple[str, list[object], int]] = []
        offsets: list[int] = []  # of the elements of the current top-level form
        parts = top
        elements = top
        atoms = self._atoms
        for match in _TOKEN.finditer(self._text):
            kind = match.lastgroup or ""
            offset = match.start(kind)
            if kind == "atom":
                word = match["atom"]
                value = atoms[word] if word in atoms else self._parse_atom(word)
            elif kind == "open":
                stack.append((match["open"], parts, offset))
                parts = []
                if len(stack) > DEPTH_MAX:
                    raise self.syntax_error(
                        f"the values are nested more than {DEPTH_MAX} levels deep", offset
                    )
                continue
            elif kind == "close":
                value, parts, offset = self._close_collection(match["close"], stack, parts, offset)
            elif kind in ("tag", "end"):  # the value of a tagged form is the form
                continue
            else:
                value = self._parse_rare_token(kind, match[kind], offset)
            parts.append(value)
            if len(stack) == 1:
                offsets.append(offset)
                elements = parts
            elif not stack:
                line_numbers.append(self._line_at(offset))
                self._note_lines(value, elements, offsets)
                offsets = []
                if len(top) == limit:
                    break
        if stack:
            raise self.syntax_error(f"{stack[-1][0]!r} is not closed", stack[-1][2])
        return [(line_numbers[index], top[index]) for index in _kept_indices(top)]

    def _note_lines(self, form: object, elements: list[object], offsets: list[int]) -> None:
        if isinstance(form, tuple) and form:
            lines = [self._line_at(offsets[index]) for index in _kept_indices(elements)]
            self.element_lines[id(form)] = lines

    def _close_collection(
        self,
        mark: str,
        stack: list[tuple[str, list[object], int]],
        parts: list[object],
        offset: int,
    ) -> tuple[object, list[object], int]:
        """Close a collection, and return its value, its parent's items and its start position."""
        if not stack or _PAIRS[stack[-1][0]] != mark:
            raise self.syntax_error(f"{mark!r} has no matching opening bracket", offset)
        kind, parent, start = stack.pop()
        return self._build_collection(kind, parts, offset), parent, start

    def _parse_rare_token(self, kind: str, text: str, offset: int) -> object:
        """Return the value of a string, character or discard token. These are rare in histories."""
        if kind == "wrong":
            raise self.syntax_error("this is not EDN", offset)
        if kind == "skip":
            return _SKIP
        if kind == "string":
            return _ESCAPE.sub(_unescape, text[1:-1]) if "\\" in text else text[1:-1]
        return _CHARACTERS.get(text[1:]) or _ESCAPE.sub(_unescape, text)

    def _line_at(self, position: int) -> int:
        """Return the line number of a position. Successive positions must not decrease."""
        self._line += self._text.count("\n", self._counted, position)
        self._counted = position
        return self._line

    def _build_collection(self, kind: str, parts: list[object], position: int) -> object:
        """Build a set, tuple or dictionary from the parsed items of a collection."""
        parts = _without_skipped(parts)
        if kind == "#{":
            return frozenset(hashable(part) for part in parts)
        if kind != "{":
            return tuple(parts)
        if len(parts) % 2:
            raise self.syntax_error("a map has a key without a value", position)
        try:
            return dict(zip(parts[::2], parts[1::2], strict=True))
        except TypeError:  # a key that is a map
            return {
                hashable(key): value for key, value in zip(parts[::2], parts[1::2], strict=True)
            }

    def _parse_atom(self, text: str) -> object:
        """Convert an atom to an integer, a float or a name, and cache the result."""
        if re.fullmatch(r"[+-]?\d{1,400}N?", text):
            value: Any = int(text.removesuffix("N"))
        elif re.fullmatch(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?M?", text):
            value = float(text.removesuffix("M"))
        else:
            value = text.removeprefix(":")
        if len(self._atoms) < ATOMS_MAX:
            self._atoms[text] = value
        return value

    def syntax_error(self, what: str, position: int) -> TraceError:
        """Return a syntax error for this position."""
        line = self._text.count("\n", 0, position) + 1
        return TraceError(what, where=f"line {line}", remedy="correct or remove that line")


def _unescape(match: re.Match[str]) -> str:
    """Decode an escape such as `\\n`, `\\u00fc` or octal `\\101`. Other characters stand for themselves."""
    escape = match[1]
    if len(escape) == 5:
        return chr(int(escape[1:], 16))
    return chr(int(escape, 8)) if escape[0] in "01234567" else _ESCAPES.get(escape, escape)


def _without_skipped(values: list[object]) -> list[object]:
    """Return the values without each `#_` marker and the form that follows it."""
    return [values[index] for index in _kept_indices(values)] if _SKIP in values else values


def _kept_indices(values: list[object]) -> list[int]:
    """Return the indices of the values that no `#_` discards."""
    kept: list[int] = []
    skip = 0
    for index, value in enumerate(values):
        if value is _SKIP:
            skip += 1
        elif skip:
            skip -= 1
        else:
            kept.append(index)
    return kept
