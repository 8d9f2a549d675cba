"""What Go and Rust have in common: operands have one type, and a literal takes it from its context."""

from __future__ import annotations

from typing import Any

from demi.debugger.line_watch.languages.evaluation import Evaluation
from demi.debugger.line_watch.languages.numbers import BOOL, FLOAT64, Number, NumberType, compute
from demi.debugger.line_watch.languages.problems import Invalid
from demi.debugger.line_watch.languages.syntax import COMPARISONS, Node


class InferringEvaluation(Evaluation):
    """An operand without a type is evaluated a second time, once its context is known."""

    default_integer: NumberType

    def evaluate_alone(self, node: Node) -> Any:
        operand = self.evaluate(node)
        if _is_untyped(operand):
            return self.evaluate(node, self._find_default_type(operand))
        return operand

    # ---- what a language must define

    def _fit(self, value: Any, kind: NumberType) -> Any:
        """Return what the language makes of a result that may overflow."""
        raise NotImplementedError

    def _shift(
        self, symbol: str, left: Number, count: Number, context: NumberType | None
    ) -> Number:
        raise NotImplementedError

    def _are_equal(self, left: Any, right: Any) -> bool:
        """Compare operands that are neither numbers nor strings."""
        raise NotImplementedError

    def _evaluate_operand(self, node: Node, context: NumberType | None) -> Any:
        return self.evaluate(node, context)

    # ---- operators

    def _find_default_type(self, *numbers: Number) -> NumberType:
        is_integer = all(isinstance(number.value, int) for number in numbers)
        return self.default_integer if is_integer else FLOAT64

    def _evaluate_unary(self, node: Node, context: NumberType | None) -> Any:
        number = self._to_number(self._evaluate_operand(node.operands[0], context))
        value = number.value
        if node.text in ("!", "^"):
            value = compute("^", value, -1)
            return number._replace(value=number.type.wrap(value) if number.type else value)
        value = -value if node.text == "-" else value
        return number._replace(value=self._fit(value, number.type) if number.type else value)

    def _evaluate_binary(self, node: Node, context: NumberType | None) -> Any:
        symbol = node.text
        first, second = node.operands
        if symbol in ("<<", ">>"):
            left = self._to_number(self._evaluate_operand(first, context))
            count = self._evaluate_operand(second, None)
            if _is_untyped(count):
                count = self.evaluate_alone(second)
            return self._shift(symbol, left, self._to_number(count), context)
        if symbol in COMPARISONS:
            context = None
        operands = [self._evaluate_operand(operand, context) for operand in node.operands]
        if not all(map(self._is_number, operands)):
            return self._compute_with_others(symbol, *operands)
        numbers = [*map(self._to_number, operands)]
        context = numbers[0].type or numbers[1].type or context
        if context is None and symbol in COMPARISONS:
            context = self._find_default_type(*numbers)
        for index, number in enumerate(numbers):
            if number.type is None and context is not None:
                numbers[index] = self._to_number(self.evaluate(node.operands[index], context))
        return self._compute(symbol, *numbers)

    def _is_number(self, operand: Any) -> bool:
        if isinstance(operand, self._gdb.Value):
            return self._find_number_type(operand.type) is not None
        return isinstance(operand, Number)

    def _compute(self, symbol: str, left: Number, right: Number) -> Number:
        kinds = {number.type for number in (left, right) if number.type}
        kind = max(kinds, key=lambda kind: (kind.is_float, kind.bits, kind.is_signed), default=None)
        values = [left.value, right.value]
        if kind is not None and kind.is_float:
            values = [*map(kind.wrap, values)]
        elif kind is not None:  # In Go, a constant such as 1e9 is also an integer.
            values = [int(value) if value == int(value) else value for value in values]
        result = compute(symbol, *values)
        if symbol in COMPARISONS:
            return self._from_truth(result)
        is_constant = left.is_constant and right.is_constant
        if kind is None:
            return Number(result, None, is_constant)
        if not (kind.is_float or isinstance(result, int)) or (kind == BOOL and symbol not in "&|^"):
            raise Invalid(f"the operands of {symbol} do not fit each other")
        # The compiler would reject a mix of types. Its meaning is only clear if nothing overflows.
        fitted = self._fit(result, kind) if len(kinds) == 1 else kind.require(result)
        return Number(fitted, kind, is_constant)

    def _compute_with_others(self, symbol: str, left: Any, right: Any) -> Any:
        texts = [self._read_string(left), self._read_string(right)]
        if None not in texts and symbol in ("+", *COMPARISONS):
            result = compute(symbol, *texts)
            return result if symbol == "+" else self._from_truth(result)
        if symbol not in ("==", "!="):
            raise Invalid(f"demi computes {symbol} only for numbers")
        return self._from_truth(self._are_equal(left, right) == (symbol == "=="))


def _is_untyped(operand: Any) -> bool:
    return isinstance(operand, Number) and operand.type is None
