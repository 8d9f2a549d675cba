"""Read the name of a function from a symbol in Rust's mangling v0.

Names have no generic arguments, so all instances of a function share one. Apart from a leading `<`, each
begins with the crate that defines the function, by which callers tell a program from its libraries.
"""

from __future__ import annotations

import re
import string
from collections.abc import Callable

_DIGITS = string.digits + string.ascii_lowercase + string.ascii_uppercase
_NUMBER = re.compile(r"([0-9a-zA-Z]*)_")
_NAME = re.compile(r"(?:s[0-9a-zA-Z]*_)?(u?)(0|[1-9]\d*)_?")
_BASIC_TYPES = {
    **{"a": "i8", "s": "i16", "l": "i32", "x": "i64", "n": "i128", "i": "isize"},
    **{"h": "u8", "t": "u16", "m": "u32", "y": "u64", "o": "u128", "j": "usize"},
    **{"b": "bool", "c": "char", "d": "f64", "f": "f32", "e": "str"},
    **{"u": "()", "v": "...", "z": "!", "p": "_"},
}
_POINTERS = {"R": "&", "Q": "&mut ", "P": "*const ", "O": "*mut "}
_GENERATED = {"C": "{closure}", "S": "{shim}"}


def read_rust_name(symbol: str) -> str:
    """Return the qualified name in a symbol that begins with `_R`, or the symbol if it has none."""
    try:
        return _Reader(symbol.removeprefix("_R")).read_path()
    except LookupError, ValueError, RecursionError:
        return symbol


class _Reader:
    """Reads a symbol from left to right. Raises LookupError or ValueError if it is malformed."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._earlier: dict[int, str] = {}
        """The paths and types so far by their positions, to which later ones refer."""

    def _take(self) -> str:
        self._at += 1
        return self._text[self._at - 1]

    def _accept(self, tag: str) -> bool:
        is_next = self._text[self._at] == tag
        self._at += is_next
        return is_next

    def _match(self, pattern: re.Pattern[str]) -> re.Match[str]:
        found = pattern.match(self._text, self._at)
        if found is None:
            raise ValueError(self._text)
        self._at = found.end()
        return found

    def _read_number(self) -> int:
        digits = self._match(_NUMBER)[1]
        number = 0
        for digit in digits:
            number = number * len(_DIGITS) + _DIGITS.index(digit)
        return number + bool(digits)

    def _skip_number(self, tag: str) -> None:
        """Skip an optional lifetime (L), binder (G) or disambiguator (s)."""
        if self._accept(tag):
            self._match(_NUMBER)

    def _skip_list(self, read: Callable[[], object]) -> None:
        while not self._accept("E"):
            read()

    def _read_name(self) -> str:
        is_encoded, length = self._match(_NAME).groups()
        name = self._text[self._at : self._at + int(length)]
        self._at += int(length)
        if len(name) < int(length):
            raise ValueError(self._text)
        return "-".join(name.rsplit("_", 1)).encode().decode("punycode") if is_encoded else name

    def read_path(self) -> str:
        """Return the path that comes next."""
        start = self._at
        match tag := self._take():
            case "C":
                path = self._read_name()
            case "N":
                space = self._take()
                parent = self.read_path()
                name = self._read_name()
                name = _GENERATED.get(space, name)
                path = f"{parent}::{name}" if name else parent
            case "M" | "X":
                path = self._read_impl(has_trait=tag == "X")
            case "Y":  # The trait itself provides this method.
                self._read_type()
                path = self.read_path()
            case "I":
                path = self.read_path()
                if start:  # Nothing of the name follows the function's own arguments.
                    self._skip_list(self._skip_argument)
            case "B":
                path = self._earlier[self._read_number()]
            case _:
                raise ValueError(self._text)
        self._earlier[start] = path
        return path

    def _read_impl(self, *, has_trait: bool) -> str:
        """Name an `impl` block by its type, or by its module if that type is another crate's."""
        self._skip_number("s")
        module = self.read_path()
        subject = self._read_type()
        trait = self.read_path() if has_trait else ""
        if subject.startswith(module.partition("::")[0] + "::"):
            return f"<{subject} as {trait}>" if trait else subject
        return f"{module}::<impl {trait} for {subject}>" if trait else f"{module}::<impl {subject}>"

    def _read_type(self) -> str:
        start = self._at
        match tag := self._take():
            case _ if tag in _BASIC_TYPES:
                name = _BASIC_TYPES[tag]
            case _ if tag in _POINTERS:
                self._skip_number("L")
                name = _POINTERS[tag] + self._read_type()
            case "S":
                name = f"[{self._read_type()}]"
            case "A":
                name = f"[{self._read_type()}; _]"
                self._skip_constant()
            case "T":
                name = "(..)"
                self._skip_list(self._read_type)
            case "F":
                name = "fn(..)"
                self._skip_signature()
            case "D":
                self._skip_number("G")
                name = "dyn" if self._text[self._at] == "E" else f"dyn {self._read_bound()}"
                self._skip_list(self._read_bound)
                self._skip_number("L")
            case _:
                self._at = start
                return self.read_path()
        self._earlier[start] = name
        return name

    def _skip_signature(self) -> None:
        self._skip_number("G")
        self._accept("U")
        if self._accept("K") and not self._accept("C"):
            self._read_name()
        self._skip_list(self._read_type)
        self._read_type()

    def _read_bound(self) -> str:
        """Return a trait of a `dyn` type, without its associated types."""
        trait = self.read_path()
        while self._accept("p"):
            self._read_name()
            self._skip_argument()
        return trait

    def _skip_argument(self) -> None:
        if self._accept("L"):
            self._match(_NUMBER)
        elif self._accept("K"):
            self._skip_constant()
        else:
            self._read_type()

    def _skip_field(self) -> None:
        self._read_name()
        self._skip_constant()

    def _skip_constant(self) -> None:
        match self._take():
            case "p":
                pass
            case "R" | "Q":
                self._skip_constant()
            case "A" | "T":
                self._skip_list(self._skip_constant)
            case "V":
                self.read_path()
                if self._accept("S"):
                    self._skip_list(self._skip_field)
                elif self._take() == "T":
                    self._skip_list(self._skip_constant)
            case _:  # A back reference and a value of a basic type both end with an underscore.
                self._match(_NUMBER)
