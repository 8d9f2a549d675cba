"""Store source locations in a trace, read them back, and check them against today's files.

The project is the current directory. A trace holds no absolute path, and it holds the text of each
line, so showing it needs no source file.
"""

from __future__ import annotations

import os
import re
import tokenize
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from pathlib import Path

import msgspec

from demi.core.conversion import convert
from demi.core.locations import (
    JVM_SUFFIXES,
    RESUMED,
    SENT,
    SERVER_TASK,
    UNREACHED,
    CodePoint,
    Landmark,
    Suspension,
)
from demi.core.secrets import mask_literals
from demi.trace.compiled_source import OTHER_VERSION, find_jvm_source, has_landmark, list_places

LOCATIONS = "locations"
"""The key of an entry or a footer that lists its source locations."""
CHANGED = "changed since the recording"
MISSING = "file not found"
LOCATIONS_MAX = 20
FRAMES_MAX = 3
SERVER_FRAMES_MAX = 6
TEXT_MAX = 200
CONTINUATIONS_MAX = 5
FILE_BYTES_MAX = 4 << 20
_SOURCE_SUFFIXES = (".py", ".go", ".rs", ".c", ".cc", ".cpp", ".h", ".java", ".scala", ".kt")
_PACKAGE_FOLDERS = ("site-packages", "dist-packages", "node_modules")
_PLUMBING = re.compile(
    r"(aiohttp|aiomysql|anyio|asgiref|asyncpg|click|django|fastapi|flask|gunicorn|h11|httpcore|httpx"
    r"|MySQLdb|peewee|psycopg2?|pymysql|redis|requests|sqlalchemy|sqlmodel|starlette|urllib3|uvicorn"
    r"|werkzeug|demi/webapp|github.com/(jackc|lib/pq|go-sql-driver|redis)|gorm.io)\b"
)
"""Drivers, frameworks and demi's own code in an application's process. Their frames are the same for every
message and so say nothing about one.
"""
_TYPE_ARGUMENTS = re.compile(r"\[(\.\.\.|go\.shape\..*)\]")
_BARE_FUNCTION = re.compile(
    r"[^.:/]+(\.func\d+|\.\d+|\.(?:part|isra|constprop|cold)|::\{closure\})*$"
)
_DEMI = Path(__file__).parent.parent


class SourceLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the program. `text` is empty if it was not recorded."""

    file: str
    line: int
    function: str = ""
    text: str = ""
    external: bool = False
    """The file is not part of the project; its path starts at its package, if it has one."""
    landmark: Landmark | None = None
    is_other_version: bool = False
    """The text was not recorded, because the file at hand was not the one that had been compiled."""

    @property
    def code(self) -> str:
        """The text to show, without any password that it assigns."""
        return mask_literals(self.text)


class Location(msgspec.Struct, frozen=True, omit_defaults=True):
    """The call stack, innermost frame first, that `count` threads or tasks of a node share."""

    kind: str
    node: str
    task: str
    frames: tuple[SourceLine, ...]
    count: int = 1


def locations_in(extra: Mapping[str, object]) -> list[Location]:
    """Return the locations among the extra keys of an entry or footer. Malformed ones count as none."""
    return [location for location in _read_locations(extra) if location.frames]


def failed_connections(extra: Mapping[str, object]) -> list[Location]:
    """Return the connections that have failed at once in a step, also those whose line is unknown."""
    stored = extra.get(LOCATIONS)
    kinds = (
        [one.get("kind") for one in stored if isinstance(one, dict)]
        if isinstance(stored, list)
        else ()
    )
    if UNREACHED not in kinds:  # Views ask this of every step, and converting costs more.
        return []
    return [location for location in _read_locations(extra) if location.kind == UNREACHED]


def _read_locations(extra: Mapping[str, object]) -> list[Location]:
    if LOCATIONS not in extra:
        return []
    try:
        return convert(extra[LOCATIONS], list[Location])[:LOCATIONS_MAX]
    except msgspec.ValidationError, UnicodeError:
        return []


def own_line(frames: Sequence[SourceLine]) -> SourceLine | None:
    """Return the innermost frame in the project, or else the innermost one that is no driver's or
    framework's, or else the innermost one, or None.
    """
    return min(frames, key=lambda frame: (frame.external, _is_plumbing_line(frame)), default=None)


def bare_function(frame: SourceLine) -> str:
    """Return the name of a frame's function without its package or class. A closure keeps its function."""
    name = _BARE_FUNCTION.search(_TYPE_ARGUMENTS.sub("", frame.function[-TEXT_MAX:]))
    return name[0] if name else frame.function


def _is_plumbing_line(frame: SourceLine) -> bool:
    # The name of a Go function begins with the path of its module.
    name = frame.function if frame.file.endswith(".go") else frame.file
    return frame.external and bool(_PLUMBING.match(name))


