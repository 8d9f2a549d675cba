"""Watch lines in Python processes. `agent/demi_watch.py` traces them and evaluates the expressions."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from inspect import CO_OPTIMIZED
from pathlib import Path
from types import CodeType

from demi.core.errors import UsageError
from demi.debugger.line_watch.question import HitLog, Place, Value
from demi.debugger.line_watch.read_only import make_read_only
from demi.debugger.python_agents import PythonAgents, may_run_python
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.world import ProcessWorld

_TASK_CHARACTERS = 4096
"""The agent has room for twice as long a reply, and asks for the rest."""
_Scopes = dict[tuple[str, int], tuple[str, list[str]]]
"""By a function's name and first line: its class, and the enclosing functions' variables."""


class PythonWatch:
    """Answers the agents of some nodes, and writes what they report into a log."""

    def __init__(self, world: ProcessWorld, nodes: Sequence[str], log: HitLog) -> None:
        self._world = world
        self._log = log
        self._place = log.question.place
        self._nodes = [node for node in nodes if may_run_python(world, node)]
        self._agents = PythonAgents(world, self._answer)
        self._paths: dict[str, str] = {}
        question = log.question
        condition = make_read_only(question.condition) if question.condition else None
        expressions = [make_read_only(text) for text in question.expressions]
        parts = [*filter(None, [condition]), *expressions]
        self._variables = {name for part in parts for name in part.variables}
        self._task = ascii(
            (condition and (*condition,), [*map(tuple, expressions)], question.follows_writes)
        )

    def installed(self) -> AbstractContextManager[None]:
        """Return the context in which the run must take place."""
        return self._agents.install(self._nodes)

    def attach(self) -> None:
        """Begin to report visits."""
        self._agents.arm(True)

    def explain_missing_file(self) -> UsageError:
        return UsageError(
            f"no Python process has run a file {self._place.file}",
            remedy="check the name, and give the folder too for a file of the standard library;"
            " a program that replaces PYTHONPATH or uses -I cannot be watched",
        )

    def _answer(self, thread: Thread, kind: str, text: str) -> str:
        if kind == "hello":
            return f"watch 0 {self._place.file}"
        if kind == "task":
            return self._task[int(text) :][:_TASK_CHARACTERS]
        if kind == "file":
            return ascii(self._select_lines(thread.process.host.name, text))
        self._agents.reveal()
        self._log.count_stop()
        place, results, instance = ast.literal_eval(text)
        values = [Value(*result) for result in results]
        if kind == "change":
            self._log.add_change(thread, values[0], place, instance)
        elif kind == "unfollowed":
            self._log.note_unfollowed(instance)
        elif (accepted := self._log.accept(values)) is not None:
            self._log.add(thread, place, accepted, instance=instance)
        return ""

    def _select_lines(
        self, node: str, path: str
    ) -> tuple[list[tuple[int, int]], list[str] | None, _Scopes]:
        """Return the wanted ranges of a file's lines, and their functions and scopes if those are known."""
        place = self._place
        if self._paths.setdefault(node, path) != path:
            raise place.ambiguous((self._paths[node], path))
        try:
            tree = ast.parse(Path(self._world.found_outside(path, node)).read_bytes())
        except (OSError, SyntaxError, ValueError) as error:  # Its Python may be newer than demi's.
            if place.function:
                raise UsageError(f"{path} cannot be read", remedy="name lines instead") from error
            self._log.code_lines.update(range(place.first, place.last + 1))
            return [(place.first, place.last)], None, {}
        ranges = [*_find_function(tree, place)] if place.function else [(place.first, place.last)]
        wanted = {line for first, last in ranges for line in range(first, last + 1)}
        module = compile(tree, path, "exec", dont_inherit=True)
        functions = [*_list_code(module)]
        with_code = {line for _, lines in functions for line in lines}
        if wanted.isdisjoint(with_code):
            raise place.without_code(with_code)
        self._log.code_lines |= wanted & with_code
        names = {name for name, lines in functions if not wanted.isdisjoint(lines)}
        scopes = {
            key: (class_name, sorted(self._variables.intersection(outer)))
            for key, (class_name, outer) in _list_scopes(module)
            if key[0] in names and key[1] <= max(wanted)
        }
        return ranges, sorted(names), scopes


def _find_function(parent: ast.AST, place: Place, scope: str = "") -> Iterator[tuple[int, int]]:
    """Yield the first and last line of the body of each function whose qualified name ends as wanted."""
    for node in ast.iter_child_nodes(parent):
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield from _find_function(node, place, scope)
        elif is_function and f"{scope}.{node.name}".endswith(f".{place.function}"):
            yield node.body[0].lineno, node.end_lineno or node.lineno
        else:
            yield from _find_function(node, place, f"{scope}.{node.name}")


def _list_scopes(
    parent: CodeType, class_name: str = "", outer: frozenset[str] = frozenset()
) -> Iterator[tuple[tuple[str, int], tuple[str, list[str]]]]:
    """Yield the items of `_Scopes` for all that is defined in some code."""
    for code in parent.co_consts:
        if isinstance(code, CodeType):
            is_function = code.co_flags & CO_OPTIMIZED
            own_class = class_name if is_function else code.co_name
            yield (code.co_name, code.co_firstlineno), (own_class, sorted(outer))
            own = {*code.co_varnames, *code.co_cellvars} if is_function else set()
            yield from _list_scopes(code, own_class, outer | own)


def _list_code(code: CodeType) -> Iterator[tuple[str, set[int]]]:
    """Yield the name and the lines of a module's code, and of all that is defined in it."""
    yield code.co_name, {line for _, _, line in code.co_lines() if line}
    for part in code.co_consts:
        if isinstance(part, CodeType):
            yield from _list_code(part)
