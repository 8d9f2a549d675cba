"""Find and read the source files of a target's servers, by the names that their stacks give them."""

from __future__ import annotations

import glob
import re
import zlib
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path

from demi.core.branching import starting_cold
from demi.core.locations import CodePoint
from demi.interpose.processes.used_files import list_used_files
from demi.interpose.processes.world import processes
from demi.scheduler.execute import Subject
from demi.trace.locations import find_compiled

COMPILED_SOURCES = ".go", ".rs", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp"
MAX_NEARBY_BYTES = 200_000
"""A larger file that has not run is taken for data. It is a guess."""
_NAME_IN_FUNCTION = re.compile(r"(?<![<\w])(?!(?:func|gowrap|deferwrap|range)\d)[^\W\d]\w*")
"""A part of a function's name that stands in its source, unlike `<lambda>` or Go's `func1`."""


class SourceFiles:
    """The files as they are now. Making this object begins a run.

    Attributes:
        used: The files of which the programs consist, compiled ones too.
    """

    def __init__(self, subject: Subject) -> None:
        self.used: list[Path] = []
        self._beside: Path | None = None
        self._paths: dict[str, Path | None] = {}
        self._lines: dict[Path, list[bytes]] = {}
        if (world := processes(subject.world)) is not None:
            with starting_cold(world):
                world.reset(0)
            self.used = list_used_files(world)
            self._beside = world.beside.absolute()

    def find(self, name: str) -> Path | None:
        """Return the file with a name, unless there are several."""
        if name not in self._paths:
            paths = [path for path in self.used if path.name == name]
            if not paths and self._beside is not None and name.endswith(COMPILED_SOURCES):
                paths = [*islice(self._beside.rglob(glob.escape(name)), 2)]
            self._paths[name] = paths[0] if len(paths) == 1 else None
        return self._paths[name]

    def read_lines(self, name: str) -> list[bytes]:
        """Return the lines of a file without their indentation, or none if it is unknown."""
        path = self.find(name)
        return self._read(path) if path else []

    def list_own(self, lines: Iterable[CodePoint]) -> list[CodePoint]:
        """Leave out the lines of a library's file that merely has the name of a file of the project."""
        is_namesake = cache(self._is_namesake)
        return [line for line in lines if not is_namesake(line._replace(line=0))]

    def _is_namesake(self, line: CodePoint) -> bool:
        name = Path(line.path).name
        path = find_compiled(line.path, line.landmark)[0] if line.landmark else line.path
        # The contents are compared, since a program may have been built in a copy of the project.
        if (own := self.read_lines(name)) and (actual := self._read(Path(path))):
            return actual != own
        return self.lacks_function(name, line.function)

    def lacks_function(self, name: str, function: str) -> bool:
        """Return whether the name of a function is nowhere in a file of Go or Python.

        Other files are not judged, since in C and Rust a macro may have made that name.
        """
        words = _NAME_IN_FUNCTION.findall(function.partition("[")[0])
        if not (words and name.endswith((".go", ".py"))):
            return False
        lines = self.read_lines(name)
        return bool(lines) and not any(words[-1].encode() in line for line in lines)

    def list_checksums(self, name: str) -> list[int]:
        return [*map(zlib.crc32, self.read_lines(name))]

    def list_nearby_lines(self, names: Iterable[str]) -> list[bytes]:
        """Return the lines of some files, and of those that may hold their constants and settings."""
        own = {path for path in map(self.find, names) if path}
        others = {path for path in self.used if self._beside in path.parents}
        for folder in {path.parent for path in own if path.name.endswith(COMPILED_SOURCES)}:
            others.update(path for path in folder.glob("*") if path.name.endswith(COMPILED_SOURCES))
        paths = own | set(filter(_is_small_text, others))
        return [line for path in sorted(paths) for line in self._read(path)]

    def _read(self, path: Path) -> list[bytes]:
        if path not in self._lines:
            self._lines[path] = []
            with suppress(OSError):
                self._lines[path] = [line.strip() for line in path.read_bytes().split(b"\n")]
        return self._lines[path]


def _is_small_text(path: Path) -> bool:
    with suppress(OSError):
        return path.stat().st_size <= MAX_NEARBY_BYTES and b"\0" not in path.read_bytes()
    return False
