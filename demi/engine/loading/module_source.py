"""Learn from the source of a module what it holds, without running any of it."""

from __future__ import annotations

import ast
import importlib.util
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from pathlib import Path

TARGET_BUILDERS = frozenset(
    "actors services programs processes application replicated Target TargetBuilder".split()  # noqa: SIM905
)
"""The functions and classes of demi that make a target."""
_USUAL_APPLICATION_NAMES = ("app", "application", "api")
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def locate_module(module: str, folder: Path) -> tuple[Path, Path | None] | None:
    """Find the file of a module as an import would, but without running its packages.

    Return it with the folder that must be added to `sys.path`, which is None for an installed package.
    """
    top, *rest = module.split(".")
    if (
        not all(part.isidentifier() for part in (top, *rest))
        and not (folder / f"{module}.py").is_file()
    ):
        return None
    roots: list[tuple[Path, Path | None]] = [
        (root / top, root) for root in (folder.resolve(), folder.resolve() / "src")
    ]
    if top != "demi" and top not in sys.stdlib_module_names and top not in sys.modules:
        installed = importlib.util.find_spec(top)
        if installed is not None:
            places = installed.submodule_search_locations or [
                str(installed.origin).removesuffix(".py")
            ]
            roots += [(Path(place), None) for place in places]
    for package, root in roots:
        stem = package.joinpath(*rest)
        for file in (stem / "__init__.py", stem.with_name(f"{stem.name}.py")):
            if file.is_file():
                return file, root
    return None


def find_module_file(name: str, folder: Path) -> Path | None:
    """Locate a module's file, preferring an installed one, without importing the packages around it."""
    parts = name.split(".")
    if not all(part.isidentifier() for part in parts):
        return None
    # demi's own targets may be mapped to another directory, which only the import system knows.
    start = 2 if parts[:2] == ["demi", "targets"] else 1
    top = ".".join(parts[:start])
    spec = (
        importlib.util.find_spec(top)
        if start > 1
        else PathFinder.find_spec(top, [*sys.path, str(folder)])
    )
    for part in parts[start:]:
        if spec is None or spec.submodule_search_locations is None:
            return None
        spec = PathFinder.find_spec(part, list(spec.submodule_search_locations))
    return Path(spec.origin) if spec is not None and spec.origin else None


def find_package(folder: Path) -> tuple[str, Path] | None:
    """Return the dotted name of the package in a directory, and where to import it from."""
    folder = folder.resolve()
    parts: list[str] = []
    while (folder / "__init__.py").is_file():
        parts.insert(0, folder.name)
        folder = folder.parent
    return (".".join(parts), folder) if parts else None


class ModuleSource:
    """The syntax tree of a module. That of an unreadable file is empty; its import will say why."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        try:
            self._tree = ast.parse(file.read_bytes() if file else b"")
        except OSError, SyntaxError, ValueError, RecursionError:
            self._tree = ast.parse("")
        self._imports = dict(self._list_imports())

    def _list_imports(self) -> Iterator[tuple[str, str]]:
        """Yield each name that an import binds, with the dotted name that it stands for."""
        for node in ast.walk(self._tree):
            if isinstance(node, ast.Import):
                for alias in node.names:
                    top = alias.name.partition(".")[0]
                    yield (alias.asname, alias.name) if alias.asname else (top, top)
                    yield alias.name, alias.name
            elif isinstance(node, ast.ImportFrom):
                for alias in node.names:
                    names = sorted(TARGET_BUILDERS) if alias.name == "*" else [alias.name]
                    for name in names:
                        yield alias.asname or name, f"{node.module or ''}.{name}".lstrip(".")

    @property
    def imports_demi(self) -> bool:
        return any(name.partition(".")[0] == "demi" for name in self._imports.values())

    def refers_to_package(self, name: str) -> bool:
        """Return whether the module has a relative import, or names a module of this top-level package."""
        texts = [*self._imports.values()]
        for node in ast.walk(self._tree):
            if isinstance(node, ast.ImportFrom) and node.level:
                return True
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                texts.append(node.value)  # such as the settings of a Django project
        return any(text.startswith(f"{name}.") for text in texts)

    def find_usual_application_name(self) -> str:
        """Return the conventional name of an application that the module assigns or imports, or ""."""
        bound = {name for name, _ in self._list_bindings()}
        # `from app import views` imports no application, and `import app` only a module.
        bound |= {name for name, meaning in self._imports.items() if meaning.endswith(f".{name}")}
        return next((name for name in _USUAL_APPLICATION_NAMES if name in bound), "")

    def assigns_target(self, attribute: str) -> bool:
        """Return whether the top level assigns what one of demi's builders has made to this name, or
        to any name if `attribute` is empty.
        """
        bindings = list(self._list_bindings())
        built: set[str] = set()
        while more := {
            name for name, value in bindings if name not in built and self._builds(value, built)
        }:
            built |= more
        assigned = {name for name, value in bindings if not isinstance(value, _FUNCTIONS)} & built
        return attribute.partition(".")[0] in assigned if attribute else bool(assigned)

    def can_build_target(self, folder: Path) -> bool:
        """Return whether this module, or one that it imports from `folder` or from beside itself, uses
        one of demi's builders anywhere.
        """
        pending = [self]
        seen = {self._file}
        while pending:
            source = pending.pop()
            if source._builds(source._tree, set()):
                return True
            for file in source._list_neighbours(folder):
                if file not in seen:
                    seen.add(file)
                    pending.append(ModuleSource(file))
        return False

    def _list_neighbours(self, folder: Path) -> Iterator[Path]:
        for root in (folder, self._file.parent) if self._file else ():
            for name in self._imports.values():
                parts = name.split(".")
                for stem in (root.joinpath(*parts), root.joinpath(*parts[:-1] or parts)):
                    candidates = stem / "__init__.py", stem.with_name(f"{stem.name}.py")
                    yield from filter(Path.is_file, candidates)

    def _list_bindings(self) -> Iterator[tuple[str, ast.AST]]:
        """Yield each name that an import of the module assigns or defines as a function, with its value."""
        pending: list[ast.AST] = [*self._tree.body]
        while pending:
            node = pending.pop()
            if isinstance(node, _FUNCTIONS):
                yield node.name, node
            elif isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
                for assigned in node.targets if isinstance(node, ast.Assign) else [node.target]:
                    if isinstance(assigned, ast.Name):
                        yield assigned.id, node.value
            elif isinstance(node, ast.If) and "__main__" in ast.unparse(node.test):
                pending += node.orelse
            elif isinstance(node, ast.stmt | ast.ExceptHandler) and type(node) is not ast.ClassDef:
                pending += ast.iter_child_nodes(node)

    def _builds(self, code: ast.AST, built: set[str]) -> bool:
        """Return whether code refers to a builder, to a target of demi's own, or to a name in `built`."""
        for node in ast.walk(code):
            if not isinstance(node, ast.Name | ast.Attribute):
                continue
            first, dot, rest = ast.unparse(node).partition(".")
            parts = f"{self._imports.get(first, '')}{dot}{rest}".split(".")
            if first in built or (
                parts[0] == "demi" and (parts[-1] in TARGET_BUILDERS or parts[1:2] == ["targets"])
            ):
                return True
        return False
