"""The rules of Rust, on a system whose `usize` has 64 bits."""

from __future__ import annotations

import math
import re
from typing import Any

from demi.debugger.line_watch.languages.evaluation import Elements, read_character
from demi.debugger.line_watch.languages.inference import InferringEvaluation
from demi.debugger.line_watch.languages.numbers import (
    BOOL,
    FLOAT32,
    FLOAT64,
    INT32,
    INT64,
    UINT64,
    Number,
    NumberType,
    compute,
    read_integer,
)
from demi.debugger.line_watch.languages.problems import Invalid, NoValue
from demi.debugger.line_watch.languages.syntax import COMPARISONS, Node

_CONSTANTS = {"true": Number(1, BOOL), "false": Number(0, BOOL)}
_TYPES = {
    **{f"i{bits}": NumberType(bits) for bits in (8, 16, 32, 64, 128)},
    **{f"u{bits}": NumberType(bits, is_signed=False) for bits in (8, 16, 32, 64, 128)},
    "isize": INT64,
    "usize": UINT64,
    "f32": FLOAT32,
    "f64": FLOAT64,
}
_LITERAL = re.compile(r"(0x[\da-fA-F]+|.+?)([iu](?:8|16|32|64|128|size)|f32|f64)?")
_STRINGS = "&str", "&mut str", "alloc::string::String"
_PATH_TO_BUFFER = "buf", "inner", "ptr", "pointer", "__0"
"""The fields between a `Vec` and its pointer. Which of them exist depends on the version of Rust."""


