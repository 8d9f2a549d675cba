"""The rules of Go, on a system whose `int` has 64 bits."""

from __future__ import annotations

import linecache
import re
from fractions import Fraction
from functools import lru_cache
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
from demi.debugger.line_watch.languages.syntax import Node

_NIL = Number(0, UINT64)
_CONSTANTS = {"true": Number(1, BOOL), "false": Number(0, BOOL), "nil": _NIL}
_TYPES = {
    **{f"int{bits}": NumberType(bits) for bits in (8, 16, 32, 64)},
    **{f"uint{bits}": NumberType(bits, is_signed=False) for bits in (8, 16, 32, 64)},
    "int": INT64,
    "uint": UINT64,
    "uintptr": UINT64,
    "byte": NumberType(8, is_signed=False),
    "rune": INT32,
    "float32": FLOAT32,
    "float64": FLOAT64,
}
_STRING = ["str", "len"]
_SLICE = ["array", "len", "cap"]
_INTERFACES = ["tab", "data"], ["_type", "data"]
_DECLARATION = re.compile(r"var \w|\w+(?:, *\w+)* *:=")
_TEXT = re.compile(r""""(?:[^"\\]|\\.)*"|'\\?.'|`[^`]*`""")
_MAX_DECLARATION_LINES = 500
_CLOSURE = re.compile(r"(.+?)(?:\.(?:func|gowrap|deferwrap)?\d+|-range\d+)")


def is_go_string(gdb: Any, declared: Any) -> bool:
    """Return whether a type is `string`, or is defined as one."""
    return _list_fields(gdb, declared) == _STRING and str(declared["str"].type) == "uint8 *"


def _list_fields(gdb: Any, declared: Any) -> list[str]:
    plain = declared.strip_typedefs()
    return [field.name for field in plain.fields()] if plain.code == gdb.TYPE_CODE_STRUCT else []


@lru_cache(1024)
def _find_end_of_declaration(path: str, first: int) -> int:
    """Return the last line of a declaration, or its first if the source cannot be read."""
    depth = 0
    for number in range(first, first + _MAX_DECLARATION_LINES):
        text = _TEXT.sub("_", linecache.getline(path, number)).partition("//")[0].strip()
        depth += sum(map(text.count, "([{")) - sum(map(text.count, ")]}"))
        if number == first and not _DECLARATION.match(text):  # A parameter, or the head of a block
            break
        if depth <= 0 and not text.endswith(tuple(",.+-*/%&|^=<>")):
            return number
    return first


