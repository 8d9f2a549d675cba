"""Tell before which lines of a Python file a thread may be held.

CPython with the GIL switches threads only at calls and at the ends of loops. A hold anywhere else would
show a failure that cannot happen. A line must also begin a statement, so that a `sleep` can stand for the
hold.
"""

from __future__ import annotations

import ast
import warnings
from collections.abc import Iterator, Mapping
from functools import cache
from typing import NamedTuple

_CALLS = ast.Call, ast.Await, ast.Yield, ast.YieldFrom, ast.comprehension
_BLOCKS_THAT_SWITCH = ast.With, ast.AsyncWith, ast.For, ast.AsyncFor, ast.While
_DEFINITIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
_NOT_OWN = ast.stmt, ast.ExceptHandler, ast.match_case, ast.expr_context
_LEAVES = frozenset({ast.Name, ast.Constant})


class Statement(NamedTuple):
    """A statement, by the line at which its execution begins."""

    first_line: int
    may_switch: bool
    """Whether the GIL can pass to another thread with the same effect as just before this statement."""


def _parse(path: str) -> ast.Module | None:
    try:
        with open(path, "rb") as file, warnings.catch_warnings(action="ignore"):
            return ast.parse(file.read())
    except OSError, SyntaxError, ValueError, RecursionError:  # It may be for a newer Python.
        return None


@cache
def statements_of(path: str) -> Mapping[int, Statement] | None:
    """Return the statements of a file, or None if demi cannot read it."""
    if (tree := _parse(path)) is None:
        return None
    found: dict[int, Statement] = {}
    _add_block(found, tree.body, None)
    return found


def may_hold(path: str, line: int, function: str, has_gil: bool) -> bool:
    """Return whether a thread may be held before a line."""
    statements = statements_of(path)
    if statements is None or function.endswith("<lambda>"):
        return True
    statement = statements.get(line)
    return statement is not None and (statement.may_switch or not has_gil)


def find_loop_body(path: str, line: int) -> int:
    """Return the first line in the body of the innermost loop around a line, or 0 if there is none."""
    tree = _parse(path)
    nodes = ast.walk(tree) if tree else ()
    loops = [node for node in nodes if isinstance(node, ast.While | ast.For)]
    around = [loop for loop in loops if loop.lineno <= line <= (loop.end_lineno or 0)]
    return max((loop.body[0].lineno for loop in around), default=0)


def is_under_lock(path: str, line: int) -> bool:
    """Return whether a line is in the body of a `with` that enters an existing object, as for a lock."""
    tree = _parse(path) if path.endswith(".py") else None
    return any(
        isinstance(node, ast.With)
        and node.body[0].lineno <= line <= (node.end_lineno or 0)
        and isinstance(node.items[0].context_expr, ast.Name | ast.Attribute)
        for node in (ast.walk(tree) if tree else ())
    )


def _add_block(found: dict[int, Statement], block: list[ast.stmt], before: set[str] | None) -> None:
    """Add the statements of a block.

    `before` has the attributes that were used since the last switch, or is None right after one.
    """
    for statement in block:
        parts = _own_expressions(statement)
        attributes = {part.attr for part in parts if isinstance(part, ast.Attribute)}
        calls = isinstance(statement, _BLOCKS_THAT_SWITCH) or any(
            isinstance(part, _CALLS) for part in parts
        )
        # The switch inside a call comes after the statement has loaded its operands. That is as good as
        # one before it, unless it loads again what the last statement has just checked or stored.
        may_switch = before is None or (calls and not attributes & before)
        value = getattr(statement, "value", None) or getattr(statement, "test", None) or statement
        found.setdefault(value.lineno, Statement(statement.lineno, may_switch))
        has_effect = any(
            isinstance(part, ast.Name) for part in parts
        )  # unlike a docstring or `try`
        before = None if calls else attributes if has_effect else before
        inner_blocks = [*_inner_blocks(statement)]
        for index, inner in enumerate(inner_blocks):
            is_entry = isinstance(statement, _DEFINITIONS) or (
                index > 0 and not isinstance(statement, ast.If)
            )
            _add_block(found, inner, None if is_entry else before)
        if inner_blocks and any(isinstance(part, _CALLS) for part in ast.walk(statement)):
            before = None


def _own_expressions(statement: ast.stmt) -> list[ast.AST]:
    """Return the nodes of a statement that are not in its blocks, with the statement itself.

    `ast.walk` is several times slower, which costs seconds for the modules of a large library.
    """
    nodes: list[ast.AST] = [statement]
    for node in nodes:
        if type(node) in _LEAVES:
            continue
        for name in node._fields:
            value = getattr(node, name, None)
            for child in value if type(value) is list else (value,):
                if isinstance(child, ast.AST) and not isinstance(child, _NOT_OWN):
                    nodes.append(child)
    return nodes


def _inner_blocks(statement: ast.stmt) -> Iterator[list[ast.stmt]]:
    """Yield the blocks of a compound statement."""
    clauses = [*getattr(statement, "handlers", ()), *getattr(statement, "cases", ())]
    blocks = [getattr(statement, name, None) for name in ("body", "orelse", "finalbody")]
    yield from filter(None, [*blocks, *(clause.body for clause in clauses)])
