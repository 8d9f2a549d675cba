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
from typing import cast

from demi.interpose.python.call_sites import is_under
from demi.interpose.python.shared_names import FunctionScope, accessed_names, module_variables
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.places import STATEMENT_HOOK, Place, place_name
from demi.interpose.threads.time_slices import end_slice

_STORE_HOOK = "__demi_store__"

_places: list[Place] = []
"""The places of all compiled modules. Compiled code refers to them by index."""


def _before_statement(index: int, owner: object = None) -> None:
    """Offer a preemption before a statement. Instrumented code calls this with the place's index and the
    function's first argument.
    """
    task = CURRENT.task
    if task is not None:
        # This runs so often that it spells out `may_stop`, and calls `reach` only if that has work.
        host = task.host
        host.statements += 1
        if host.statements == host.stop:
            host.stop_now()
        if CURRENT.watching is not None:
            place = _places[index]
            if host.recorder is not None or place.name in host.breakpoints.visits_left:
                host.reach(place, owner)


def _before_sliced_statement(index: int, owner: object = None) -> None:
    """Replace `_before_statement` in a program with time slices."""
    task = CURRENT.task
    # Only the first run imports a module, and all runs must count the same.
    if task is not None and not task.host.modules.is_loading:
        task.slice_used += 1
        if task.slice_used >= task.host.slice_length:
            end_slice(task)
    _before_statement(index, owner)


def _before_store(operand: object, index: int) -> object:
    """Offer a preemption inside a statement, such as before `a.b += operand` stores its sum.

    Unlike a statement it is not counted, so that the counts in stored traces keep their meaning.
    """
    if CURRENT.watching is not None:
        CURRENT.watching.reach(_places[index])
    return operand


class _Instrumenter(ast.NodeTransformer):
    """An AST transformer that inserts a call to the preemption hook before each statement in a module's
    functions, and at the points inside a statement where another thread can make a difference.
    """

    def __init__(self, tree: ast.Module, module: str, path: str, free_threaded: bool) -> None:
        self._variables = module_variables(tree)
        self._file = os.path.basename(path)
        self._free_threaded = free_threaded
        self._scopes = [module]
        self._function: FunctionScope | None = None  # None outside of functions
        self._function_line = 0

    def generic_visit(self, node: ast.AST) -> ast.AST:
        """Visit a node, and insert a preemption hook before each statement inside a function."""
        outer = (self._function, self._function_line)
        depth = len(self._scopes)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            self._scopes.append(node.name)
            self._function = None if isinstance(node, ast.ClassDef) else FunctionScope(node)
            self._function_line = node.lineno
        super().generic_visit(node)
        if self._function is not None and isinstance(node, ast.comprehension):
            node.ifs.insert(0, self._iteration_hook(node))
        elif self._function is not None:
            for field in ("body", "orelse", "finalbody"):
                block = getattr(node, field, None)
                if isinstance(block, list):
                    setattr(node, field, [new for old in block for new in self._with_call(old)])
        self._function, self._function_line = outer
        del self._scopes[depth:]
        return node

    def visit_script(self, tree: ast.Module) -> None:
        """Visit a module whose top-level statements run in a thread, like those of a function."""
        self._function = FunctionScope(None)
        self.visit(tree)

    def _place(self, statement: ast.stmt, line: int) -> Place:
        """Return the place before a statement of the current function."""
        assert self._function is not None
        return Place(
            place_name(".".join(self._scopes), line - self._function_line),
            f"{self._file}:{line} in {self._scopes[-1]}",
            *accessed_names(statement, self._variables),
            accesses=self._function.accesses(statement),
        )

    def _iteration_hook(self, loop: ast.comprehension) -> ast.expr:
        """Return a true condition that offers a preemption in each round of a comprehension."""
        place = self._place(ast.Expr(loop.iter), loop.iter.lineno)
        return _hook_condition(
            _part_of(place, "loop", "the next round of the comprehension at"), loop.iter
        )

    def _with_call(self, statement: ast.stmt) -> list[ast.stmt]:
        """Return a statement preceded by a call of the preemption hook."""
        if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
            return [statement]  # It may be the docstring, which has to come first.
        if isinstance(statement, ast.ImportFrom) and statement.module == "__future__":
            return [statement]
        place = self._place(statement, statement.lineno)
        if place.accesses or isinstance(statement, ast.With):
            _divide(statement, place)
        if self._free_threaded and isinstance(statement, ast.AugAssign) and place.writes:
            # Python loads the target before it evaluates the operand, so this call divides the two.
            store = _part_of(place, "store", "it stores the result of")
            store = store._replace(needs_free_threading=True)
            statement.value = _call(_STORE_HOOK, store, statement.value, statement.value)
        call = _call(STATEMENT_HOOK, place, statement)
        if self._function is not None and self._function.receiver:
            call.args.append(ast.copy_location(ast.Name(self._function.receiver, ast.Load()), call))
        return [ast.copy_location(ast.Expr(call), statement), statement]