class GoEvaluation(InferringEvaluation):
    default_integer = INT64

    # ---- names and literals

    def _evaluate_name(self, node: Node, context: NumberType | None) -> Any:
        name = node.text.strip("'")
        if name[0] == "$":
            return self._ask_gdb(name)
        symbol = self._find_symbol(name)
        if symbol is not None:
            value = self._read_variable(symbol)
            is_on_heap = symbol.name == f"&{name}"
            return self._get_item(value, 0) if is_on_heap else value
        if name in _CONSTANTS:
            return _CONSTANTS[name]
        for later in self._list_locals(name, f"&{name}"):
            raise Invalid(f"{name} has no value before line {later.line} has run")
        raise Invalid(f'No symbol "{name}" in current context')

    def _read_variable(self, symbol: Any) -> Any:
        if symbol.is_constant and str(symbol.type) == "int":  # So the symbols list an untyped one.
            return Number(int(symbol.value()), None, is_constant=True)
        return self._read_symbol(symbol)

    def _find_symbol(self, name: str) -> Any:
        """Return the variable that a name means at the line. One on the heap is called `&name`."""
        for symbol in self._list_locals(name, f"&{name}"):
            if self._is_declared(symbol):
                return symbol
        function = self._find_function_name()
        package = re.match(r"(?:[^(\[]*/)?[^.]*", function)
        symbol = self._find_global(
            name if "." in name else f"{package[0] if package else ''}.{name}"
        )
        if symbol is not None and self._is_in_enclosing_function(name, function):
            raise Invalid(f"{name} belongs to the enclosing function, and this one does not use it")
        return symbol

    def _is_declared(self, symbol: Any) -> bool:
        if symbol.is_argument or not super()._is_declared(symbol):
            return bool(symbol.is_argument)
        return _find_end_of_declaration(self._scope.path, symbol.line) < self._scope.line

    def _find_global(self, name: str) -> Any:
        symbol = self._gdb.lookup_global_symbol(name) or self._gdb.lookup_static_symbol(name)
        return symbol if symbol and symbol.addr_class != self._gdb.SYMBOL_LOC_TYPEDEF else None

    def _find_function_name(self) -> str:
        block = self._scope.block
        while block is not None and block.function is None:
            block = block.superblock
        return block.function.name if block else ""

    def _is_in_enclosing_function(self, name: str, function: str) -> bool:
        """Return whether a function around this closure declares the name before the line."""
        while closure := _CLOSURE.fullmatch(function):
            function = closure[1]
            outer = self._find_global(function)
            if outer is None:  # It has been inlined everywhere.
                continue
            for entry in outer.symtab.linetable():
                if outer.line <= entry.line <= self._scope.line:
                    scope = self._scope._replace(block=self._gdb.block_for_pc(entry.pc))
                    around = GoEvaluation(self._gdb, scope)
                    symbols = around._list_locals(name, f"&{name}")
                    if around._find_function_name() == function and any(
                        map(self._is_declared, symbols)
                    ):
                        return True
        return False

    def _evaluate_field(self, node: Node, context: NumberType | None) -> Any:
        (owner,) = node.operands
        if owner.kind == "name" and not any(self._list_locals(owner.text, f"&{owner.text}")):
            symbol = self._find_global(f"{owner.text}.{node.text}")  # The owner may be a package.
            if symbol is not None:
                return self._read_variable(symbol)
        return super()._evaluate_field(node, context)

    def _evaluate_number(self, node: Node, context: NumberType | None) -> Any:
        if re.fullmatch(r"\d*\.\d*|[\d.]+[eE][-+]?\d{1,3}", node.text):
            return Number(Fraction(node.text), None, is_constant=True)
        return Number(read_integer(node.text), None, is_constant=True)

    def _evaluate_character(self, node: Node, context: NumberType | None) -> Any:
        return Number(read_character(node.text), None, is_constant=True)

    # ---- operators

    def _fit(self, value: Any, kind: NumberType) -> Any:
        return kind.wrap(value)

    def _shift(
        self, symbol: str, left: Number, count: Number, context: NumberType | None
    ) -> Number:
        result = compute(symbol, left.value, count.value)
        is_constant = left.is_constant and count.is_constant
        kind = left.type or (None if is_constant else context)
        return Number(kind.wrap(result) if kind else result, kind, is_constant)

    def _evaluate_call(self, node: Node, context: NumberType | None) -> Any:
        name = node.text
        if len(node.operands) != 1 or self._find_symbol(name) is not None:
            return super()._evaluate_call(node, context)
        if name in ("len", "cap"):
            return Number(self._count(name, self.evaluate(node.operands[0])), INT64)
        if name not in _TYPES:
            return super()._evaluate_call(node, context)
        kind = _TYPES[name]
        operand = self.evaluate(node.operands[0])
        if isinstance(operand, Number) and operand.type is None:
            operand = self.evaluate(node.operands[0], kind)
        return Number(kind.convert(self._to_number(operand).value), kind)

    def _count(self, function: str, operand: Any) -> int:
        if isinstance(operand, bytes):
            return len(operand)
        if isinstance(operand, Number):
            raise Invalid(f"a number has no {function}")
        if function == "cap" and _list_fields(self._gdb, operand.type) == _SLICE:
            return self._read_integer(operand["cap"])
        if (elements := self._find_elements(operand)) is not None:
            return elements.length
        if self._is_map_or_channel(operand):
            header = self._get_item(operand, 0)
            # Maps have changed in Go 1.24.
            for name in ["used", "count", "qcount"] if function == "len" else ["dataqsiz"]:
                if name in _list_fields(self._gdb, header.type):
                    return self._read_integer(operand) and self._read_integer(header[name])
        raise Invalid(f"{operand.type} has no {function}")

    def _is_map_or_channel(self, operand: Any) -> bool:
        """Return whether an operand is one. The symbols describe both as pointers."""
        if not self._is(operand, "PTR"):
            return False
        header = operand.type.strip_typedefs().target().strip_typedefs()
        return (header.name or "").startswith(("map<", "hash<", "hchan<"))

    def _evaluate_item(self, node: Node, context: NumberType | None) -> Any:
        if self._is_map_or_channel(self._evaluate_variable(node.operands[0])):
            raise Invalid("demi cannot look up a key; watch the whole map")
        return super()._evaluate_item(node, context)

    def _find_elements(self, operand: Any) -> Elements | None:
        if self._is(operand, "PTR"):
            pointed_to = operand.type.strip_typedefs().target().strip_typedefs()
            if pointed_to.code == self._gdb.TYPE_CODE_ARRAY:
                operand = self._get_item(operand, 0)
        fields = _list_fields(self._gdb, operand.type)
        if fields in (_STRING, _SLICE):
            return Elements(operand[fields[0]], self._read_integer(operand["len"]))
        return super()._find_elements(operand)

    def _read_string(self, operand: Any) -> bytes | None:
        if self._is(operand, "STRUCT") and is_go_string(self._gdb, operand.type):
            return self._read_bytes(Elements(operand["str"], self._read_integer(operand["len"])))
        return super()._read_string(operand)

    def _are_equal(self, left: Any, right: Any) -> bool:
        if left is _NIL:
            left, right = right, left
        fields = _list_fields(self._gdb, left.type) if self._is(left, "STRUCT") else []
        if right is _NIL and fields in (_SLICE, *_INTERFACES):
            left = left[fields[0]]
        if self._is(left, "PTR") or self._is(right, "PTR"):
            return bool(self._compare_addresses("==", left, right).value)
        is_composite = all(self._is(side, "STRUCT", "ARRAY") for side in (left, right))
        if not is_composite or str(left.type) != str(right.type) or fields == _SLICE:
            raise Invalid("those operands cannot be compared")
        if fields in _INTERFACES:
            return self._are_interfaces_equal(left, right, fields[0])
        # Go compares the parts. The bytes also have padding, and the addresses of strings.
        elements = super()._find_elements(left)
        if elements is None:
            parts = [(left[name], right[name]) for name in fields if name != "_"]
        else:
            parts = [
                (self._get_item(left, at), self._get_item(right, at))
                for at in range(elements.length)
            ]
        return all(self._are_parts_equal(*pair) for pair in parts)

    def _are_interfaces_equal(self, left: Any, right: Any, type_field: str) -> bool:
        if self._read_integer(left[type_field]) != self._read_integer(right[type_field]):
            return False
        if self._read_integer(left["data"]) != self._read_integer(right["data"]):
            raise NoValue("demi cannot compare what two interfaces of one type hold")
        return True

    def _are_parts_equal(self, left: Any, right: Any) -> bool:
        if self._is_number(left):
            return bool(self._to_number(left).value == self._to_number(right).value)
        return bool(self._compute_with_others("==", left, right).value)
