"""Walk the tree of an expression, and do what all languages do alike.

An operand is a `gdb.Value` if it is in the program, and a `Number` or `bytes` if demi has computed it.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Any, NamedTuple

from demi.debugger.line_watch.languages.numbers import BOOL, Number, NumberType, compute
from demi.debugger.line_watch.languages.problems import Invalid, NoValue, SideEffect
from demi.debugger.line_watch.languages.syntax import Node

MAX_STRING_BYTES = 1 << 20


class Scope(NamedTuple):
    """The innermost block at a line. Without a frame, only the names and types are checked."""

    block: Any
    path: str
    line: int
    frame: Any = None


class Elements(NamedTuple):
    """An array, or a pointer to the first of some elements, with their number."""

    start: Any
    length: int


class BitField(NamedTuple):
    """A field that shares its bytes with others. gdb gives it the type of the whole word."""

    owner: Any
    name: str
    position: int
    bits: int


class Undecided(Exception):
    """The rest of an expression can only be checked in a running program."""


class Evaluation:
    """The evaluation of expressions in one scope. `_evaluate_KIND` handles the nodes of a kind."""

    def __init__(self, gdb: Any, scope: Scope) -> None:
        self._gdb = gdb
        self._scope = scope

    def evaluate(self, node: Node, context: NumberType | None = None) -> Any:
        """Return an operand. `context` is the type for literals that have none of their own."""
        return getattr(self, f"_evaluate_{node.kind}")(node, context)

    def evaluate_alone(self, node: Node) -> Any:
        """Return an operand that takes no type from its surroundings."""
        return self.evaluate(node)

    def is_true(self, node: Node) -> bool:
        operand = self.evaluate_alone(node)
        if self._is(operand, "PTR"):
            return bool(self._read_integer(operand))
        return bool(self._to_number(operand).value)

    def find_bit_field(self, node: Node) -> BitField | None:
        """Return the bit field that an expression names, if it does."""
        return None

    # ---- what a language must define

    def _evaluate_name(self, node: Node, context: NumberType | None) -> Any:
        raise NotImplementedError

    def _find_elements(self, operand: Any) -> Elements | None:
        """Return the elements of an array, or of one of the language's other sequences."""
        if not self._is(operand, "ARRAY"):
            return None
        first, last = operand.type.strip_typedefs().range()
        return Elements(operand, last - first + 1)

    # ---- nodes

    def _evaluate_gdb(self, node: Node, context: NumberType | None) -> Any:
        return self._ask_gdb(node.text)

    def _evaluate_call(self, node: Node, context: NumberType | None) -> Any:
        raise SideEffect(f"it calls {node.text.partition('(')[0]}")

    def _evaluate_method(self, node: Node, context: NumberType | None) -> Any:
        raise SideEffect(f"it calls {node.text}")

    def _evaluate_string(self, node: Node, context: NumberType | None) -> Any:
        return read_quoted(node.text)

    def _evaluate_logical(self, node: Node, context: NumberType | None) -> Any:
        left, right = node.operands
        result = self.is_true(left)
        if result == (node.text == "&&") or self._scope.frame is None:
            result = self.is_true(right)
        return self._from_truth(result)

    def _evaluate_address(self, node: Node, context: NumberType | None) -> Any:
        address = self._evaluate_variable(node.operands[0]).address
        if address is None:
            raise NoValue("it is not in memory, so it has no address")
        return address

    def _evaluate_dereference(self, node: Node, context: NumberType | None) -> Any:
        pointer = self._evaluate_variable(node.operands[0])
        if not self._is(pointer, "PTR", "ARRAY"):
            raise Invalid(f"{pointer.type} is no pointer")
        return self._get_item(pointer, 0)

    def _evaluate_field(self, node: Node, context: NumberType | None) -> Any:
        return self._get_field(self._evaluate_owner(node), node.text)

    def _evaluate_item(self, node: Node, context: NumberType | None) -> Any:
        owner = self._evaluate_variable(node.operands[0])
        elements = self._find_elements(owner)
        if elements is None and not self._is(owner, "PTR"):
            raise Invalid(f"demi cannot take an element of {owner.type}")
        index = self._evaluate_index(node.operands[1])
        if elements is None:
            return self._get_item(owner, index)
        self._check_range(index, index + 1, elements)
        return self._get_item(elements.start, index)

    def _evaluate_slice(self, node: Node, context: NumberType | None) -> Any:
        owner = self._evaluate_variable(node.operands[0])
        elements = self._find_elements(owner)
        if elements is None:
            raise Invalid(f"demi cannot take elements of {owner.type}")
        first, end, *_ = *map(self._evaluate_index, node.operands[1:]), elements.length
        self._check_range(first, end, elements)
        if (text := self._read_string(owner)) is not None:
            return text[first:end]
        return self._repeat(self._get_item(elements.start, first), end - first)

    def _evaluate_repeat(self, node: Node, context: NumberType | None) -> Any:
        first, length = node.operands
        return self._repeat(self._evaluate_variable(first), self._evaluate_index(length))

    # ---- operands

    def _evaluate_variable(self, node: Node) -> Any:
        operand = self.evaluate_alone(node)
        if not isinstance(operand, self._gdb.Value):
            raise Invalid("a computed value has no fields, elements or address")
        return operand.referenced_value() if self._is(operand, "REF", "RVALUE_REF") else operand

    def _evaluate_owner(self, field: Node) -> Any:
        owner = self._evaluate_variable(field.operands[0])
        while self._is(owner, "PTR"):
            owner = self._get_item(owner, 0)
        return owner

    def _evaluate_index(self, node: Node) -> int:
        index = self._to_number(self.evaluate_alone(node)).value
        if not isinstance(index, int):
            raise Invalid("an index must be an integer")
        return index

    def _check_range(self, first: int, end: int, elements: Elements) -> None:
        if self._scope.frame is not None and not 0 <= first <= end <= elements.length:
            raise NoValue(f"index out of range, with length {elements.length}")

    def _get_field(self, owner: Any, name: str) -> Any:
        try:
            return owner[name]
        except self._gdb.error as error:
            if "no member" in str(error) or not self._is(owner, "STRUCT", "UNION"):
                raise Invalid(f"{owner.type} has no field {name}") from None
            raise

    def _get_item(self, start: Any, index: int) -> Any:
        if self._scope.frame is None:
            return self._make_placeholder(start.type.strip_typedefs().target())
        return start[index] if index or self._is(start, "ARRAY") else start.dereference()

    def _repeat(self, first: Any, length: int) -> Any:
        if first.address is None or length < 0:
            raise NoValue("those elements are not in memory")
        return first.address.cast(first.type.array(length - 1).pointer()).dereference()

    def _is(self, operand: Any, *kinds: str) -> bool:
        """Return whether an operand is in the program, and has one of gdb's type codes."""
        return isinstance(operand, self._gdb.Value) and any(
            operand.type.strip_typedefs().code == getattr(self._gdb, f"TYPE_CODE_{kind}")
            for kind in kinds
        )

    def _find_number_type(self, declared: Any) -> NumberType | None:
        gdb = self._gdb
        plain = declared.strip_typedefs()
        if plain.code == gdb.TYPE_CODE_BOOL:
            return BOOL
        if plain.code == gdb.TYPE_CODE_FLT and plain.sizeof in (4, 8):
            return NumberType(8 * plain.sizeof, is_float=True)
        if plain.code not in (gdb.TYPE_CODE_INT, gdb.TYPE_CODE_CHAR, gdb.TYPE_CODE_ENUM):
            return None
        if plain.sizeof > 8:  # gdb cannot convert these.
            return NumberType(
                8 * plain.sizeof, not ("unsigned" in plain.name or plain.name[0] == "u")
            )
        return NumberType(8 * plain.sizeof, int(gdb.Value(-1).cast(plain)) < 0)

    def _to_number(self, operand: Any) -> Number:
        if isinstance(operand, Number):
            return operand
        if not isinstance(operand, self._gdb.Value):
            raise Invalid("demi cannot compute with a string")
        if self._is(operand, "REF", "RVALUE_REF"):
            operand = operand.referenced_value()
        kind = self._find_number_type(operand.type)
        if kind is None:
            raise Invalid(f"demi cannot compute with {operand.type}")
        if kind.is_float:
            return Number(1.0 if self._scope.frame is None else float(operand), kind)
        return Number(kind.wrap(self._read_integer(operand)), kind)

    def _read_integer(self, value: Any) -> int:
        if self._scope.frame is None:
            return 1
        if value.is_optimized_out:
            raise self._gdb.error("value has been optimized out")
        return int(value.format_string(format="x"), 16) if value.type.sizeof > 8 else int(value)

    def _read_string(self, operand: Any) -> bytes | None:
        """Return the content of a literal, or of one of the language's strings."""
        return operand if isinstance(operand, bytes) else None

    def _read_bytes(self, elements: Elements) -> bytes:
        if self._scope.frame is None or not elements.length:
            return b""
        if not 0 < elements.length <= MAX_STRING_BYTES:
            raise NoValue(f"the string has {elements.length} bytes")
        memory = self._gdb.selected_inferior().read_memory(int(elements.start), elements.length)
        return bytes(memory)

    def _from_truth(self, truth: bool) -> Number:
        return Number(int(truth), BOOL)

    def _compare_addresses(self, symbol: str, left: Any, right: Any) -> Number:
        addresses = [
            self._read_integer(side) if self._is(side, "PTR") else self._to_number(side).value
            for side in (left, right)
        ]
        return self._from_truth(compute(symbol, *addresses))

    # ---- names

    def _list_locals(self, *names: str) -> Iterator[Any]:
        """Yield the function's symbols with one of these names, from the innermost block outwards."""
        block = self._scope.block
        while block is not None and not (block.is_static or block.is_global):
            yield from (symbol for symbol in block if symbol.name in names)
            block = None if block.function else block.superblock

    def _is_declared(self, symbol: Any) -> bool:
        """Return whether a local exists before the line runs. The symbols only name its whole block."""
        return bool(symbol.is_argument or symbol.line < self._scope.line)

    def _read_symbol(self, symbol: Any) -> Any:
        if self._scope.frame is not None:
            return symbol.value(self._scope.frame)
        if symbol.type.dynamic:
            raise Undecided
        return self._make_placeholder(symbol.type)

    def _make_placeholder(self, declared: Any) -> Any:
        """Return a value that has a type, and is never read."""
        if declared.dynamic or declared.strip_typedefs().code == self._gdb.TYPE_CODE_VOID:
            raise Undecided
        if declared.strip_typedefs().code in (
            self._gdb.TYPE_CODE_REF,
            self._gdb.TYPE_CODE_RVALUE_REF,
        ):
            declared = declared.strip_typedefs().target()
        return self._gdb.Value(0).cast(declared.pointer()).dereference()

    def _ask_gdb(self, text: str, operand: Any = None) -> Any:
        """Let gdb evaluate a text without operators of the language. `{}` stands for the operand."""
        if self._scope.frame is None:
            raise Undecided
        if operand is not None:
            is_in_memory = operand.address is not None
            self._gdb.set_convenience_variable("demi", operand.address if is_in_memory else operand)
            text = text.format("(*$demi)" if is_in_memory else "$demi")
        return self._gdb.parse_and_eval(text)


def read_quoted(literal: str) -> bytes:
    """Return the bytes of a string or character literal."""
    content = literal.lstrip("b")[1:-1]
    if literal[0] == "`":
        return content.encode()
    escaped = "".join(chr(byte) if byte < 128 else f"\\x{byte:02x}" for byte in content.encode())
    if any(
        part[:1] not in "abfnrtvx01234567'\""
        for part in content.replace("\\\\", "").split("\\")[1:]
    ):
        raise Invalid(f"demi does not know an escape in {literal}")
    try:
        return bytes(ast.literal_eval(f"b{literal[-1]}{escaped}{literal[-1]}"))
    except (SyntaxError, ValueError):
        raise Invalid(f"{literal} is malformed") from None


def read_character(literal: str) -> int:
    """Return the code of a character literal."""
    content = read_quoted(literal)
    text = content.decode("latin-1" if len(content) == 1 else "utf-8", "replace")
    if len(text) != 1:
        raise Invalid(f"{literal} is not one character")
    return ord(text)
