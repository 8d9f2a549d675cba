"""Compute with numbers of a fixed width."""

from __future__ import annotations

import math
import operator
import struct
from typing import Any, NamedTuple

from demi.debugger.line_watch.languages.problems import Invalid, NoValue

MAX_SHIFT = 4096
"""A longer shift gives the same bits in every type, and would only use up memory."""
_OPERATORS: dict[str, Any] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_BIT_OPERATORS: dict[str, Any] = {
    "&": operator.and_,
    "|": operator.or_,
    "^": operator.xor,
    "&^": lambda left, right: left & ~right,
    "<<": lambda left, right: left << min(right, MAX_SHIFT),
    ">>": operator.rshift,
}


class NumberType(NamedTuple):
    bits: int
    is_signed: bool = True
    is_float: bool = False

    def __str__(self) -> str:
        kind = "float" if self.is_float else "signed" if self.is_signed else "unsigned"
        return f"{self.bits} bits, {kind}"

    def wrap(self, value: Any) -> Any:
        """Return the nearest float, or the integer with the same low bits."""
        if self.is_float:
            try:
                code = "f" if self.bits == 32 else "d"
                return struct.unpack(code, struct.pack(code, float(value)))[0]
            except OverflowError:
                return math.inf if value > 0 else -math.inf
        lowest = -(1 << self.bits - 1) if self.is_signed else 0
        return (value - lowest) % (1 << self.bits) + lowest

    def require(self, value: Any) -> Any:
        """Like `wrap`, but raise NoValue if an integer does not fit."""
        if not self.is_float and self.wrap(value) != value:
            raise NoValue(f"{value} overflows its type ({self})")
        return self.wrap(value)

    def convert(self, value: Any) -> Any:
        """Return the result of a cast. Neither C nor Go defines it for a float that does not fit."""
        if self.is_float or isinstance(value, int):
            return self.wrap(value)
        if not math.isfinite(value):
            raise NoValue(f"{value} is no integer")
        return self.require(int(value))


BOOL = NumberType(1, is_signed=False)
INT32 = NumberType(32)
INT64 = NumberType(64)
UINT64 = NumberType(64, is_signed=False)
FLOAT32 = NumberType(32, is_float=True)
FLOAT64 = NumberType(64, is_float=True)


class Number(NamedTuple):
    """A computed value. In Go and Rust, one without a type takes it from its context."""

    value: Any
    type: NumberType | None
    is_constant: bool = False

    def __str__(self) -> str:
        if self.type == BOOL:
            return "true" if self.value else "false"
        if isinstance(self.value, int):
            return str(self.value)
        digits = 9 if self.type == FLOAT32 else 17  # as gdb prints a variable
        return f"{float(self.value):.{digits}g}"


def compute(symbol: str, left: Any, right: Any) -> Any:
    """Apply a binary operator without a limit on the width. Integers are divided towards zero."""
    if symbol in _OPERATORS:
        return _OPERATORS[symbol](left, right)
    if not (isinstance(left, int) and isinstance(right, int)):
        if symbol != "/":
            raise Invalid(f"demi computes {symbol} only for integers")
        return left / right if right else left * math.copysign(math.inf, right)
    if symbol in ("<<", ">>") and right < 0:
        raise NoValue("it shifts by a negative count")
    if symbol in _BIT_OPERATORS:
        return _BIT_OPERATORS[symbol](left, right)
    if not right:
        raise NoValue("Division by zero")
    quotient = abs(left) // abs(right) * (1 if (left < 0) == (right < 0) else -1)
    return quotient if symbol == "/" else left - quotient * right


def read_integer(digits: str, *, has_octal: bool = True) -> int:
    """Return the value of a literal without its suffix. In C and Go, a leading 0 makes it octal."""
    try:
        if digits[1:2].isalpha():
            return int(digits, 0)
        return int(digits, 8 if has_octal and digits[0] == "0" else 10)
    except ValueError:
        raise Invalid(f"{digits} is no number") from None
