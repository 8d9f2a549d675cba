"""Decide which files are the program under test, and resolve the lines that the user names in them."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path
from types import CodeType

from demi.core.errors import UsageError, is_user_file, nearest
from demi.core.target import Target
from demi.interpose.python.inspection import Inside, ObservedNodes
from demi.scheduler.sources import is_installed, sources_of


class ProgramFiles:
    """Decides which source files belong to the program under test, so that the debugger stops only in
    those.

    These are the user's own files and the packages that nodes run, or only the code that the target
    names. With `wide`, all installed packages count too.
    """

    def __init__(self, target: Target, nodes: Inside, wide: bool = False) -> None:
        """Find the folders of the target's code; `wide` includes all installed packages."""
        self._target = target
        self._nodes = nodes
        self.wide = wide
        names = target.code or nodes.packages()
        self._folders = tuple(folder for name in names for folder in _folders(name))
        self._known: dict[str, bool] = {}

    def has(self, file: str) -> bool:
        """Return whether a file, named as in a code object, belongs to the program."""
        found = self._known.get(file)
        if found is None:
            found = self._known[file] = self._is_program_file(file)
        return found

    def _is_program_file(self, file: str) -> bool:
        """Decide, without the cache, whether a file belongs to the program under test."""
        script = getattr(sys.modules.get("__main__"), "__file__", None)  # which has started demi
        if not is_user_file(file) or file == script:
            return False
        nodes = self._nodes
        if isinstance(nodes, ObservedNodes) and nodes.is_network:
            is_bundled = "/demi/targets/" in file
            return not nodes.is_simulator_file(file) and (
                is_bundled or not is_installed(Path(file))
            )
        file = os.path.realpath(file)
        if file.startswith(self._folders) or self._target.code:
            return file.startswith(self._folders)
        return self.wide or not is_installed(Path(file))

    def find(self, name: str) -> str:
        """Return the path, as code objects have it, that ends in `name`. Raise UsageError if there is
        none.
        """
        files = (
            *self._nodes.files(),
            *map(str, sources_of(self._target)),
        )  # its own come last, and win
        known = {
            os.path.realpath(file): os.path.abspath(file) for file in files if is_user_file(file)
        }
        if os.path.isfile(name):
            return known.get(os.path.realpath(name), os.path.abspath(name))
        end = os.sep + os.path.normpath(name)
        found = [file for file in known.values() if file.endswith(end)]
        if not found:
            own = [os.path.basename(file) for file in known.values() if self.has(file)]
            raise UsageError(f"the program has no file {name!r}", remedy=nearest(name, own))
        return found[-1]


def _folders(package: str) -> list[str]:
    """Return the folders of a package, each with a trailing separator, or the file of a module."""
    try:
        spec = find_spec(package.partition(".")[0])  # a part of one would import the rest
    except ImportError, ValueError:
        return []
    places = [] if spec is None else spec.submodule_search_locations or [spec.origin or ""]
    return [os.path.realpath(place) + (os.sep if os.path.isdir(place) else "") for place in places]


def split_line(place: str) -> tuple[str, int]:
    """Split `server.py:33` into a file and a line. Raises UsageError."""
    name, _, number = place.rpartition(":")
    if not name or not (number.isascii() and number.isdigit()):
        raise UsageError(f"{place!r} is not a line of a file", remedy="write it as server.py:33")
    return name, int(number[:9])


def line_in(files: ProgramFiles, place: str) -> tuple[str, int]:
    """Return the path and the line that `server.py:33` names. Raise UsageError if it has no code."""
    name, line = split_line(place)
    file = files.find(name)
    require_code(file, line, place)
    return file, line


def require_code(file: str, line: int, place: str, with_top_level: bool = False) -> None:
    """Raise UsageError unless a line is in a function or, `with_top_level`, anywhere in the code."""
    try:
        code = compile(Path(file).read_bytes(), file, "exec", dont_inherit=True)
    except SyntaxError, ValueError:  # The program may use a newer Python than demi does.
        return
    lines = set(_lines_in_functions(code))
    if with_top_level:
        lines.update(number for _, _, number in code.co_lines() if number)
    if line not in lines:
        close = min(sorted(lines), key=lambda other: abs(other - line), default=0)
        raise UsageError(
            f"{place} has no code that runs", remedy=f"the nearest line with such code is {close}"
        )


def split_breakpoint(place: str) -> tuple[str, int]:
    """Split `server.py:33:2` into `server.py:33` and the visit at which to stop. Raises UsageError."""
    parts = place.split(":")
    nth = parts.pop() if len(parts) > 2 else "1"
    if not (nth.isascii() and nth.isdigit() and int(nth[:9])):
        remedy = "write it as server.py:33:2, for the second visit"
        raise UsageError(
            f"{place!r} does not end in the number of a visit", where="--break", remedy=remedy
        )
    return ":".join(parts), int(nth[:9])


def _lines_in_functions(code: CodeType) -> Iterable[int]:
    """Yield the lines inside functions. All other code runs at import, before the first step."""
    for part in code.co_consts:
        if isinstance(part, CodeType):
            lines = {line for _, _, line in part.co_lines() if line}
            if part.co_flags & inspect.CO_OPTIMIZED and part.co_name != "__annotate__":
                yield from (
                    lines - {part.co_firstlineno} or lines
                )  # one with a body behind its head, or not
            yield from _lines_in_functions(part)
