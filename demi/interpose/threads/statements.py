"""Compile the modules in `Program.switches` so that threads can be preempted between statements.

Each statement of each function is preceded by a call that counts it and checks for a breakpoint.
The count means the same in every run and on every Python. Tracing could not provide that, because
it belongs to the operating system's thread, in which all these threads are greenlets.

`ext:interrupt(n1)` with the arguments `{"turns": 17}` preempts the thread that the next event of n1
runs, before its 17th statement. Statements at the top level of a module do not count. In a program
without `switches`, lock acquisitions are counted instead, which is enough if it shares nothing
without a lock (Musuvathi and Qadeer, PLDI 2007). For places, see `demi/interpose/breakpoints.py`.
"""

from __future__ import annotations

import ast
import importlib.machinery
import os
import sys
from collections.abc import Sequence
from functools import cache
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import TypeVar

from demi.interpose.python.call_sites import is_under
from demi.interpose.python.shared_names import accessed_names, module_variables
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.places import STATEMENT_HOOK, Place, place_name

_STORE_HOOK = "__demi_store__"
_Spec = TypeVar("_Spec", bound=ModuleSpec | None)

_places: list[Place] = []
"""The places of all compiled modules. Compiled code refers to them by index."""


def _before_statement(index: int) -> None:
    """Offer a preemption before a statement; instrumented code calls this with the place's index."""
    task = CURRENT.task
    if task is not None:
        task.host.may_stop()
        if CURRENT.watching is not None:
            CURRENT.watching.reach(_places[index])


def _before_store(operand: object, index: int) -> object:
    """Offer a preemption inside a statement, such as before `a.b += operand` stores its sum.

    Unlike a statement it is not counted, so that the counts in stored traces keep their meaning.
    """
    if CURRENT.watching is not None:
        CURRENT.watching.reach(_places[index])
    return operand


class _Instrumenter(ast.NodeTransformer):
    """An AST transformer that inserts a call to the preemption hook before each statement in a module's
    functions.
    """

    def __init__(self, tree: ast.Module, module: str, path: str, free_threaded: bool) -> None:
        self._variables = module_variables(tree)
        self._file = os.path.basename(path)
        self._free_threaded = free_threaded
        self._scopes = [module]
        self._function_line: int | None = None  # None outside of functions

    def generic_visit(self, node: ast.AST) -> ast.AST:
        """Visit a node, and insert a preemption hook before each statement inside a function."""
        outer_line, depth = self._function_line, len(self._scopes)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            self._scopes.append(node.name)
            self._function_line = None if isinstance(node, ast.ClassDef) else node.lineno
        super().generic_visit(node)
        if self._function_line is not None and isinstance(node, ast.comprehension):
            node.ifs.insert(0, self._iteration_hook(node))
        elif self._function_line is not None:
            for field in ("body", "orelse", "finalbody"):
                block = getattr(node, field, None)
                if isinstance(block, list):
                    setattr(node, field, [new for old in block for new in self._with_call(old)])
        self._function_line = outer_line
        del self._scopes[depth:]
        return node

    def _iteration_hook(self, loop: ast.comprehension) -> ast.expr:
        """Return a true condition that offers a preemption in each round of a comprehension."""
        line = loop.iter.lineno
        name = place_name(".".join(self._scopes), line - (self._function_line or 0))
        place = Place(
            f"{name} loop",
            f"the next round of the comprehension at {self._file}:{line} in {self._scopes[-1]}",
            *accessed_names(ast.Expr(loop.iter), self._variables),
        )
        return _call(
            _STORE_HOOK, place, loop.iter, ast.copy_location(ast.Constant(True), loop.iter)
        )

    def _with_call(self, statement: ast.stmt) -> list[ast.stmt]:
        """Return a statement preceded by a call of the preemption hook."""
        if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
            return [statement]  # It may be the docstring, which has to come first.
        place = Place(
            place_name(".".join(self._scopes), statement.lineno - (self._function_line or 0)),
            f"{self._file}:{statement.lineno} in {self._scopes[-1]}",
            *accessed_names(statement, self._variables),
        )
        if self._free_threaded and isinstance(statement, ast.AugAssign) and place.writes:
            # Python loads the target before it evaluates the operand, so this call divides the two.
            store = place._replace(
                name=f"{place.name} store",
                description=f"it stores the result of {place.description}",
                needs_free_threading=True,
            )
            statement.value = _call(_STORE_HOOK, store, statement.value, statement.value)
        call = ast.Expr(_call(STATEMENT_HOOK, place, statement))
        return [ast.copy_location(call, statement), statement]


def _call(function: str, place: Place, location: ast.AST, *arguments: ast.expr) -> ast.expr:
    """Register a preemption point, and return the AST of a call to `function` with the point's index as
    its last argument.
    """
    _places.append(place)
    name, index = ast.Name(function, ast.Load()), ast.Constant(len(_places) - 1)
    call = ast.Call(name, [*arguments, index], [])
    for node in (name, index, call):
        ast.copy_location(node, location)
    return call


@cache
def _compile(source: bytes, path: str, module: str, free_threaded: bool) -> CodeType:
    """Compile a module's source with a preemption hook before each statement."""
    tree = ast.parse(source, path)
    _Instrumenter(tree, module, path, free_threaded).visit(tree)
    return compile(tree, path, "exec", dont_inherit=True)


class _Loader(importlib.machinery.SourceFileLoader):
    """Compiles a module from its source, ignoring cached bytecode."""

    free_threaded = False

    def get_code(self, fullname: str) -> CodeType:
        """Compile the module's source with preemption hooks."""
        path = self.get_filename(fullname)
        return _compile(self.get_data(path), path, fullname, self.free_threaded)

    def exec_module(self, module: ModuleType) -> None:
        """Add the preemption hooks to the module's globals, and execute it."""
        vars(module).update({STATEMENT_HOOK: _before_statement, _STORE_HOOK: _before_store})
        super().exec_module(module)


def instrument(spec: _Spec) -> _Spec:
    """Make a module load with a preemption hook before each statement, if the running node has asked for
    that in `Program.switches`. Return the spec.
    """
    host = CURRENT.host
    if spec is None or host is None or not is_under(spec.name, host.switches):
        return spec
    if isinstance(spec.loader, importlib.machinery.SourceFileLoader):
        spec.loader = loader = _Loader(spec.loader.name, spec.loader.path)
        loader.free_threaded = host.free_threaded
    return spec


class _Finder:
    """An import finder for the modules in which the running node's threads may be preempted before every
    statement (`Program.switches`).
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec that loads the module with preemption hooks, or None if the running node has not
        asked for them in this module.
        """
        if CURRENT.host is None or not is_under(name, CURRENT.host.switches):
            return None
        return instrument(importlib.machinery.PathFinder.find_spec(name, path, target))


_FINDER = _Finder()


def install_finder() -> None:
    """Instrument the modules that nodes import from now on."""
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