def _part_of(place: Place, suffix: str, words: str) -> Place:
    """Return a place inside the statement of another one. `words` precede its description."""
    return place._replace(name=f"{place.name} {suffix}", description=f"{words} {place.description}")


def _hook_condition(place: Place, location: ast.expr) -> ast.expr:
    """Return an expression that offers a preemption at a place, and is true."""
    return _call(_STORE_HOOK, place, location, ast.copy_location(ast.Constant(True), location))


def _divide(statement: ast.stmt, place: Place) -> None:
    """Add the preemption points that lie inside a statement which uses shared data."""
    divider = _Divider(place)
    match statement:
        case ast.If() | ast.While() | ast.Assert():
            statement.test = divider.visit(statement.test)
            if isinstance(statement, ast.While) and not isinstance(statement.test, ast.Constant):
                again = _part_of(place, "test", "it tests the condition at")
                statement.test = _after(_hook_condition(again, statement.test), statement.test)
        case ast.Assign(targets=[ast.Name()]) if not place.writes:
            statement.value = divider.visit_inside(statement.value)
        case ast.Expr() | ast.Return() if statement.value is not None:
            statement.value = divider.visit_inside(statement.value)
        case ast.With():
            for item in statement.items[1:]:
                item.context_expr = divider.before(item.context_expr)
        case ast.Assign() | ast.AugAssign() | ast.Delete():
            divider.generic_visit(statement)


def _after(condition: ast.expr, value: ast.expr) -> ast.expr:
    """Return an expression that evaluates a true condition, and then has the value of another one."""
    return ast.copy_location(ast.BoolOp(ast.And(), [condition, value]), value)


class _Divider(ast.NodeTransformer):
    """An AST transformer that offers preemptions inside one statement: between the operands of `and`, `or`,
    `if` and `with`, and, if the statement writes shared data, after each call whose result it still needs.
    """

    def __init__(self, place: Place) -> None:
        self._place = place
        self._count = 0
        self._writes = any(access.writes for access in place.accesses)

    def _next_place(self) -> Place:
        """Return the next place inside the statement."""
        self._count += 1
        return _part_of(self._place, f"part {self._count}", "it completes the statement at")

    def before(self, operand: ast.expr) -> ast.expr:
        """Return an operand that offers a preemption before it is evaluated."""
        return _after(_hook_condition(self._next_place(), operand), operand)

    def _before(self, operand: ast.expr) -> ast.expr:
        """Call `before` on an operand, if that can read shared data."""
        can_read = any(
            isinstance(node, ast.Attribute | ast.Subscript) for node in ast.walk(operand)
        )
        return self.before(operand) if can_read else operand

    def visit_inside(self, value: ast.expr) -> ast.expr:
        """Visit an expression after which its statement uses nothing shared any more."""
        visited = self.generic_visit(value) if isinstance(value, ast.Call) else self.visit(value)
        return cast(ast.expr, visited)

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.expr:
        """Offer a preemption before each operand but the first."""
        self.generic_visit(node)
        node.values[1:] = map(self._before, node.values[1:])
        return node

    def visit_IfExp(self, node: ast.IfExp) -> ast.expr:
        """Offer a preemption between the condition and the value that it selects."""
        self.generic_visit(node)
        node.body, node.orelse = self._before(node.body), self._before(node.orelse)
        return node

    def visit_Call(self, node: ast.Call) -> ast.expr:
        """Offer a preemption after a call has returned."""
        self.generic_visit(node)
        if not self._writes or getattr(node.func, "id", "") == _STORE_HOOK:
            return node
        return _call(_STORE_HOOK, self._next_place(), node, node)


