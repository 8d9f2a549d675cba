"""Check that a worker on another machine tests the same program as this one.

A target also depends on what is not sent: variables, installed programs and further files. So each result
comes with digests of what the worker has used, and the search compares them with its own. The values of the
search's own variables, which may be secret, never leave its machine.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import sys
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import UsageError, is_user_file
from demi.core.opened_files import (
    begin_journal,
    is_called_by_user,
    list_imported,
    list_opened,
    watch_own_process,
)

_OF_THE_SESSION = re.compile(
    r"PATH|HOME|USER|LOGNAME|SHELL|SHLVL|_|(OLD)?PWD|HOST(NAME)?|TMP(DIR)?|TEMP|TZ|LANG(UAGE)?|MAIL|DISPLAY"
    r"|(COLOR)?TERM|COLUMNS|LINES|(NO|FORCE)_COLOR|EDITOR|PAGER|VIRTUAL_ENV|\w+_HOME|\w+_NUM_THREADS"
    r"|(PYTHON|PYTEST_|DEMI_|DASK_|CONDA_|LC_|LD_|MALLOC_|SSH_|XDG_|SLURM_|KUBERNETES_)\w*"
)
"""Variables that say who has logged in and where software is installed, which differs anyway."""
_OF_THE_SYSTEM = re.compile(
    r"(/usr)?/lib(64)?/(.*/)?[^/]*\.so(\.[\d.]+)?|/usr/(lib|share)/(locale|zoneinfo)/.*"
    r"|/etc/(passwd|group|localtime|machine-id|nsswitch\.conf|(ssl|pki)/.*)"
)
"""Files in which two machines with the same programs differ. The simulation replaces most of them."""
_OF_PYTHON = re.compile(
    r"/(lib)?python[\d.]*t?(/|$|\.so|\.zip)|/(site|dist)-packages/|/\.cache/demi/"
)
_ABSENT = -1
_NAMES_SHOWN = 5


class UsedFile(NamedTuple):
    """A file of a worker. A relative `path` is one among the sent files.

    If it `is_program`, it is on the worker's PATH, so that its name counts and not its folder.
    """

    path: str
    checksum: int
    is_program: bool = False


class Surroundings(NamedTuple):
    """What a worker's target has used. `variables` has a checksum of each one that the worker has."""

    host: str
    variables: Mapping[str, int]
    read_names: frozenset[str]
    new_files: Sequence[UsedFile]


class Watched(NamedTuple):
    answer: object
    surroundings: Surroundings


type Work = Callable[[Any], Any]

# ---- on a worker


def begin_watched(begin: Callable[[Path], Callable[[], Work]], folder: Path) -> Callable[[], Work]:
    """Call `begin` in a worker's own process, and let every task return a `Watched`."""
    os.chdir(folder)  # This process serves one search.
    began = time.time_ns()
    read_names = _watch_variables()
    begin_journal()
    watch_own_process()
    make_work = begin(folder)
    variables = _digest_variables()  # The import may have set some, as it has for the search.
    reported: set[str] = set()

    def make_watched_work() -> Work:
        work = make_work()

        def perform(task: object) -> Watched:
            answer = work(task)
            paths = sorted((list_opened() | list_imported()) - reported)
            reported.update(paths)
            files = [*_describe_files(paths, folder, began)]
            names = frozenset(read_names)
            return Watched(answer, Surroundings(platform.node(), variables, names, files))

        return perform

    return make_watched_work


def _watch_variables() -> set[str]:
    """Return a set that gets the name of each variable for which the target or its libraries ask."""
    kind: Any = type(os.environ)
    get_value = kind.__getitem__
    list_names = kind.__iter__
    read_names: set[str] = set()
    listed: dict[str, str] = {}

    def iterate(environ: object) -> Iterator[str]:
        names = [*list_names(environ)]
        listed.update(zip(names, names, strict=True))
        return iter(names)

    def get(environ: object, name: str) -> object:
        # Whoever copies the environment passes back the very strings that it was given.
        is_copied = listed.get(name) is name
        if environ is os.environ and not is_copied and is_called_by_user(sys._getframe(1)):
            read_names.add(name)
        return get_value(environ, name)

    kind.__iter__ = iterate
    kind.__getitem__ = get
    return read_names


