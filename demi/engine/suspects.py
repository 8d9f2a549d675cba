"""List the lines of a target's source that may make it nondeterministic. This is a hint, not a proof."""

from __future__ import annotations

import ast
import inspect
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from demi.core.target import Target, as_target

MAX_SUSPECTS = 6  # more would not be read
_NONDETERMINISTIC_CALLS = {
    "time.time",
    "time.time_ns",
    "time.monotonic",
    "time.perf_counter",
    "datetime.now",
    "datetime.utcnow",
    "datetime.datetime.now",
    "os.urandom",
    "uuid.uuid1",
    "uuid.uuid4",
    "id",
    "hash",
    "os.getpid",
    "secrets.token_hex",
    "secrets.token_bytes",
    "next",
}
_CONTAINERS = {"list", "dict", "set", "deque", "defaultdict", "Counter", "OrderedDict", "bytearray"}
_MUTATING_METHODS = {
    "append",
    "extend",
    "insert",
    "add",
    "update",
    "setdefault",
    "pop",
    "popleft",
    "popitem",
    "appendleft",
    "remove",
    "discard",
    "clear",
}
_REASONS = {
    "next": "may use a counter or iterator that keeps its value between runs",
    "hash": "differs with the hash seed",
}


def find_suspects(target: Target) -> list[str]:
    """List suspicious lines of the target's modules, as in `file.py:12: calls time.time()`."""
    found: list[str] = []
    for path in _source_files(target):
        try:
            tree = ast.parse(path.read_bytes(), str(path))
        except OSError, SyntaxError, ValueError:
            continue
        shown = os.path.relpath(path)
        lines = sorted({*_nondeterministic_lines(tree), *_shared_state_changes(tree)})
        found += [f"{shown}:{line}: {why}" for line, why in lines]
    return found[:MAX_SUSPECTS]


def _source_files(target: Target) -> list[Path]:
    """Return the files that define the target, and then the other files of their packages."""
    modules = {
        Path(file).resolve(): module
        for module in list(sys.modules.values())
        if isinstance(file := getattr(module, "__file__", None), str) and file.endswith(".py")
    }
    made = inspect.getsourcefile(inspect.unwrap(target.make))
    homes = {
        file
        for file, module in modules.items()
        if any(_is_target_or_builder(value, target) for value in vars(module).values())
    }
    homes |= {Path(made).resolve()} if made else set()
    packages = {file.parent for file in homes if (file.parent / "__init__.py").is_file()}
    near = {file for file in modules if any(file.is_relative_to(value) for value in packages)}
    return [file for file in (*sorted(homes), *sorted(near - homes)) if not _is_of_demi(file)]


def _is_of_demi(file: Path) -> bool:
    """Return whether a file is one of demi's own, such as that of a builder, and of no built-in target."""
    package = Path(__file__).resolve().parents[1]
    return file.is_relative_to(package) and not file.is_relative_to(package / "targets")


def _is_target_or_builder(value: object, target: Target) -> bool:
    """Return whether an object is this target or its builder, which makes a new one each time."""
    found = as_target(value) if hasattr(type(value), "__demi_target__") else value
    return isinstance(found, Target) and found.make == target.make


def _nondeterministic_lines(tree: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield (line, reason) for each call or set iteration that may be nondeterministic."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Call):
            name = (
                ast.unparse(node.func) if isinstance(node.func, (ast.Name, ast.Attribute)) else ""
            )
            if name in _NONDETERMINISTIC_CALLS or (
                name.startswith("random.") and name != "random.Random"
            ):
                yield (
                    node.lineno,
                    f"calls {name}()" + (f": {_REASONS[name]}" if name in _REASONS else ""),
                )
            elif name in ("list", "tuple", "next", "iter", "enumerate") and node.args:
                yield from _set_iteration(node.args[0])
        elif isinstance(node, (ast.For, ast.comprehension)):
            yield from _set_iteration(node.iter)


def _set_iteration(node: ast.expr) -> Iterator[tuple[int, str]]:
    """Yield (line, reason) if the iterated expression is visibly a set."""
    made = isinstance(node, ast.Call) and ast.unparse(node.func) in ("set", "frozenset")
    if made or isinstance(node, (ast.Set, ast.SetComp)):
        yield node.lineno, "iterates over a set, whose order depends on hashes"


def _shared_state_changes(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the lines that change module or class state, which the next run would inherit."""
    names = {
        target.id
        for node in tree.body
        if isinstance(node, (ast.Assign, ast.AnnAssign)) and _is_container(node.value)
        for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
        if isinstance(target, ast.Name)
    }
    classes = {node.name for node in tree.body if isinstance(node, ast.ClassDef)}
    for function in ast.walk(tree):
        if isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef)):
            for node in ast.walk(function):
                for line, name in _mutations(node, names, classes):
                    yield line, f"changes {name}, which is kept between runs"


def _is_container(value: ast.expr | None) -> bool:
    """Return whether an expression creates a mutable container."""
    if isinstance(value, ast.Call):
        return ast.unparse(value.func).rsplit(".", 1)[-1] in _CONTAINERS
    return isinstance(value, (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp))


def _mutations(node: ast.AST, names: set[str], classes: set[str]) -> Iterator[tuple[int, str]]:
    """Yield (line, name) if a node mutates one of the module's containers or class attributes."""
    if isinstance(node, ast.Global):
        yield from ((node.lineno, name) for name in node.names)
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        owner = node.func.value
        if (
            isinstance(owner, ast.Name)
            and owner.id in names
            and node.func.attr in _MUTATING_METHODS
        ):
            yield node.lineno, owner.id
    elif isinstance(node, (ast.Assign, ast.AugAssign, ast.Delete)):
        for target in [node.target] if isinstance(node, ast.AugAssign) else node.targets:
            if not isinstance(target, (ast.Subscript, ast.Attribute)):
                continue
            home = target.value.id if isinstance(target.value, ast.Name) else ""
            if isinstance(target, ast.Attribute) and home in classes:
                yield node.lineno, f"{home}.{target.attr}"
            elif isinstance(target, ast.Subscript) and home in names:
                yield node.lineno, home
