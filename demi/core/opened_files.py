"""Collect the real files that runs have used, in this process and in the workers that it forks.

Saved progress holds only while those files are unchanged. Outside a command that saves some, nothing is kept.
"""

from __future__ import annotations

import os
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from types import FrameType
from typing import IO, Any

from demi.core.errors import is_library, is_user_file

OF_THE_HOST = "/proc/", "/sys/", "/dev/", "/etc/host", "/etc/resolv.conf", "/etc/ld.so.cache"
"""Paths that are left out, because their contents differ even between machines with the same software."""

_journal: list[IO[bytes]] = []
"""A file without a name. All processes append to it, so the path is there before the result of its run."""
_INCOMPLETE = 0
"""The mode of a journal that lacks a path."""
_noted: set[str] = set()
_skipped = [*OF_THE_HOST]
_of_import: set[str] = set()
"""The data files that the latest target has read when it was imported, which is before any journal."""
_importing: list[bool] = []
_watching: list[bool] = []


def begin_journal() -> None:
    """Collect from now on, and forget all earlier files but those of the target's import."""
    while _journal:
        _journal.pop().close()
    _noted.clear()
    with suppress(OSError):  # A full disk must not keep a search from telling what it finds.
        _journal.append(tempfile.TemporaryFile("a+b", buffering=0))  # noqa: SIM115
    for path in _of_import:
        note_opened(path)


def watch_own_process() -> None:
    """Also note what the user's code reads in this process."""
    _watching[:] = [True]
    _add_hook()


@contextmanager
def watching_import() -> Iterator[None]:
    """Note the files that a target reads while it is imported, such as a table of its cases."""
    _of_import.clear()
    _add_hook()
    _importing.append(True)
    try:
        yield
    finally:
        _importing.pop()


@cache
def _add_hook() -> None:
    sys.addaudithook(_audit)  # Python cannot remove it again.


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event != "open" or not (_importing or (_journal and _watching)):
        return
    path, _, flags = arguments
    if not (isinstance(path, str | os.PathLike) and is_called_by_user(sys._getframe(1))):
        return
    name = os.path.abspath(path)
    if not _importing:
        note_opened(name)
    elif flags & os.O_ACCMODE == os.O_RDONLY and not name.endswith((".py", ".pyc")):
        _of_import.add(
            name
        )  # The digest has the sources anyway, and a log is no part of the program.


def is_called_by_user(frame: FrameType | None) -> bool:
    """Return whether the nearest caller outside the standard library is the user's code or a package."""
    while frame is not None and is_library(frame.f_code.co_filename):
        frame = frame.f_back
    return frame is not None and is_user_file(frame.f_code.co_filename)


def list_imported() -> set[str]:
    """Return the data files that the latest target has read, or tried to, when it was imported."""
    return {path for path in _of_import if not path.startswith(tuple(_skipped))}


def is_collecting() -> bool:
    return bool(_journal)


def skip_folder(folder: str) -> None:
    """Leave out a folder that lasts only as long as this command."""
    if f"{folder}/" not in _skipped:
        _skipped.append(f"{folder}/")


def note_opened(path: str) -> None:
    """Note an absolute path, even if there is no such file. One with a final slash stands for a listing."""
    if _journal and path not in _noted:
        _noted.add(path)
        if path.startswith(tuple(_skipped)):
            return
        try:
            _journal[0].write(os.fsencode(source_of(path)) + b"\0")
        except OSError:  # A mode needs no room on the disk, and all processes see it.
            os.fchmod(_journal[0].fileno(), _INCOMPLETE)


def is_complete() -> bool:
    """Return whether there was room for all paths."""
    return bool(_journal) and stat.S_IMODE(os.fstat(_journal[0].fileno()).st_mode) != _INCOMPLETE


def list_opened() -> set[str]:
    if not _journal:
        return set()
    descriptor = _journal[0].fileno()
    *paths, _ = os.pread(descriptor, os.fstat(descriptor).st_size, 0).split(b"\0")
    return {*map(os.fsdecode, paths)}


def source_of(path: str) -> str:
    """Return a path, or the source of cached bytecode, which contains the time of its installation."""
    folder, cache, name = path.rpartition("__pycache__/")
    return f"{folder}{name.partition('.')[0]}.py" if cache else path
