"""Programs whose threads may be stopped at their calls, which is where CPython lets another thread go on.

Since Python 3.10 the interpreter looks for other threads only where a function of Python
begins, where a call into C has ended, and where a loop goes round.  So a module is compiled with a call of
our own at these places, and `if left: left -= 1` stays one piece, as it is with the GIL.

Not here: whether the thread that runs stops there (`workers.py`).
"""

from __future__ import annotations

import ast
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from demi.interpose.asyncio.host_threads import call_ended
from demi.interpose.asyncio.isolation import KeptModule

_CALLED, _LOOKS, _BEGINS = "__demi_called__", "__demi_looks__", "__demi_begins__"
_LEAVES = "__demi_leaves__"
_PLAIN = {"len", "isinstance", "type", "super", "locals", "vars", "dir", "eval", "exec", "globals"}
"""Names of functions after which the interpreter does not look, or which look at their caller."""
_OTHER_SCOPES = (
    ast.Lambda,
    ast.ListComp,
    ast.SetComp,
    ast.DictComp,
    ast.GeneratorExp,
    ast.ClassDef,
)


def _looks(function: Any) -> bool:
    """Does the interpreter look for other threads when a call of this has ended?

    One of the program's own functions was left without a look, and so is `append`.
    """
    plain = function.__func__ if isinstance(function, MethodType) else function
    if isinstance(plain, FunctionType) and _BEGINS in plain.__globals__:
        return False
    return not (isinstance(function, BuiltinFunctionType) and function.__name__ == "append")


def _called(looks: bool, result: Any) -> Any:
    """A call has ended."""
    return call_ended(result) if looks else result


def _begins() -> None:
    """A function begins, or a loop goes round."""
    call_ended(None)


class _Leaving:
    """A context manager whose `__exit__` the interpreter calls, as any other function, when a block ends.

    After an exception it does not look for other threads.
    """

    __slots__ = ("_manager",)

    def __init__(self, manager: Any) -> None:
        self._manager = manager

    def __enter__(self) -> Any:
        return self._manager.__enter__()

    def __exit__(self, kind: Any, *error: Any) -> Any:
        result = self._manager.__exit__(kind, *error)
        return call_ended(result) if kind is None else result


def _leaves(manager: Any) -> Any:
    """What `with` gets instead of a context manager; the program's own ones have looks inside."""
    leave = getattr(type(manager), "__exit__", None)
    return manager if leave is None or not _looks(leave) else _Leaving(manager)


class _Stops(ast.NodeTransformer):
    """Puts our calls into functions that threads may run: those without `async`."""

    def __init__(self) -> None:
        self._inside = False
        self._count = 0

    def visit(self, node: ast.AST) -> Any:
        outside = self._inside
        if isinstance(node, _OTHER_SCOPES):
            self._inside = False
        made = super().visit(node)
        self._inside = outside
        return made

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self._body(node, True)
        at = int(ast.get_docstring(node, clean=False) is not None)
        node.body.insert(at, _placed(_look(), node.body[-1]))
        return node

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
        return self._body(node, False)

    def _body(self, node: ast.FunctionDef | ast.AsyncFunctionDef, inside: bool) -> ast.AST:
        """Only that: an annotation may have no names of ours, and is often not evaluated."""
        outside, self._inside = self._inside, inside
        node.body = [self.visit(one) for one in node.body]
        self._inside = outside
        return node

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        if node.value is not None:
            node.value = self.visit(node.value)
        return node

    def visit_For(self, node: ast.For) -> ast.AST:
        return self._loop(node)

    def visit_While(self, node: ast.While) -> ast.AST:
        return self._loop(node)

    def _loop(self, node: ast.For | ast.While) -> ast.AST:
        self.generic_visit(node)
        if self._inside:
            node.body.append(_placed(_look(), node.body[-1]))
        return node

    def visit_With(self, node: ast.With) -> ast.AST:
        self.generic_visit(node)
        if self._inside:
            for item in node.items:
                made = ast.Call(ast.Name(_LEAVES, ast.Load()), [item.context_expr], [])
                item.context_expr = _placed(made, item.context_expr)
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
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
    return ast.Expr(ast.Call(ast.Name(_BEGINS, ast.Load()), [], []))


def _placed(made: Any, where: ast.AST) -> Any:
    ast.copy_location(made, where)
    return ast.fix_missing_locations(made)


def compiled(source: bytes, path: str) -> CodeType:
    """The code of a module, with our calls."""
    tree = _Stops().visit(ast.parse(source, path))
    code: CodeType = compile(tree, path, "exec", dont_inherit=True)
    return code


class StoppableModule(KeptModule):
    """A module of a host whose threads may stop at calls."""

    def get_code(self, fullname: str) -> CodeType:
        if self._code is None:
            path = self.get_filename(fullname)
            self._code = compiled(self.get_data(path), path)
        found: CodeType = self._code
        return found

    def exec_module(self, module: ModuleType) -> None:
        vars(module).update({_CALLED: _called, _LOOKS: _looks, _BEGINS: _begins, _LEAVES: _leaves})
        super().exec_module(module)