def _describe_files(paths: Iterable[str], folder: Path, began: int) -> Iterator[UsedFile]:
    imported = list_imported()
    folders_on_path = _search_path().split(os.pathsep)
    for path in paths:
        is_listing = path.endswith("/")
        if is_listing or _is_written_since(path, began):
            continue
        if Path(path).is_relative_to(folder):
            yield UsedFile(os.path.relpath(path, folder), _checksum(path))
            continue
        is_probed_in_vain = not os.path.isfile(path) and path not in imported
        if not (
            is_probed_in_vain or _is_installed_with_demi(path) or _OF_THE_SYSTEM.fullmatch(path)
        ):
            yield UsedFile(path, _checksum(path), os.path.dirname(path) in folders_on_path)


def _is_installed_with_demi(path: str) -> bool:
    """Return whether a file belongs to Python, a package or demi, which are compared by their versions."""
    is_in_environment = sys.prefix != sys.base_prefix and path.startswith(f"{sys.prefix}/")
    return is_in_environment or not is_user_file(path) or bool(_OF_PYTHON.search(path))


def _is_written_since(path: str, moment: int) -> bool:
    try:
        return os.stat(path).st_ctime_ns > moment
    except OSError, ValueError:
        return False


# ---- on both


def _search_path() -> str:
    if sys.platform != "linux":
        return os.pathsep.join(os.get_exec_path())
    from demi.interpose.processes.programs.program import search_path  # It needs Linux.

    return search_path()


def _digest_variables() -> dict[str, int]:
    return {name: zlib.crc32(os.fsencode(value)) for name, value in os.environ.items()}


def _checksum(path: str | Path) -> int:
    with suppress(OSError, ValueError):
        if os.path.isfile(path):
            return zlib.crc32(Path(path).read_bytes())
    return _ABSENT


# ---- in the search


class SurroundingsCheck:
    """Compares what workers report with this machine.

    Args:
        folders: Those from which files were sent.
        texts: The target's sources and settings. A variable that they name counts as read, since a library
            may look it up in a copy of the environment.
    """

    def __init__(self, folders: Sequence[Path], texts: Iterable[str]) -> None:
        self._folders = folders
        self._words = {word for text in texts for word in re.findall(r"\w+", text.lower())}
        self._variables = _digest_variables()
        self._equal_files: set[UsedFile] = set()

    def check(self, there: Surroundings) -> None:
        """Raise UsageError if the worker's program is another one."""
        if names := self._list_other_variables(there):
            shown = ", ".join(names[:_NAMES_SHOWN])
            raise UsageError(
                f"the target uses variables that differ on the worker on {there.host}: {shown}",
                where="--on",
                remedy="start the workers with the same values, or make them settings of the target",
            )
        for file in there.new_files:
            if file not in self._equal_files and self._differs(file):
                what = "program" if file.is_program else "file"
                state = "lacks the" if file.checksum == _ABSENT else "has another"
                raise UsageError(
                    f"the worker on {there.host} {state} {what} {file.path}, which the target uses",
                    where="--on",
                    remedy=f"give each machine the same {what}; demi sends only the files that the"
                    " target's source names by a relative path",
                )
            self._equal_files.add(file)

    def _list_other_variables(self, there: Surroundings) -> list[str]:
        differing = {name for name, _ in self._variables.items() ^ there.variables.items()}
        return sorted(
            name
            for name in differing
            if not _OF_THE_SESSION.fullmatch(name)
            and (name in there.read_names or self._is_mentioned(name))
        )

    def _is_mentioned(self, name: str) -> bool:
        """A class of settings reads its field `pool_size` from `POOL_SIZE`, or from `APP_POOL_SIZE`."""
        without_prefix = name.lower().partition("_")[2]
        has_field = "_" in without_prefix and without_prefix in self._words
        return has_field or name.lower() in self._words

    def _differs(self, file: UsedFile) -> bool:
        if file.is_program:
            paths = [shutil.which(os.path.basename(file.path), path=_search_path()) or file.path]
        else:
            paths = [os.path.join(folder, file.path) for folder in self._folders]
        checksums = {*map(_checksum, paths)} - {_ABSENT}
        return file.checksum not in (checksums or {_ABSENT})