class RustEvaluation(InferringEvaluation):
    default_integer = INT32

    # ---- names and literals

    def _evaluate_name(self, node: Node, context: NumberType | None) -> Any:
        for symbol in self._list_locals(node.text):  # Each `let` begins a block of its own.
            return self._read_symbol(symbol)
        return _CONSTANTS.get(node.text) or self._ask_gdb(node.text)

    def _complete_variant(self, node: Node, other: Node) -> Node:
        """Give a name such as `Role::Leader` the whole path of what it is compared with, as gdb needs."""
        if node.kind != "name" or "::" not in node.text or "::" in other.text:
            return node
        compared = self.evaluate(other)
        variants = compared.type.fields() if self._is(compared, "ENUM") else []
        paths = (variant.name for variant in variants if variant.name.endswith(f"::{node.text}"))
        return node._replace(text=next(paths, node.text))

    def _evaluate_number(self, node: Node, context: NumberType | None) -> Any:
        match = _LITERAL.fullmatch(node.text.replace("_", ""))
        assert match is not None
        kind = _TYPES.get(match[2], context)
        if re.fullmatch(r"\d+\.\d*|[\d.]+[eE][-+]?\d+", match[1]):
            kind = kind if kind is None or kind.is_float else FLOAT64
            return Number(kind.wrap(float(match[1])) if kind else float(match[1]), kind)
        value = read_integer(match[1], has_octal=False)
        return Number(kind.wrap(value) if kind and kind.is_float else value, kind)

    def _evaluate_character(self, node: Node, context: NumberType | None) -> Any:
        return Number(read_character(node.text), _TYPES["u8" if node.text[0] == "b" else "u32"])

    # ---- operators

    def _evaluate_operand(self, node: Node, context: NumberType | None) -> Any:
        return self._follow_references(self.evaluate(node, context))

    def _follow_references(self, operand: Any) -> Any:
        """Return what an operator applies to. Rust computes with references, but not with raw pointers."""
        while self._is(operand, "PTR"):
            operand = self._get_item(operand, 0)
        return operand

    def _evaluate_binary(self, node: Node, context: NumberType | None) -> Any:
        if node.text in COMPARISONS:
            operands = map(self._complete_variant, node.operands, reversed(node.operands))
            node = node._replace(operands=tuple(operands))
            sides = [self.evaluate(operand) for operand in node.operands]
            # Rust compares references by their values and raw pointers by their addresses. gdb may have
            # one type for both.
            if any(self._is(side, "PTR") for side in sides) and bytes not in map(type, sides):
                raise Invalid("write *a to compare a value, or (a as usize) to compare an address")
        return super()._evaluate_binary(node, context)

    def is_true(self, node: Node) -> bool:
        return bool(self._to_number(self._evaluate_operand(node, None)).value)

    def _fit(self, value: Any, kind: NumberType) -> Any:
        return kind.require(value)  # The program panics or wraps, depending on how it was built.

    def _shift(
        self, symbol: str, left: Number, count: Number, context: NumberType | None
    ) -> Number:
        result = compute(symbol, left.value, count.value)
        if left.type is None:
            return Number(result, None)
        if count.value >= left.type.bits:
            raise NoValue(f"a shift by {count.value} overflows its type ({left.type})")
        return Number(left.type.wrap(result), left.type)

    def _evaluate_cast(self, node: Node, context: NumberType | None) -> Any:
        operand = self.evaluate_alone(node.operands[0])
        if self._is(operand, "PTR"):
            operand = Number(self._read_integer(operand), UINT64)
        value = self._to_number(operand).value
        kind = _TYPES.get(node.text)
        if kind is None:  # a pointer, a character or an enumeration
            return self._ask_gdb(f"{value}u64 as {node.text}")
        if isinstance(value, float) and not kind.is_float:
            highest = (1 << kind.bits - kind.is_signed) - 1
            lowest = -highest - 1 if kind.is_signed else 0
            value = 0 if math.isnan(value) else int(max(lowest, min(value, highest)))
        return Number(kind.wrap(value), kind)

    def _are_equal(self, left: Any, right: Any) -> bool:
        raise Invalid("the program defines how such values are compared; compare their fields")

    # ---- fields and elements

    def _get_field(self, owner: Any, name: str) -> Any:
        stored = f"__{name}" if name.isdigit() else name
        if stored in self._list_fields(owner):
            return owner[stored]
        return self._ask_gdb(
            f"{{}}.{name}", owner
        )  # It may belong to the variant of an enumeration.

    def _list_fields(self, owner: Any) -> list[str]:
        has_fields = self._is(owner, "STRUCT", "UNION")
        return [field.name for field in owner.type.fields()] if has_fields else []

    def _evaluate_method(self, node: Node, context: NumberType | None) -> Any:
        if node.text in ("len", "is_empty") and len(node.operands) == 1:
            elements = self._find_elements(self._evaluate_owner(node))
            if elements is not None and node.text == "len":
                return Number(elements.length, UINT64)
            if elements is not None:
                return self._from_truth(not elements.length)
        return super()._evaluate_method(node, context)

    def _find_elements(self, operand: Any) -> Elements | None:
        if self._is(operand, "PTR"):
            return self._find_elements(self._get_item(operand, 0))
        name = operand.type.name or ""
        if name == "alloc::string::String":
            return self._find_elements(operand["vec"])
        if name.startswith("alloc::vec::Vec<"):
            start = operand
            while inner := [key for key in _PATH_TO_BUFFER if key in self._list_fields(start)]:
                start = start[inner[0]]
            pointer = operand.type.template_argument(0).pointer()
            address = self._gdb.Value(self._read_integer(start))
            return Elements(address.cast(pointer), self._read_integer(operand["len"]))
        if self._list_fields(operand) == ["data_ptr", "length"]:
            return Elements(operand["data_ptr"], self._read_integer(operand["length"]))
        return super()._find_elements(operand)

    def _read_string(self, operand: Any) -> bytes | None:
        operand = self._follow_references(operand)
        if self._is(operand, "STRUCT") and operand.type.name in _STRINGS:
            elements = self._find_elements(operand)
            assert elements is not None
            return self._read_bytes(elements)
        return super()._read_string(operand)
