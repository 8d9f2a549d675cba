"""Compile modules with preemption points at the places where CPython can switch threads.

The interpreter switches threads only when a Python function begins, when a call into
C returns, and when a loop repeats. So `if left: left -= 1` stays atomic, as it is under the GIL.
`host_threads.py` decides whether a thread actually stops.
"""

from __future__ import annotations

import ast
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from demi.interpose.asyncio.host_threads import call_ended
from demi.interpose.asyncio.isolation import KeptModule

_CALLED = "__demi_called__"
_LOOKS = "__demi_looks__"
_BEGINS = "__demi_begins__"
_LEAVES = "__demi_leaves__"
_PLAIN = {"len", "isinstance", "type", "super", "locals", "vars", "dir", "eval", "exec", "globals"}
"""Built-in functions that get no preemption point, because CPython has none or they inspect their caller."""
_OTHER_SCOPES = (
    ast.Lambda,
    ast.ListComp,
    ast.SetComp,
    ast.DictComp,
    ast.GeneratorExp,
    ast.ClassDef,
)


def _looks(function: Any) -> bool:
    """Return whether CPython can switch threads when a call of this function returns.

    It cannot after one of the program's own functions, or after `append`.
    """
    plain = function.__func__ if isinstance(function, MethodType) else function
    if isinstance(plain, FunctionType) and _BEGINS in plain.__globals__:
        return False
    return not (isinstance(function, BuiltinFunctionType) and function.__name__ == "append")


def _called(looks: bool, result: Any) -> Any:
    """Return a call's `result`, first offering a preemption point if `looks` is true, which means that
    CPython could switch threads after this call.
    """
    return call_ended(result) if looks else result


def _begins() -> None:
    """Offer a preemption point at the start of a function or the end of a loop iteration."""
    call_ended(None)


class _Leaving:
    """A wrapper that adds a preemption point after a context manager's `__exit__`, unless there was
    an error.
    """

    __slots__ = ("_manager",)

    def __init__(self, manager: Any) -> None:
        self._manager = manager

    def __enter__(self) -> object:
        """Enter the wrapped context manager."""
        return self._manager.__enter__()

    def __exit__(self, kind: Any, *error: object) -> Any:
        """Leave the wrapped context manager; without an exception, this counts as the end of a call."""
        result = self._manager.__exit__(kind, *error)
        return call_ended(result) if kind is None else result


def _leaves(manager: Any) -> Any:
    """Wrap a context manager whose `__exit__` needs a preemption point; return others unchanged."""
    leave = getattr(type(manager), "__exit__", None)
    return manager if leave is None or not _looks(leave) else _Leaving(manager)


class _Stops(ast.NodeTransformer):
    """An AST transformer that inserts preemption points into synchronous functions."""

    def __init__(self) -> None:
        self._inside = False
        self._count = 0

    def visit(self, node: ast.AST) -> Any:
        """Visit a node, without instrumenting lambdas, comprehensions and class bodies."""
        outside = self._inside
        if isinstance(node, _OTHER_SCOPES):
            self._inside = False
        made = super().visit(node)
        self._inside = outside
        return made

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        """Instrument a function's body, and add a preemption point at its start."""
        self._body(node, True)
        index = int(ast.get_docstring(node, clean=False) is not None)
        node.body.insert(index, _placed(_look(), node.body[-1]))
        return node

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
        """Visit an async function's body without instrumenting it."""
        return self._body(node, False)

    def _body(self, node: ast.FunctionDef | ast.AsyncFunctionDef, inside: bool) -> ast.AST:
        """Visit only a function's body, leaving its annotations and defaults untouched."""
        outside = self._inside
        self._inside = inside
        node.body = [self.visit(statement) for statement in node.body]
        self._inside = outside
        return node

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        """Visit the value of an annotated assignment, but not its annotation."""
        if node.value is not None:
            node.value = self.visit(node.value)
        return node

    def visit_For(self, node: ast.For) -> ast.AST:
        """Add a preemption point at the end of each iteration of a `for` loop."""
        return self._loop(node)

    def visit_While(self, node: ast.While) -> ast.AST:
        """Add a preemption point at the end of each iteration of a `while` loop."""
        return self._loop(node)

    def _loop(self, node: ast.For | ast.While) -> ast.AST:
        """Instrument a loop, and append a preemption point to its body."""
        self.generic_visit(node)
        if self._inside:
            node.body.append(_placed(_look(), node.body[-1]))
        return node

    def visit_With(self, node: ast.With) -> ast.AST:
        """Wrap each context manager of a `with` statement in a preemption point for its exit."""
        self.generic_visit(node)
        if self._inside:
            for item in node.items:
                made = ast.Call(ast.Name(_LEAVES, ast.Load()), [item.context_expr], [])
                item.context_expr = _placed(made, item.context_expr)
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        """Rewrite a call so that a preemption point follows its return."""
        self.generic_visit(node)
        if not self._inside or (isinstance(node.func, ast.Name) and node.func.id in _PLAIN):
            return node
        self._count += 1
        name = f"__demi_{self._count}"
        kept = ast.NamedExpr(ast.Name(name, ast.Store()), node.func)
        looks = ast.Call(ast.Name(_LOOKS, ast.Load()), [kept], [])
        # `(name, name := None)[0]`: a method that stayed in a name would keep its cursor open
        gone = ast.NamedExpr(ast.Name(name, ast.Store()), ast.Constant(None))
        taken = ast.Tuple([ast.Name(name, ast.Load()), gone], ast.Load())
        function = ast.Subscript(taken, ast.Constant(0), ast.Load())
        again = ast.Call(function, node.args, node.keywords)
        made: ast.AST = _placed(ast.Call(ast.Name(_CALLED, ast.Load()), [looks, again], []), node)
        return made


def _look() -> ast.stmt:
    """Return the statement that calls the preemption hook."""
    return ast.Expr(ast.Call(ast.Name(_BEGINS, ast.Load()), [], []))


def _placed(made: Any, where: ast.AST) -> Any:
    """Give a generated AST node the source position of `where`."""
    ast.copy_location(made, where)
    return ast.fix_missing_locations(made)


def compiled(source: bytes, path: str) -> CodeType:
    """Compile a module's source with preemption points inserted."""
    tree = _Stops().visit(ast.parse(source, path))
    code: CodeType = compile(tree, path, "exec", dont_inherit=True)
    return code


class StoppableModule(KeptModule):
    """A loader for modules that are compiled with preemption points."""

    def get_code(self, fullname: str) -> CodeType:
        """Return the module's instrumented code, compiling it only the first time."""
        if self._code is None:
            path = self.get_filename(fullname)
            self._code = compiled(self.get_data(path), path)
        found: CodeType = self._code
        return found

    def exec_module(self, module: ModuleType) -> None:
        """Add the preemption hooks to a module's globals, and execute it."""
        vars(module).update({_CALLED: _called, _LOOKS: _looks, _BEGINS: _begins, _LEAVES: _leaves})
        super().exec_module(module)
