"""Find the names of shared state that a statement reads and writes.

The result only decides where threads are preempted first, so it may be wrong in both directions:
two objects can have an attribute of the same name, and one object can have two names.
"""

from __future__ import annotations

import ast
from collections.abc import Collection, Iterator

from demi.core.world import Access

FILES = "<files>"
"""Stands for all files and databases of a node."""
ANY_ELEMENT = "[]"
"""Stands for an element of a container that has only a local name."""

_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")
_METHODS = """
    acquire add append appendleft clear close discard extend insert move_to_end pop popitem popleft
    put release remove set setdefault update
"""
_MUTATING_METHODS = frozenset(_METHODS.split())
_STATEFUL_METHODS = _MUTATING_METHODS | {
    *("cancel", "flush", "get_nowait", "notify", "notify_all", "put_nowait", "read", "readline"),
    *("recv", "reverse", "rotate", "seek", "send", "sendall", "shutdown", "sort", "start", "stop"),
    *("submit", "task_done", "wait", "write"),
}
_REMOVING_METHODS = {"clear", "discard", "pop", "popitem", "popleft", "remove"}
_FILE_READERS = {"exists", "glob", "is_dir", "is_file", "isdir", "isfile", "listdir", "stat"}
_FILE_WRITERS = {
    *("commit", "execute", "makedirs", "mkdir", "open", "remove", "rename", "replace", "rmdir"),
    *("rmtree", "touch", "unlink", "write_bytes", "write_text"),
}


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

    reads = set[str]()
    writes = set[str]()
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


class FunctionScope:
    """The local names of one function, from which follows what its statements may share with others.

    Attributes:
        receiver: The name of its first argument, or "" if that is not available in every statement.
    """

    def __init__(self, function: ast.FunctionDef | ast.AsyncFunctionDef | None) -> None:
        """Analyze a function, or for None the top level of a module, which has no local names."""
        self._locals: set[str] = set()
        self.receiver = ""
        self._is_constructor = False
        if function is None:
            return
        nodes = list(ast.walk(function))
        names = [node for node in nodes if isinstance(node, ast.Name)]
        declared = (node.names for node in nodes if isinstance(node, ast.Global | ast.Nonlocal))
        assigned = {node.id for node in names if not isinstance(node.ctx, ast.Load)}
        self._locals = assigned.difference(*declared)
        self._locals.update(node.arg for node in nodes if isinstance(node, ast.arg))
        first = [argument.arg for argument in (*function.args.posonlyargs, *function.args.args)][:1]
        assigned.update(node.name or "" for node in nodes if isinstance(node, ast.ExceptHandler))
        self.receiver = first[0] if first and first[0] not in assigned else ""
        self._is_constructor = function.name in ("__init__", "__post_init__")

    def accesses(self, statement: ast.stmt) -> frozenset[Access]:
        """Return a statement's uses of attributes, of variables that are not local, and of files."""
        found: list[Access | None] = []
        for node in _own_nodes(statement):
            match node:
                case ast.Attribute() | ast.Name():
                    found.append(_assigning(self._access(node, not isinstance(node.ctx, ast.Load))))
                case ast.Subscript():
                    writes = not isinstance(node.ctx, ast.Load)
                    found.append(_assigning(self._access(node.value, writes, True)))
                case ast.withitem():
                    found.append(self._access(node.context_expr, True))
                case ast.Call():
                    found += self._call_accesses(node)
        return frozenset(filter(None, found))

    def _call_accesses(self, call: ast.Call) -> Iterator[Access | None]:
        """Yield what a call probably uses, judging by the name of its function."""
        function = call.func
        name = getattr(function, "attr", None) or getattr(function, "id", "")
        if isinstance(function, ast.Attribute) and name in _STATEFUL_METHODS:
            access = self._access(function.value, True, True)
            yield _assigning(access) if name in _REMOVING_METHODS else access
        owner = getattr(getattr(function, "value", None), "id", "")
        if name in ("remove", "replace") and owner != "os":
            return  # Lists and strings have these methods, too.
        if name in _FILE_READERS or name in _FILE_WRITERS:
            yield _assigning(Access(FILES, name in _FILE_WRITERS))

    def _access(self, node: ast.expr, writes: bool, of_contents: bool = False) -> Access | None:
        """Return the use of an expression, or with `of_contents` of its elements; None if it is local."""
        if isinstance(node, ast.Attribute):
            is_own = isinstance(node.value, ast.Name) and node.value.id == self.receiver
            # Other threads can hardly know an object that is being constructed.
            is_new = is_own and self._is_constructor and not of_contents
            return Access(node.attr, writes and not is_new, is_own)
        if isinstance(node, ast.Subscript):
            return self._access(node.value, writes, True)
        if not isinstance(node, ast.Name):
            return None
        if node.id not in self._locals:
            return Access(node.id, writes)
        is_own = of_contents and node.id == self.receiver
        return Access(ANY_ELEMENT, writes, True) if is_own else None


def _assigning(access: Access | None) -> Access | None:
    """Mark an access as an assignment, if it writes."""
    return access._replace(assigns=True) if access is not None and access.writes else access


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
