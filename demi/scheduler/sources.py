"""The files that a target is made of, and the versions of the distributions that they import.

Python reads the files (`ast`), so a sentence of a docstring that begins with "from" is no import; what only a
type checker imports does not count.  Imports are followed through the user's own files, and so are texts such
as "program:main", by which a program is named that demi imports.  So the versions are deterministic, and need
no import: how much else the process has loaded does not matter.

Not here: modules that no source names, and what the distributions need themselves.
"""

from __future__ import annotations

import ast
import os
import platform
import re
import sys
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from hashlib import blake2b
from pathlib import Path
from types import FunctionType
from typing import Any

from demi.core.errors import is_users
from demi.core.target import Target

FILES_MAX = 300  # of one target; a larger one is known by its first files
DEPTH_MAX = 8  # of the objects between a target and its author's functions
_MAIN = re.compile(r"([A-Za-z_][\w.]*):[A-Za-z_]\w*")


def versions_of(target: Target) -> dict[str, str]:
    """`{"python": "3.13.1", "aiohttp": "3.9.0"}`, Python first and the others sorted."""
    return dict(_read(_first(target))[0])


def sources_of(target: Target, *more: Path) -> tuple[Path, ...]:
    """The files that hold the target's code and these, with what they import and is not installed; sorted."""
    return _read(_first(target, *map(str, more)))[1]


def code_of(target: Target, file: str) -> str:
    """A digest of the target's own sources and of the versions that they import; changed code changes it.

    file: of the module that defines it, "" where none does.
    """
    versions, sources = _read(_first(target, file))
    return _digest([repr(versions).encode(), *_contents(sources)])


def own_code_of(target: Target) -> str:
    """A digest of the target's own sources, the same in another folder; "" where none is known."""
    contents = _contents(sources_of(target))
    return _digest(sorted(contents)) if contents else ""


def _contents(sources: Iterable[Path]) -> list[bytes]:
    return [source.read_bytes() for source in sources if source.is_file()]


def _digest(parts: Iterable[bytes]) -> str:
    digest = blake2b(digest_size=8)
    for part in parts:
        digest.update(part)
    return digest.hexdigest()


def differences(recorded: Mapping[str, str], here: Mapping[str, str]) -> str:
    """`aiohttp 3.9.0 (here 3.14.5), python ...`: what a trace was recorded with and is not here."""
    changed = [
        f"{name} {version} (here {here.get(name, 'none')})"
        for name, version in recorded.items()
        if here.get(name) != version
    ]
    return ", ".join(changed)


def _first(target: Target, *more: str) -> tuple[str, ...]:
    files = {
        *more,
        *target.files,
        *(function.__code__.co_filename for function in _functions(target)),
    } - {""}
    return tuple(sorted(file for file in files if is_users(file)))


def _functions(target: Target) -> Iterator[FunctionType]:
    """The functions that a target is made of, through the objects that hold them."""
    level: list[Any] = [target.make, target.invariants, target.profile]
    seen: set[int] = set()
    for _ in range(DEPTH_MAX):
        following: list[Any] = []
        for one in level:
            if id(one) in seen:
                continue
            seen.add(id(one))
            if isinstance(one, FunctionType):
                yield one
                following += [_content(cell) for cell in one.__closure__ or ()]
            elif isinstance(one, dict):
                following += one.values()
            elif isinstance(one, list | tuple):
                following += one
            elif isinstance(one, type):  # of a node
                following += vars(one).values()
            elif type(one).__module__.startswith("demi.") or callable(one):
                following += [getattr(one, "__self__", None), getattr(one, "func", None)]
                following += _fields(one)
        level = following


def _fields(one: object) -> Iterator[Any]:
    """What an object holds, with slots or without."""
    yield from getattr(one, "__dict__", {}).values()
    for kind in type(one).__mro__:
        slots = kind.__dict__.get("__slots__", ())
        for name in (slots,) if isinstance(slots, str) else slots:
            yield getattr(one, name, None)


def _content(cell: Any) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # it is still empty
        return None


@cache
def _read(files: tuple[str, ...]) -> tuple[tuple[tuple[str, str], ...], tuple[Path, ...]]:
    """The versions behind these sources and all that they import, and all sources."""
    waiting, seen, found = [Path(file) for file in files], set[Path](), dict[str, str]()
    while waiting and len(seen) < FILES_MAX:
        file = waiting.pop()
        if file in seen:
            continue
        seen.add(file)
        for name in _named(file):
            top = name.partition(".")[0]
            if top in sys.stdlib_module_names or (top == "demi" and "demi.targets." not in name):
                continue
            source = _source(name, file)
            if source is not None:
                known = _distribution(top) if top and is_installed(source) else {}
                found.update(known)
                waiting += [] if known else [source]
    return (("python", platform.python_version()), *sorted(found.items())), tuple(sorted(seen))


def _named(file: Path) -> Iterator[str]:
    """The modules that a file imports or names as programs, `..name` for relative ones."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # of a text such as "\d", which is the author's affair
            waiting: list[ast.AST] = [ast.parse(file.read_bytes())]
    except (OSError, SyntaxError, ValueError):  # gone, or no Python
        return
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.Import):
            yield from (one.name for one in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            yield module
            yield from (f"{module.rstrip('.')}.{one.name}" if node.module else module + one.name
                        for one in node.names)  # fmt: skip
        elif isinstance(node, ast.Constant):
            if isinstance(node.value, str) and (main := _MAIN.fullmatch(node.value)):
                yield main[1]
        elif isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING"):
            waiting += node.orelse
        else:
            waiting += ast.iter_child_nodes(node)


def _source(name: str, importer: Path) -> Path | None:
    """The file of a module, or of the nearest package around it; None where there is none."""
    steps = len(name) - len(name.lstrip("."))
    parts = [part for part in name.split(".") if part]
    places: Iterable[str | Path] = (importer.parent, *sys.path)
    if steps:
        places = (importer.parents[steps - 1],)
    for place in places:
        for length in range(len(parts), 0, -1):
            module = Path(place or os.curdir, *parts[:length])
            for file in (module.with_name(module.name + ".py"), module / "__init__.py"):
                if file.is_file():
                    return file
    return None


def is_installed(file: Path) -> bool:
    """Is it in a folder that pip has filled, such as one of `pip install --target`?"""
    return any(_has_records(folder) for folder in file.parents)


@cache
def _has_records(folder: Path) -> bool:
    return next(folder.glob("*.dist-info"), None) is not None


@cache
def _distribution(top: str) -> dict[str, str]:
    """{name: version} of the distribution that holds a package; usually it is called the same."""
    from importlib import metadata  # slow to import; many targets import nothing that is installed

    names: Callable[[], Iterable[str]]
    for names in (lambda: [top], lambda: metadata.packages_distributions().get(top, [])):
        for name in names():
            try:
                found = metadata.distribution(name)
                return {str(found.metadata["Name"]): found.version}
            except metadata.PackageNotFoundError:
                continue
    return {}
