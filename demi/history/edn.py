"""EDN, as histories use it: nil, booleans, numbers, strings, characters, lists, vectors, sets and maps.

Keywords and symbols are texts, without the colon; `#tag value` is the value, `#_ form` is left out, and `;`
begins a comment.  Nothing is evaluated.
"""

from __future__ import annotations

import re
from typing import Any

from demi.core.errors import TraceError
from demi.history.operations import hashable

DEPTH_MAX = 100  # histories nest four levels; endless nesting is an attack
_TOKEN = re.compile(
    r"""(?:[\s,]+|;[^\n]*)*(?:(?P<atom>[^\s,;"\[\](){}\\\#][^\s,;"\[\](){}]*)|(?P<open>\#\{|[\[({])
    |(?P<close>[\])}])|(?P<skip>\#_)|(?P<tag>\#[A-Za-z][\w.\-/]*)|(?P<string>"(?:\\.|[^"\\])*")
    |(?P<char>\\(?:\w+|\S))|(?P<end>\Z)|(?P<wrong>.))""",
    re.X | re.S,
)
_PAIRS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
ATOMS_MAX = 10_000  # words that are remembered with their values
_WORDS: dict[str, Any] = {"nil": None, "true": True, "false": False}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-3]?[0-7]{1,2}|.)", re.S)
_CHARACTERS = {
    "newline": "\n", "space": " ", "tab": "\t", "return": "\r", "backspace": "\b", "formfeed": "\f",
}  # fmt: skip
_SKIP = object()


def read_forms(text: str, most: int = 0) -> list[tuple[int, Any]]:
    """[(line, value)] of the first `most` forms at the top, 0 for all.  Raises TraceError naming the line."""
    return _Reader(text).forms(most)


class _Reader:
    def __init__(self, text: str) -> None:
        self._text = text
        self._line, self._counted = 1, 0
        self._atoms: dict[str, Any] = dict(_WORDS)  # histories say the same words again and again

    def forms(self, most: int) -> list[tuple[int, Any]]:
        """An explicit stack, so that nesting never recurses."""
        top: list[Any] = []
        places: list[int] = []
        stack: list[tuple[str, list[Any], int]] = []
        parts, atoms = top, self._atoms
        for match in _TOKEN.finditer(self._text):
            kind = match.lastgroup or ""
            at = match.start(kind)
            if kind == "atom":
                word = match["atom"]
                value = atoms[word] if word in atoms else self._atom(word)
            elif kind == "open":
                stack.append((match["open"], parts, at))
                parts = []
                if len(stack) > DEPTH_MAX:
                    raise self.fault(f"nested deeper than {DEPTH_MAX}", at)
                continue
            elif kind == "close":
                value, parts, at = self._closed(match["close"], stack, parts, at)
            elif kind in ("tag", "end"):  # the value of a tagged form is the form
                continue
            else:
                value = self._other(kind, match[kind], at)
            parts.append(value)
            if not stack:
                places.append(self._line_at(at))
                if len(top) == most:
                    break
        if stack:
            raise self.fault(f"{stack[-1][0]!r} is not closed", stack[-1][2])
        return [(places[at], top[at]) for at in _kept(top)]

    def _closed(
        self, mark: str, stack: list[tuple[str, list[Any], int]], parts: list[Any], at: int
    ) -> tuple[Any, list[Any], int]:
        """The value that ends here, what it is a part of, and where it began."""
        if not stack or _PAIRS[stack[-1][0]] != mark:
            raise self.fault(f"{mark!r} closes nothing", at)
        kind, above, began = stack.pop()
        return self._made(kind, parts, at), above, began

    def _other(self, kind: str, text: str, at: int) -> Any:
        """What is rare in histories."""
        if kind == "wrong":
            raise self.fault("this is not EDN", at)
        if kind == "skip":
            return _SKIP
        if kind == "string":
            return _ESCAPE.sub(_escaped, text[1:-1]) if "\\" in text else text[1:-1]
        return _CHARACTERS.get(text[1:]) or _ESCAPE.sub(_escaped, text)

    def _line_at(self, position: int) -> int:
        """The line of a position that is not before the last one."""
        self._line += self._text.count("\n", self._counted, position)
        self._counted = position
        return self._line

    def _made(self, kind: str, parts: list[Any], position: int) -> Any:
        parts = _without_skipped(parts)
        if kind == "#{":
            return frozenset(hashable(part) for part in parts)
        if kind != "{":
            return tuple(parts)
        if len(parts) % 2:
            raise self.fault("a map with a key and no value", position)
        try:
            return dict(zip(parts[::2], parts[1::2], strict=True))
        except TypeError:  # a key that is a map
            return {
                hashable(key): value for key, value in zip(parts[::2], parts[1::2], strict=True)
            }

    def _atom(self, text: str) -> Any:
        if re.fullmatch(r"[+-]?\d{1,400}N?", text):
            value: Any = int(text.removesuffix("N"))
        elif re.fullmatch(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?M?", text):
            value = float(text.removesuffix("M"))
        else:
            value = text.removeprefix(":")
        if len(self._atoms) < ATOMS_MAX:
            self._atoms[text] = value
        return value

    def fault(self, what: str, position: int) -> TraceError:
        """An error at that position."""
        line = self._text.count("\n", 0, position) + 1
        return TraceError(what, where=f"line {line}", remedy="correct or remove that line")


def _escaped(match: re.Match[str]) -> str:
    """`\\n`, `\\u00fc` or `\\101`, which is octal; any other character stands for itself."""
    told = match[1]
    if len(told) == 5:
        return chr(int(told[1:], 16))
    return chr(int(told, 8)) if told[0] in "01234567" else _ESCAPES.get(told, told)


def _without_skipped(values: list[Any]) -> list[Any]:
    """Without `#_` and the form behind each."""
    return [values[at] for at in _kept(values)] if _SKIP in values else values


def _kept(values: list[Any]) -> list[int]:
    """The positions of what `#_` does not leave out."""
    kept: list[int] = []
    skip = 0
    for at, value in enumerate(values):
        if value is _SKIP:
            skip += 1
        elif skip:
            skip -= 1
        else:
            kept.append(at)
    return kept
