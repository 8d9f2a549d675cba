"""Rewrite a Python expression so that it cannot change the program in which it is evaluated.

What the syntax shows is refused here. What depends on the objects is left to the guards of
`agent/demi_watch.py`, which the result calls as `_demi`. Properties and special methods still run.
"""

from __future__ import annotations

import ast
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.debugger.line_watch.question import would_change

_FUNCTION_NAMES = """abs all any bool dict float hasattr hex int isinstance len list max min range repr round
set sorted str sum tuple type vars"""
FUNCTIONS = frozenset(_FUNCTION_NAMES.split())
METHODS = frozenset(
    [
        "count",
        "decode",
        "endswith",
        "get",
        "hex",
        "index",
        "items",
        "keys",
        "split",
        "startswith",
        "values",
    ]
)
"""These may be called on Python's own containers and strings."""


class ReadOnlyExpression(NamedTuple):
    """An expression for the agent, with the variables and attributes that it names."""

    source: str
    variables: list[str]
    attributes: list[str]


def make_read_only(text: str) -> ReadOnlyExpression:
    """Rewrite an expression. Raise UsageError if it is none, or if it could have a side effect."""
    try:
        tree = ast.parse(text.strip(), mode="eval")
    except (SyntaxError, ValueError) as error:
        remedy = "write a Python expression, such as self.term; it cannot assign"
        raise UsageError(f"{text!r} is not an expression", remedy=remedy) from error
    variables = sorted({node.id for node in ast.walk(tree) if isinstance(node, ast.Name)})
    attributes = sorted({node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)})
    return ReadOnlyExpression(ast.unparse(_Guards(text).visit(tree)), variables, attributes)


def _guard(name: str, *arguments: ast.expr) -> ast.expr:
    return ast.Call(ast.Attribute(ast.Name("_demi"), name), [*arguments], [])


def _keep_iterator(node: ast.expr) -> ast.expr:
    """Guard an operand that would be used up if it were one of the program's iterators."""
    return node if isinstance(node, ast.GeneratorExp) else _guard("reusable", node)


class _Guards(ast.NodeTransformer):
    def __init__(self, text: str) -> None:
        self._text = text

    def visit(self, node: ast.AST) -> ast.AST:
        is_stored = isinstance(getattr(node, "ctx", None), ast.Store)
        is_field = isinstance(node, ast.Attribute | ast.Subscript)
        if isinstance(node, ast.NamedExpr) or (is_stored and is_field):
            raise would_change(self._text, "it assigns")
        if isinstance(node, ast.Lambda | ast.Await | ast.Yield | ast.YieldFrom):
            raise would_change(self._text, "it runs other code")
        visited: ast.AST = super().visit(node)
        return visited

    def visit_Call(self, node: ast.Call) -> ast.expr:
        called = node.func
        if ast.unparse(node) == "vars()":  # It would show the scope of demi's own evaluation.
            raise UsageError("vars() needs an argument here", remedy="name the variables instead")
        if isinstance(called, ast.Name) and called.id in FUNCTIONS and not node.keywords:
            function = _guard("function", ast.Constant(called.id))
        elif isinstance(called, ast.Attribute) and called.attr in METHODS and not node.keywords:
            function = _guard("method", self._rewrite(called.value), ast.Constant(called.attr))
        else:
            raise would_change(self._text, f"it calls {ast.unparse(called)}")
        return ast.Call(function, [_keep_iterator(self._rewrite(one)) for one in node.args], [])

    def visit_Attribute(self, node: ast.Attribute) -> ast.expr:
        self.generic_visit(node)
        is_private = node.attr.startswith("__") and not node.attr.endswith("__")
        return _guard("private", node.value, ast.Constant(node.attr)) if is_private else node

    def visit_Subscript(self, node: ast.Subscript) -> ast.expr:
        self.generic_visit(node)
        return node if isinstance(node.slice, ast.Slice) else _guard("item", node.value, node.slice)

    def visit_Compare(self, node: ast.Compare) -> ast.expr:
        self.generic_visit(node)
        for index, operator in enumerate(node.ops):
            if isinstance(operator, ast.In | ast.NotIn):
                node.comparators[index] = _keep_iterator(node.comparators[index])
        return node

    def visit_Starred(self, node: ast.Starred) -> ast.expr:
        raise would_change(self._text, "unpacking can use up an iterator")

    def visit_comprehension(self, node: ast.comprehension) -> ast.comprehension:
        self.generic_visit(node)
        node.iter = _keep_iterator(node.iter)
        return node

    def _rewrite(self, node: ast.expr) -> ast.expr:
        rewritten = self.visit(node)
        assert isinstance(rewritten, ast.expr)
        return rewritten