class SourceFiles:
    """Reads the program's source files, each at most once."""

    def __init__(self) -> None:
        self._lines: dict[Path, list[str] | None] = {}
        self._compiled: dict[tuple[str, Landmark], tuple[str, bool]] = {}
        self._encoded: dict[object, list[object]] = {}
        self._names: dict[str, tuple[str, bool]] = {}

    def encode(self, suspensions: Iterable[Suspension], nodes: Sequence[str]) -> list[object]:
        """Convert the call stacks of suspended threads and tasks to the JSON data that a trace stores.
        Equal stacks become one location.
        """
        key = tuple(suspensions), tuple(nodes)
        if key not in self._encoded:  # A server sends thousands of messages from a few lines.
            self._encoded[key] = self._encode(*key)
        return [*self._encoded[key]]

    def _encode(self, suspensions: Iterable[Suspension], nodes: Sequence[str]) -> list[object]:
        counts = Counter[Suspension]()
        first_names: dict[Suspension, str] = {}
        for suspension in map(self._without_plumbing, suspensions):
            is_failed_connection = suspension.kind == UNREACHED
            if suspension.stack or is_failed_connection:
                anonymous = (
                    suspension
                    if is_failed_connection or suspension.task == SERVER_TASK
                    else suspension._replace(task="", is_task=False)
                )
                counts[anonymous] += 1
                first_names.setdefault(anonymous, suspension.task)
        locations = [
            Location(key.kind, nodes[key.node], first_names[key], self._frames(key), count)
            for key, count in [*counts.items()][:LOCATIONS_MAX]
        ]
        # The detour through JSON makes the data equal to what a reader of the file gets.
        encoded: list[object] = msgspec.json.decode(msgspec.json.encode(locations))
        return encoded

    def _without_plumbing(self, suspension: Suspension) -> Suspension:
        """Remove the frames of web frameworks and client libraries from the stack that sent a message."""
        if suspension.kind not in (SENT, UNREACHED):
            return suspension
        stack = tuple(point for point in suspension.stack if not self._is_plumbing(point))
        # A task that the library has started shows nothing of a script but its `asyncio.run(main())`.
        is_bare = [point.function for point in stack] == ["<module>"]
        return suspension if is_bare else suspension._replace(stack=stack)

    def _is_plumbing(self, point: CodePoint) -> bool:
        """Return whether a frame belongs to a well-known web framework or client library."""
        name, external = self._name(point.path)
        return _is_plumbing_line(SourceLine(name, point.line, point.function, external=external))

    def _frames(self, suspension: Suspension) -> tuple[SourceLine, ...]:
        """Return the stack frames worth recording: the innermost few, and always the innermost one in the
        user's project, or else the innermost one above the drivers and frameworks.
        """
        stack = suspension.stack
        own = [point for point in stack if not self._name(point.path)[1]]
        if suspension.kind == RESUMED:
            kept = own[:1] or [stack[0]]
        elif suspension.task == SERVER_TASK:  # Its protocol lies above several layers of transport.
            kept = [*stack[:SERVER_FRAMES_MAX]]
        elif suspension.kind == SENT and own and own[0] == stack[0]:
            kept = own[:FRAMES_MAX]
        else:
            # The line that matters is often in the function by which a module of a library is entered.
            outer = stack[: stack.index(own[0])] if own else stack
            modules = [[*points][-1] for _, points in groupby(outer, lambda point: point.path)]
            callers = own or [point for point in stack if not self._is_plumbing(point)]
            chosen = {*stack[:FRAMES_MAX], *modules[:FRAMES_MAX], *callers[:1]}
            kept = [point for point in dict.fromkeys(stack) if point in chosen]
        return tuple(map(self.source_line, kept))

    def source_line(self, point: CodePoint) -> SourceLine:
        """Convert a stack frame to a source line with a portable file name and its text."""
        path = point.path
        is_other = False
        if point.landmark is not None:
            key = point.path, point.landmark
            if key not in self._compiled:
                self._compiled[key] = find_compiled(*key)
            path, is_other = self._compiled[key]
        file, external = self._name(path)
        if path.endswith(JVM_SUFFIXES) and not external:
            path = file
        text = "" if is_other else self._text(Path(path), point.line) or ""
        # A file of Go has no landmark if all its functions are inlined.
        if (point.landmark is not None or path.endswith(".go")) and not text:
            external = True  # Go names the files of its modules as if they were the project's.
        return SourceLine(
            file, point.line, point.function, text, external, point.landmark, is_other
        )

    def _name(self, path: str) -> tuple[str, bool]:
        """Return the name of a file in a trace, and whether the file is outside the project."""
        if path not in self._names:
            name, external = _portable_name(Path(path))
            self._names[path] = name.encode(errors="replace").decode(), external
        return self._names[path]

    def _text(self, path: Path, line: int) -> str | None:
        """Return a line and those that continue it, or None if the file cannot be read."""
        if path not in self._lines:
            self._lines[path] = read_lines(path)
        lines = self._lines[path]
        if lines is None:
            return None
        return join_continued(lines[line - 1 : line + CONTINUATIONS_MAX]) if line > 0 else ""

    def check(self, frame: SourceLine) -> str:
        """Return `CHANGED` or `MISSING` if a recorded line of the project is out of date, else "".

        A trace may come from anyone, so a path that leads out of the project is never opened.
        """
        if frame.external or not frame.text:
            return OTHER_VERSION if frame.is_other_version else ""
        try:
            project = Path.cwd().resolve()
            path = (project / frame.file).resolve()
        except OSError, ValueError, RuntimeError:  # such as a null byte or a loop of links
            return MISSING
        text = self._text(path, frame.line) if path.is_relative_to(project) else None
        if text is None:
            return MISSING
        # A trace may hold only the first line of a statement.
        is_same = text == frame.text or (
            _has_open_bracket(frame.text) and text.startswith(frame.text)
        )
        return "" if is_same else CHANGED

    def current_text(self, frame: SourceLine) -> str:
        """Return today's text of a line of the project's source, or ""."""
        name = Path(frame.file)
        if name.suffix not in _SOURCE_SUFFIXES or any(part.startswith(".") for part in name.parts):
            return ""
        try:
            path = (Path.cwd() / name).resolve()
        except OSError, ValueError, RuntimeError:
            return ""
        return (
            self._text(path, frame.line) or "" if path.is_relative_to(Path.cwd().resolve()) else ""
        )

    def find_line(self, frame: SourceLine) -> int:
        """Return the nearest line that has a recorded line's text today, or else the recorded line."""
        if self.check(frame) != CHANGED:
            return frame.line
        path = (Path.cwd() / frame.file).resolve()
        lines = range(1, len(self._lines[path] or ()) + 1)
        equal = (line for line in lines if self._text(path, line) == frame.text)
        return min(equal, key=lambda line: abs(line - frame.line), default=frame.line)


