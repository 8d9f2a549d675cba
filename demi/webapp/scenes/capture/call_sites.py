"""Find the application's own frames in a stack, and the in-process locks that they hold."""

from __future__ import annotations

import os
import re
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from enum import IntEnum
from functools import cache
from types import FrameType, ModuleType

from demi.core.installed_files import installed_name

MAX_FRAMES = 6
_DEMI = os.path.dirname(os.path.dirname(os.path.dirname(os.path.dirname(__file__)))) + os.sep
_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep
_PLUMBING = re.compile(
    r"(sqlalchemy|sqlmodel|flask_sqlalchemy|django/(db|core|utils|test|dispatch)|aiosqlite|redis|asgiref|anyio"
    r"|psycopg\w*|asyncpg|pymysql|MySQLdb|aiomysql|greenlet|_pytest|pluggy|sentry_sdk|peewee)[/.]"
)
_DISPATCHERS = ("django/core/handlers/base.py", "starlette/routing.py", "flask/app.py")
_TEST_FILE = re.compile(r"(^|/)(tests?/|conftest\.py|test_[^/]*$|[^/]*_test\.py|tests\.py)")
_LOCK_TYPES = re.compile(
    r"(_thread|threading|asyncio\.locks|anyio\..*)\.(lock|R?Lock|\w*Semaphore)\w*"
)


class Origin(IntEnum):
    """The kind of code that a source file holds. Reports attribute a statement to the frames with the
    lowest value.
    """

    APPLICATION = 0
    TEST = 1
    LIBRARY = 2
    PLUMBING = 3


def is_compiled_source(filename: str) -> bool:
    """Return whether a frame of a traceback comes from Cython, which names a file of the build machine."""
    return filename.endswith((".pyx", ".pxi", ".pxd", ".c", ".cpp"))


@cache
def _classify(filename: str, root: str) -> tuple[Origin, str]:
    """Return the origin of a file and its name for reports."""
    if name := installed_name(filename):
        is_plumbing = _PLUMBING.match(name) or filename.startswith(_DEMI)
        return Origin.PLUMBING if is_plumbing else Origin.LIBRARY, name
    if filename.startswith((_DEMI, _STANDARD_LIBRARY, "<")) or is_compiled_source(filename):
        return Origin.PLUMBING, filename
    name = os.path.relpath(filename, root)
    return Origin.TEST if _TEST_FILE.search(name) else Origin.APPLICATION, name


def is_project_file(filename: str, root: str) -> bool:
    """Return whether a file belongs to the application or to its tests."""
    return _classify(filename, root)[0] <= Origin.TEST


def project_files_on_stack(root: str) -> Iterator[str]:
    """Yield the application's files among the callers, as paths from `root`."""
    for frame in current_stack():
        origin, name = _classify(frame.f_code.co_filename, root)
        if origin is Origin.APPLICATION:
            yield name


def current_stack() -> Iterator[FrameType]:
    """Yield the calling frames from the innermost, also across the greenlet of an async ORM call."""
    frame: FrameType | None = sys._getframe(1)
    greenlet = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    while frame is not None:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet is not None and (greenlet := greenlet.parent) is not None:
            frame = greenlet.gr_frame


def select_frames(stack: Iterable[FrameType], root: str) -> list[FrameType]:
    """Return the frames of the application or, without any, those of the next best origin."""
    ranked: list[tuple[Origin, FrameType]] = []
    for frame in stack:
        origin, name = _classify(frame.f_code.co_filename, root)
        if (
            name in _DISPATCHERS and ranked
        ):  # Beyond are middlewares that only passed the request on.
            break
        if origin != Origin.PLUMBING:
            ranked.append((origin, frame))
    best = min((origin for origin, _ in ranked), default=Origin.PLUMBING)
    return [frame for origin, frame in ranked if origin == best]


def describe_frames(frames: list[FrameType], root: str) -> list[str]:
    """Return the innermost frames as `file:line function`."""
    return [
        f"{_classify(frame.f_code.co_filename, root)[1]}:{frame.f_lineno} {frame.f_code.co_name}"
        for frame in frames[:MAX_FRAMES]
    ]


def find_held_lock(frames: Iterable[FrameType]) -> str:
    """Return the name of a held thread or asyncio lock that one of these functions refers to, or ""."""
    for frame in frames:
        names = frame.f_code.co_names
        visible = {name: frame.f_globals[name] for name in names if name in frame.f_globals}
        for name, value in (visible | dict(frame.f_locals)).items():
            candidates = [value]
            if type(value).__name__ in ("dict", "defaultdict") and "lock" in name.lower():
                candidates = list(value.values())
            elif name in ("self", "cls") or type(value) is ModuleType:
                attributes = {**vars(type(value)), **getattr(value, "__dict__", {})}
                candidates = [
                    attributes[attribute] for attribute in names if attribute in attributes
                ]
            if any(map(_is_held_lock, candidates)):
                return name if candidates[0] is value else f"a lock of {name}"
    return ""


def _is_held_lock(value: object) -> bool:
    """Return whether a value is a lock or semaphore that is currently held."""
    kind: type = type(value)
    if not _is_lock_type(kind):
        return False
    is_held = getattr(value, "locked", None) or getattr(value, "_is_owned", None)
    return bool(is_held()) if is_held else getattr(value, "_value", 1) == 0


@cache
def _is_lock_type(kind: type) -> bool:
    """Return whether a class is one of the known lock types."""
    return _LOCK_TYPES.fullmatch(f"{kind.__module__}.{kind.__name__}") is not None