def _call(function: str, place: Place, location: ast.AST, *arguments: ast.expr) -> ast.Call:
    """Register a preemption point, and return the AST of a call to `function` with the point's index as
    its last argument.
    """
    _places.append(place)
    name = ast.Name(function, ast.Load())
    index = ast.Constant(len(_places) - 1)
    call = ast.Call(name, [*arguments, index], [])
    for node in (name, index, call):
        ast.copy_location(node, location)
    return call


@cache
def _compile(
    source: bytes, path: str, module: str, free_threaded: bool, is_script: bool
) -> CodeType:
    """Compile a module's source with a preemption hook before each statement."""
    tree = ast.parse(source, path)
    instrumenter = _Instrumenter(tree, module, path, free_threaded)
    (instrumenter.visit_script if is_script else instrumenter.visit)(tree)
    return compile(tree, path, "exec", dont_inherit=True)


class _Loader(importlib.machinery.SourceFileLoader):
    """Compiles a module from its source, ignoring cached bytecode."""

    free_threaded = time_slices = is_script = False

    def get_code(self, fullname: str) -> CodeType:
        """Compile the module's source with preemption hooks."""
        path = self.get_filename(fullname)
        return _compile(self.get_data(path), path, fullname, self.free_threaded, self.is_script)

    def exec_module(self, module: ModuleType) -> None:
        """Add the preemption hooks to the module's globals, and execute it."""
        self.add_hooks(module)
        super().exec_module(module)

    def add_hooks(self, module: ModuleType) -> None:
        """Add the preemption hooks to a module's globals."""
        hook = _before_sliced_statement if self.time_slices else _before_statement
        vars(module).update({STATEMENT_HOOK: hook, _STORE_HOOK: _before_store})


def run_script(module: ModuleType) -> None:
    """Execute a new module's file under the name `__main__`, with preemption hooks if it gets any."""
    loader = cast(importlib.machinery.SourceFileLoader, module.__loader__)
    name = module.__name__
    if isinstance(loader, _Loader):
        loader.is_script = True
        loader.add_hooks(module)
    module.__name__ = "__main__"
    exec(cast(CodeType, loader.get_code(name)), vars(module))


def _is_selected(module: str, switches: Sequence[str]) -> bool:
    """Return whether `switches` names a module. `package.__init__` selects only the package's own file."""
    return is_under(f"{module}.__init__", switches)


def instrument[Spec: ModuleSpec | None](spec: Spec) -> Spec:
    """Make a module load with a preemption hook before each statement, if the running node has asked for
    that in `Program.switches`. Return the spec.
    """
    host = CURRENT.host
    if spec is None or host is None or not _is_selected(spec.name, host.switches):
        return spec
    if isinstance(spec.loader, importlib.machinery.SourceFileLoader):
        spec.loader = loader = _Loader(spec.loader.name, spec.loader.path)
        loader.free_threaded = host.free_threaded
        loader.time_slices = host.time_slices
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
        if CURRENT.host is None or not _is_selected(name, CURRENT.host.switches):
            return None
        return instrument(importlib.machinery.PathFinder.find_spec(name, path, target))


_FINDER = _Finder()


def install_finder() -> None:
    """Instrument the modules that nodes import from now on."""
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(1, _FINDER)  # The first one has to see every import.