def find_compiled(path: str, landmark: Landmark) -> tuple[str, bool]:
    """Return where a compiled file's source is on this machine, and whether only another version is."""
    is_other = False
    for place in (Path(path), *(folder / name for folder, name in list_places(path))):
        lines = read_lines(place) or []
        if has_landmark(lines, landmark):
            return str(place), False
        is_other |= any(landmark[0] in line for line in lines)
    return path, is_other


def _has_open_bracket(text: str) -> bool:
    """Return whether a text opens more parentheses and square brackets than it closes."""
    return text.count("(") + text.count("[") > text.count(")") + text.count("]")


def join_continued(lines: Sequence[str]) -> str:
    """Return the first line without its indentation, with the next ones while a bracket is open."""
    text = ""
    for line in map(str.strip, lines):
        is_tight = not text or text.endswith(("(", "[")) or line.startswith((")", "]", "."))
        text += line if is_tight else f" {line}"
        if not _has_open_bracket(text) or text.endswith("{"):  # A brace opens a block in Go.
            break
    return text[:TEXT_MAX]


def _portable_name(path: Path) -> tuple[str, bool]:
    """Return a file's machine-independent name, and whether it is outside the project."""
    if path.suffix in JVM_SUFFIXES and not path.is_absolute():
        source = find_jvm_source(str(path))
        return source or path.as_posix(), not source
    if path.is_relative_to(_DEMI):  # a bundled target
        return path.relative_to(_DEMI.parent).as_posix(), True
    for index, part in reversed([*enumerate(path.parts)]):
        if part in _PACKAGE_FOLDERS or path.parts[max(0, index - 1) : index + 1] == ("pkg", "mod"):
            return "/".join(path.parts[index + 1 :]), True
    real = path.resolve()
    project = Path.cwd().resolve()
    # A program may have been built in a folder that this user cannot enter, where `Path.exists` raises.
    is_in_environment = os.path.exists(path.parent.parent / "pyvenv.cfg")
    is_installed_script = is_in_environment and path.parent.name == "bin"
    if real.is_relative_to(project) and not is_installed_script:
        return real.relative_to(project).as_posix(), False
    if in_gopath := re.search(r"/src/([\w-]+\.\w+/.*\.go)$", path.as_posix()):
        return in_gopath[1], True
    root = path.parent
    while root != root.parent and os.path.exists(root / "__init__.py"):
        root = root.parent
    return path.relative_to(root).as_posix(), True


def read_lines(path: Path) -> list[str] | None:
    """Read the lines of a Python source file, or return None if it is unreadable or too large."""
    try:
        if not path.is_file() or path.stat().st_size > FILE_BYTES_MAX:
            return None
        with tokenize.open(path) as file:  # it follows the file's own declaration of its encoding
            return file.readlines()
    except OSError, SyntaxError, ValueError:
        return None
