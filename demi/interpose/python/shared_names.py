"""Find the names of shared state that a statement reads and writes.

The result only decides where threads are preempted first, so it may be wrong in both directions:
two objects can have an attribute of the same name, and one object can have two names.
"""

from __future__ import annotations

import ast
from collections.abc import Collection, Iterator

ANY_ELEMENT = "[]"
"""Stands for an element of a container that has only a local name."""

_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")
_METHODS = """
    acquire add append appendleft clear close discard extend insert move_to_end pop popitem popleft
    put release remove set setdefault update
"""
_MUTATING_METHODS = frozenset(_METHODS.split())


def module_variables(module: ast.Module) -> frozenset[str]:
    """Return the names that threads can share: a module's variables and those of closures."""
    assignments = [node for node in module.body if isinstance(node, ast.Assign | ast.AnnAssign)]
    names = {
        node.id
        for assignment in assignments
        for node in ast.walk(assignment)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    }
    for node in ast.walk(module):
        if isinstance(node, ast.Global | ast.Nonlocal):
            names.update(node.names)
    return frozenset(names)


def accessed_names(
    statement: ast.stmt, variables: Collection[str]
) -> tuple[frozenset[str], frozenset[str]]:
    """Return the attributes and shared variables that a statement reads, and those it writes."""

    def name_of(node: ast.AST) -> str:
        """Return the attribute or shared variable that an expression names, or ""."""
        if isinstance(node, ast.Attribute):
            return node.attr
        return node.id if isinstance(node, ast.Name) and node.id in variables else ""

    reads, writes = set[str](), set[str]()
    for node in _own_nodes(statement):
        match node:
            case ast.Attribute() | ast.Name():
                (reads if isinstance(node.ctx, ast.Load) else writes).add(name_of(node))
            case ast.Subscript():
                name = name_of(node.value) or ANY_ELEMENT
                (reads if isinstance(node.ctx, ast.Load) else writes).add(name)
            case ast.withitem():
                writes.add(name_of(node.context_expr))
            case ast.Call(func=ast.Attribute(value=owner, attr=name)) if name in _MUTATING_METHODS:
                writes.add(name_of(owner) or ANY_ELEMENT)
    return frozenset(reads - {""}), frozenset(writes - {""})


def lines_before_conflicts(module: ast.Module) -> frozenset[int]:
    """Return the lines at which preempting a thread could expose a race: those of each statement that
    accesses an attribute or shared variable which some function writes, and of the statement before it.
    """
    variables = module_variables(module)
    blocks = [
        block
        for function in ast.walk(module)
        if isinstance(function, ast.FunctionDef) and function.name != "__init__"
        for node in ast.walk(function)
        for field in ("body", "orelse", "finalbody")
        if isinstance(block := getattr(node, field, None), list)
    ]
    names = {
        statement: accessed_names(statement, variables) for block in blocks for statement in block
    }
    written = frozenset[str]().union(*(writes for _, writes in names.values()))
    lines = set[int]()
    for block in blocks:
        for index, statement in enumerate(block):
            if any(
                written & accessed for near in block[index : index + 2] for accessed in names[near]
            ):
                lines.add(statement.lineno)
                lines.update(getattr(node, "lineno", 0) for node in _own_nodes(statement))
    return frozenset(lines)


def _own_nodes(statement: ast.stmt) -> Iterator[ast.AST]:
    """Yield the nodes of a statement, except those in its nested blocks."""
    for field, value in ast.iter_fields(statement):
        if field not in _BLOCKS:
            for child in value if isinstance(value, list) else [value]:
                if isinstance(child, ast.AST):
                    yield from ast.walk(child)
