"""The rules of C and C++, on a system whose `long` has 64 bits."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

from demi.debugger.line_watch.languages.evaluation import (
    BitField,
    Elements,
    Evaluation,
    Undecided,
    read_character,
)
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

_INTEGER = re.compile(r"(0x[\da-f]+|0b[01]+|\d+)([ul]*)")
_FLOAT = re.compile(r"([\d.]+(?:e[-+]?\d+)?)(f?)")
_CONSTANTS = {"true": Number(1, BOOL), "false": Number(0, BOOL)}
_CONSTANTS.update(dict.fromkeys(["NULL", "nullptr"], Number(0, INT64)))


class CEvaluation(Evaluation):
    def find_bit_field(self, node: Node) -> BitField | None:
        if node.kind == "name" and self._is_member(node.text):
            node = Node("field", node.text, (Node("name", "this"),))
        if node.kind != "field":
            return None
        owner = self._evaluate_owner(node)
        position, field = _find_field(owner.type, node.text)
        if field is None or not field.bitsize:
            return None
        return BitField(owner, node.text, position, field.bitsize)

    @property
    def _is_cpp(self) -> bool:
        return "c++" in self._gdb.execute("show language", to_string=True)

    # ---- names and literals

    def _is_member(self, name: str) -> bool:
        return (
            not any(self._list_locals(name)) and self._gdb.lookup_symbol(name, self._scope.block)[1]
        )

    def _evaluate_name(self, node: Node, context: NumberType | None) -> Any:
        name = node.text
        own = [*self._list_locals(name)]
        for symbol in own:
            if self._is_declared(symbol):
                return self._read_variable(symbol)
        if own:
            if any(self._list_locals("this")):
                with suppress(Invalid):
                    return self.evaluate(Node("field", name, (Node("name", "this"),)))
            # In C++, a namespace may come before the file's variable.
            outer = self._gdb.lookup_symbol(name, self._scope.block.static_block)[0]
            if outer is None or self._is_cpp:
                raise Invalid(f"{name} has no value before line {own[0].line} has run")
            return self._read_variable(outer)
        symbol, is_member = self._gdb.lookup_symbol(name, self._scope.block)
        if is_member:
            return self.evaluate(Node("field", name, (Node("name", "this"),)))
        if symbol is not None:
            return self._read_variable(symbol)
        # gdb also knows registers, other libraries and the names of C++.
        return _CONSTANTS.get(name) or self._ask_gdb(name)

    def _read_variable(self, symbol: Any) -> Any:
        if symbol.addr_class == self._gdb.SYMBOL_LOC_TYPEDEF:
            raise Invalid(f"{symbol.name} is a type")
        if symbol.addr_class == self._gdb.SYMBOL_LOC_UNRESOLVED:
            return self._ask_gdb(symbol.name)
        return self._read_symbol(symbol)

    def _evaluate_number(self, node: Node, context: NumberType | None) -> Any:
        text = node.text.lower()
        if match := _INTEGER.fullmatch(text):
            value = read_integer(match[1])
            signs = [False] if "u" in match[2] else [True, False] if text[0] == "0" else [True]
            for bits in [64] if "l" in match[2] else [32, 64]:
                for is_signed in signs:
                    if NumberType(bits, is_signed).wrap(value) == value:
                        return Number(value, NumberType(bits, is_signed))
            return Number(UINT64.require(value), UINT64)
        if match := _FLOAT.fullmatch(text):
            kind = FLOAT32 if match[2] else FLOAT64
            return Number(kind.wrap(float(match[1])), kind)
        raise Invalid(f"demi cannot compute with {node.text}")

    def _evaluate_character(self, node: Node, context: NumberType | None) -> Any:
        return self._cast(Number(read_character(node.text), INT32), self._find_type("char"))

    # ---- operators

    def _evaluate_size(self, node: Node, context: NumberType | None) -> Any:
        if node.text:
            return Number(self._find_type(node.text).sizeof, UINT64)
        (operand,) = node.operands
        if operand.kind == "name" and not any(self._list_locals(operand.text)):
            symbol = self._gdb.lookup_symbol(operand.text, self._scope.block)[0]
            if symbol is not None:  # It may be a type.
                return Number(symbol.type.sizeof, UINT64)
        if operand.kind not in ("name", "field", "item", "dereference"):
            raise Invalid("demi knows only the size of a variable or a type")
        return Number(self._evaluate_variable(operand).type.sizeof, UINT64)

    def _find_type(self, name: str) -> Any:
        return self._ask_gdb_for_type(f"({name} *) 0").target()

    def _ask_gdb_for_type(self, text: str) -> Any:
        try:
            return self._gdb.parse_and_eval(text).type
        except self._gdb.error:
            if self._scope.frame is None:  # It may be local, or belong to another library.
                raise Undecided from None
            raise

    def _evaluate_cast(self, node: Node, context: NumberType | None) -> Any:
        return self._cast(self.evaluate(node.operands[0]), self._find_type(node.text))

    def _cast(self, operand: Any, wanted: Any) -> Any:
        kind = self._find_number_type(wanted)
        operand = self._decay(operand)
        if self._is(operand, "PTR"):
            if kind is None:
                return (
                    self._make_placeholder(wanted)
                    if self._scope.frame is None
                    else operand.cast(wanted)
                )
            operand = Number(self._read_integer(operand), UINT64)
        value = self._to_number(operand).value
        if kind is not None:
            value = int(bool(value)) if kind == BOOL else kind.convert(value)
            if kind.bits > 64:
                return Number(value, kind)
        return self._gdb.Value(value).cast(wanted)

    def _evaluate_choice(self, node: Node, context: NumberType | None) -> Any:
        condition, chosen, other = node.operands
        if not self.is_true(condition):
            chosen, other = other, chosen
        result = self.evaluate(chosen)
        if not self._is_arithmetic(result):
            return result
        try:
            types_only = CEvaluation(self._gdb, self._scope._replace(frame=None))
            unchosen = types_only.evaluate(other)
        except (NoValue, Undecided):
            types_only = self
            unchosen = self.evaluate(other)
        types = [getattr(side, "type", None) for side in (result, unchosen)]
        if not self._is_arithmetic(unchosen) or (
            self._is(result, "ENUM") and str(types[0]) == str(types[1])
        ):
            return result
        number = self._promote(chosen, result)
        kind = _find_common_type(number, types_only._promote(other, unchosen))
        return Number(kind.convert(number.value), kind)

    def _is_arithmetic(self, operand: Any) -> bool:
        return isinstance(operand, Number) or self._is(
            operand, "INT", "CHAR", "BOOL", "ENUM", "FLT"
        )

    def _evaluate_unary(self, node: Node, context: NumberType | None) -> Any:
        (operand,) = node.operands
        if node.text == "!":
            return self._from_truth(not self.is_true(operand))
        value, kind, _ = self._promote(operand, self.evaluate(operand))
        assert kind is not None
        if node.text == "~":
            return _fit(compute("^", value, -1), kind)
        return _fit(-value if node.text == "-" else value, kind)

    def _evaluate_binary(self, node: Node, context: NumberType | None) -> Any:
        symbol = node.text
        operands = [self._decay(self.evaluate(operand)) for operand in node.operands]
        if any(isinstance(operand, bytes) for operand in operands):
            raise Invalid('C compares strings by their addresses; write $_streq(name, "text")')
        if any(self._is(operand, "PTR") for operand in operands):
            return self._compute_with_pointer(symbol, *operands)
        left, right = map(self._promote, node.operands, operands)
        if symbol in ("<<", ">>"):
            assert left.type is not None
            if right.value >= left.type.bits:
                raise NoValue(f"it shifts by {right.value}, which C leaves undefined")
            return _fit(compute(symbol, left.value, right.value), left.type, is_shift=True)
        kind = _find_common_type(left, right)
        result = compute(symbol, kind.convert(left.value), kind.convert(right.value))
        return self._from_truth(result) if symbol in COMPARISONS else _fit(result, kind)

    def _compute_with_pointer(self, symbol: str, left: Any, right: Any) -> Any:
        if symbol in COMPARISONS:
            if (
                self._is(left, "PTR")
                and self._is(right, "PTR")
                and self._is_cpp
                and self._scope.frame
            ):
                right = right.cast(left.type)  # A base class may begin at another address.
            sides = [self._cast(side, self._find_type("void").pointer()) for side in (left, right)]
            return self._compare_addresses(symbol, *sides)
        if symbol == "+" and not self._is(left, "PTR"):
            left, right = right, left
        if symbol not in ("+", "-") or not self._is(left, "PTR"):
            raise Invalid(f"{symbol} does not apply to a pointer")
        if self._scope.frame is None:
            raise Undecided
        if self._is(right, "PTR") and symbol == "-":
            return Number(int(left - right), INT64)
        return compute(symbol, left, self._to_number(right).value)

    def _promote(self, node: Node, operand: Any) -> Number:
        """Apply the integer promotions, by which whatever fits into an `int` becomes one."""
        value, kind, _ = self._to_number(operand)
        assert kind is not None
        if field := self.find_bit_field(node):
            kind = kind._replace(bits=field.bits)
        is_enumerator = (
            self._is(operand, "ENUM")
            and kind.bits == 32
            and (self._is_cpp or self._is_constant(node))
        )
        if kind.bits < 32 or (is_enumerator and INT32.wrap(value) == value):
            kind = INT32
        return Number(value, kind)

    def _is_constant(self, node: Node) -> bool:
        symbol = node.kind == "name" and self._gdb.lookup_symbol(node.text, self._scope.block)[0]
        return bool(symbol and symbol.is_constant)

    def _decay(self, operand: Any) -> Any:
        """Return an array or a function as a pointer, and a reference as what it refers to."""
        if self._is(operand, "REF", "RVALUE_REF"):
            operand = operand.referenced_value()
        if self._is(operand, "ARRAY"):
            return self._get_item(operand, 0).address
        return operand.address if self._is(operand, "FUNC") else operand

    def _from_truth(self, truth: bool) -> Number:
        return Number(int(truth), BOOL if self._is_cpp else INT32)

    # ---- containers. The scripts of the C++ library let gdb imitate some of their methods.

    def _find_elements(self, operand: Any) -> Elements | None:
        elements = super()._find_elements(operand)
        if elements is not None and elements.length <= 1:  # It may be a struct's flexible end.
            return Elements(self._decay(operand), 1 << 62)
        return elements

    def _evaluate_item(self, node: Node, context: NumberType | None) -> Any:
        owner = self._evaluate_variable(node.operands[0])
        if not self._is(owner, "STRUCT"):
            return super()._evaluate_item(node, context)
        index = self._evaluate_index(node.operands[1])
        self._check_range(index, index + 1, Elements(owner, int(self._ask_gdb("{}.size()", owner))))
        return self._ask_gdb(f"{{}}[{index}]", owner)

    def _evaluate_dereference(self, node: Node, context: NumberType | None) -> Any:
        owner = self._evaluate_variable(node.operands[0])
        if self._is(owner, "STRUCT"):
            return self._ask_gdb("*{}", owner)
        if not self._is(owner, "PTR", "ARRAY"):
            raise Invalid(f"{owner.type} is no pointer")
        return self._get_item(owner, 0)

    def _evaluate_method(self, node: Node, context: NumberType | None) -> Any:
        arguments = ", ".join(str(self._evaluate_index(argument)) for argument in node.operands[1:])
        result = self._ask_gdb(f"{{}}.{node.text}({arguments})", self._evaluate_owner(node))
        is_size = node.text in ("size", "length", "capacity")  # The imitation has a sign.
        return Number(int(result), UINT64) if is_size else result


def _find_field(owner: Any, name: str) -> tuple[int, Any]:
    """Return the position in bits and the field, which may be in a base class or a nameless member."""
    fields = [field for field in owner.strip_typedefs().fields() if hasattr(field, "bitpos")]
    for field in fields:
        if field.name == name:
            return field.bitpos, field
    for field in fields:
        if field.is_base_class or not field.name:
            position, inner = _find_field(field.type, name)
            if inner is not None:
                return (field.bitpos or 0) + position, inner
    return 0, None


def _find_common_type(left: Number, right: Number) -> NumberType:
    """Apply the usual arithmetic conversions to promoted operands."""
    kinds = [number.type for number in (left, right) if number.type]
    return max(kinds, key=lambda kind: (kind.is_float, kind.bits, not kind.is_signed))


def _fit(value: Any, kind: NumberType, *, is_shift: bool = False) -> Number:
    """Return a result, unless it overflows a signed type, or a wide bit field, on which compilers differ."""
    wraps = (is_shift or not kind.is_signed) and kind.bits in (32, 64, 128)
    return Number(kind.wrap(value) if wraps else kind.require(value), kind)
