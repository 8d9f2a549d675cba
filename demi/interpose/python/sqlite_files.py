"""Give each run its own copy of every SQLite file that its hosts open.

The user's files are only ever read, as plain bytes and once per search: SQLite itself would create
and change `-wal` and `-shm` files even for a read-only connection. The result is a snapshot in a
temporary folder, which each run copies when it first opens the database.
"""

from __future__ import annotations

import atexit
import contextlib
import itertools
import os
import shutil
import sqlite3
import tempfile
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from typing import Any, NamedTuple, Protocol
from urllib.parse import parse_qsl, quote, unquote

from demi.core.errors import DemiError, EnvironmentFailure, TargetError
from demi.interpose.python import filesystem
from demi.interpose.python.sandbox import unguarded
from demi.interpose.python.sqlite_rows import (
    InitialDatabase,
    Row,
    open_for_reading,
    read_foreign_keys,
    read_tables,
)
from demi.machine.disk import Disk

MAX_DATABASE_BYTES = 64 << 20
"""Copying a larger database would take longer than the run itself."""
SNAPSHOT_ATTEMPTS = 5
_FILE_SUFFIXES = ("", "-wal", "-journal")


class Statement(NamedTuple):
    """An SQL statement that a host executed."""

    request: str
    """The label of the request that was being served, or ""."""
    sql: str
    frames: tuple[str, ...]
    """The innermost frames of the application's own code, as `relative/file.py:12 function`."""
    changed: bool = False
    """It inserted, updated or deleted at least one row."""


class StatementWatcher(Protocol):
    """Follows the statements of a run."""

    def before_statement(self, connection: sqlite3.Connection) -> None:
        """Take note of a statement that is about to run, or raise an error in its place."""

    def after_statement(self, connection: sqlite3.Connection, sql: str, changed: bool) -> None:
        """Take note of a statement that has succeeded; `changed` says whether it has changed a row."""


class DatabaseHost(Protocol):
    """The running node, as SQLite needs it from a runtime."""

    index: int
    disk: Disk
    databases: RunDatabases

    def wall(self) -> float:
        """Return the node's seconds since 1970."""

    def entropy(self, count: int) -> bytes:
        """Return bytes from the node's random stream."""

    def refuse(self, error: DemiError) -> None:
        """End the run with an error of demi's own, even if the program catches it."""

    def log(self, sql: str, changed: bool) -> None:
        """Record an executed statement; `changed` says whether it has changed a row."""

    def add_connection(self, connection: sqlite3.Connection) -> None:
        """Take note of a connection that the node has opened."""

    def running_thread(self) -> int:
        """Return the identity of the running thread."""

    def offer_preemption(self, keyword: str) -> None:
        """Let other threads run before a statement that begins with a keyword."""

    def can_wait(self) -> bool:
        """Return whether the running code can be suspended."""

    def wait_for_database(self, seconds: float) -> bool:
        """Suspend the running thread until `wake_waiting_threads`; return False on a timeout."""

    def wake_waiting_threads(self) -> None:
        """Wake the threads that wait for a locked database."""

    def collect_leaked_connections(self) -> None:
        """Free the locks of connections that the program has left in a reference cycle."""


@contextlib.contextmanager
def real_disk() -> Iterator[None]:
    """Let demi's own code use the real disk while a host is running."""
    with unguarded(), filesystem.without_nodes():
        yield


def storage_error(error: Exception) -> DemiError:
    """Return the error for a failure to read or write demi's own copy of a database."""
    return EnvironmentFailure(
        f"demi cannot store its temporary copy of the application's database: {error}",
        where=os.path.dirname(_process_folder[0]) if _process_folder else "",
        remedy="free some space there, or set TMPDIR to another folder",
    )


# ---- snapshots, which all worlds of a process share

_process_folder: list[str] = []
_snapshots: dict[str, InitialDatabase] = {}
"""The snapshots by the real path of the user's file. Sharing them gives a search and its sequential
runs the same initial rows, even while a development server changes the file."""
_open_stores: list[None] = []


def _make_folder() -> str:
    """Make a folder inside that of this process, which forked workers share and need not remove."""
    if not _process_folder or not _is_usable(_process_folder[0]):
        _snapshots.clear()
        _process_folder[:] = [tempfile.mkdtemp(prefix="demi-")]
        atexit.register(_remove_if_owner, _process_folder[0], os.getpid())
    return tempfile.mkdtemp(dir=_process_folder[0])


def _is_usable(folder: str) -> bool:
    """Return whether a folder still exists directly in the current temporary directory."""
    # A confined child has a temporary folder of its own, and may not write to that of its parent.
    return os.path.isdir(folder) and os.path.dirname(folder) == tempfile.gettempdir()


def _remove_if_owner(folder: str, owner_pid: int) -> None:
    """Delete a folder, unless this process is a fork of the one that created it."""
    if os.getpid() == owner_pid:
        shutil.rmtree(folder, ignore_errors=True)


def _file_states(path: str) -> dict[str, tuple[int, int]]:
    """Return the size and modification time of a database and its logs, by suffix."""
    states = {}
    for suffix in _FILE_SUFFIXES:
        with contextlib.suppress(FileNotFoundError):
            state = os.stat(path + suffix)
            states[suffix] = state.st_size, state.st_mtime_ns
    return states


def _take_snapshot(path: str) -> InitialDatabase:
    """Copy a database with the committed transactions of its write-ahead log."""
    if not os.access(path, os.R_OK):
        raise TargetError(
            "the SQLite database cannot be read",
            where=path,
            remedy="make it readable for this user",
        )
    size = sum(size for size, _ in _file_states(path).values())
    if size > MAX_DATABASE_BYTES:
        raise EnvironmentFailure(
            f"the SQLite database has {size >> 20} MB, and every run would have to copy it",
            where=path,
            remedy=f"use a database of at most {MAX_DATABASE_BYTES >> 20} MB, or move this one away",
        )
    for _ in range(SNAPSHOT_ATTEMPTS):
        copy = os.path.join(_make_folder(), "snapshot")
        states = _file_states(path)
        with contextlib.suppress(FileNotFoundError):  # a server has just removed its log
            for suffix in states:
                shutil.copyfile(path + suffix, copy + suffix)
        if _file_states(path) == states:
            _merge_logs(copy)
            return InitialDatabase(copy)
        shutil.rmtree(os.path.dirname(copy))
    raise TargetError(
        "the SQLite database keeps changing while demi reads it",
        where=path,
        remedy="stop the program that writes it",
    )


def _merge_logs(path: str) -> None:
    """Apply the write-ahead log or the journal of a copy, so that one file holds all its data."""
    with closing(open_for_reading(path)) as connection:
        try:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").close()
        except sqlite3.OperationalError:
            raise
        except sqlite3.DatabaseError:
            pass  # The file is no database, which the application will find out for itself.


class DatabaseStore:
    """The folder in which one world keeps its databases.

    known: the initial content of databases by path, which takes precedence over the real disk.
    """

    def __init__(self, known: Mapping[str, bytes]) -> None:
        """Create a temporary folder for the databases. `known` maps each database path to its initial
        content.
        """
        self._known = {os.path.realpath(path): content for path, content in known.items()}
        self._written: dict[str, InitialDatabase] = {}
        self._run_numbers = itertools.count()
        try:
            self._folder = _make_folder()
        except OSError as error:
            raise storage_error(error) from error
        self._remove = weakref.finalize(self, shutil.rmtree, self._folder, True)
        _open_stores.append(None)

    def begin_run(self) -> RunDatabases:
        """Return the databases of the next run."""
        folder = os.path.join(self._folder, str(next(self._run_numbers)))
        return RunDatabases(folder, self._initial)

    def _initial(self, path: str) -> InitialDatabase | None:
        """Return what a database contains when a run starts, or None if it does not exist."""
        if path in self._known:
            if path not in self._written:
                # A random name would draw from the host's stream, and only in the first run.
                copy = os.path.join(self._folder, f"initial-{[*self._known].index(path)}")
                with open(copy, "wb") as file:
                    file.write(self._known[path])
                self._written[path] = InitialDatabase(copy)
            return self._written[path]
        if path not in _snapshots or not os.path.exists(_snapshots[path].path):
            if not os.path.isfile(path):
                return None
            _snapshots[path] = _take_snapshot(path)
        return _snapshots[path]

    def close(self) -> None:
        """Delete the world's files, and the snapshots if no other world needs them."""
        self._remove()
        _open_stores.pop()
        if not _open_stores:
            while _snapshots:
                shutil.rmtree(os.path.dirname(_snapshots.popitem()[1].path), ignore_errors=True)


# ---- one run


class _Copy(NamedTuple):
    """A run's copy of one database file, with its initial content and whether it was opened."""

    path: str
    initial: InitialDatabase | None
    opened: bool
    """False for the output of VACUUM INTO, which is a backup and no state of the application."""


class RunDatabases:
    """The SQLite databases of one run.

    folder: where the copies are made. initial: returns what the file at a real path starts with.
    """

    def __init__(self, folder: str, initial: Callable[[str], InitialDatabase | None]) -> None:
        self.waiting: list[Any] = []
        """The threads that wait for a locked database."""
        self.statements: list[Statement] = []
        """All statements of the run so far, in the order in which they were executed."""
        self.watcher: StatementWatcher | None = None
        self._folder = folder
        self._initial = initial
        self._copy_count = 0
        self._copies: dict[tuple[int, str], _Copy] = {}
        self._announced: set[tuple[int, str]] = set()
        self._in_memory: list[tuple[int, weakref.ref[sqlite3.Connection]]] = []

    @property
    def folder(self) -> str:
        """The folder on the real disk that holds the run's copies."""
        return self._folder

    def redirect(self, host: DatabaseHost, name: str, *, opened: bool = True) -> str:
        """Return the URI to open in place of a file name or `file:` URI that a host has given.

        A failure of demi's own ends the run, even if the application catches the exception.
        """
        path, options = _parse_name(name)
        if is_in_memory(name):
            if not name.startswith("file:") or not path:
                return name
            # Connections with a shared cache find each other by this name, within one process.
            private = quote(f"{self._folder}/{host.index}-{path}", errors="surrogateescape")
            return f"file:{private}?{options}" + ("&mode=memory" if path == ":memory:" else "")
        try:
            with real_disk():
                copy = self._copy_of(host, os.path.abspath(path), opened)
        except (OSError, sqlite3.Error, DemiError) as error:
            failure = error if isinstance(error, DemiError) else storage_error(error)
            host.refuse(failure)
            raise failure from error.__cause__
        self.announce(host, path)
        return f"file:{quote(copy, errors='surrogateescape')}?{options}"

    def _copy_of(self, host: DatabaseHost, path: str, opened: bool) -> str:
        """Return the path of the run's copy of a file, making the copy on first use."""
        real_path = os.path.realpath(path)
        key = host.index, real_path
        existed = (host.index, path) in self._announced or os.path.isfile(path)
        removed = existed and not host.disk.kind(path)
        known = self._copies.get(key)
        if known is not None and not removed:
            self._copies[key] = known._replace(opened=known.opened or opened)
            return known.path
        if not self._copy_count:
            # A run that was abandoned halfway, as by a debugger, may have left files here.
            shutil.rmtree(self._folder, ignore_errors=True)
            os.makedirs(self._folder)
        copy = os.path.join(self._folder, f"{self._copy_count}-{os.path.basename(real_path)}")
        self._copy_count += 1
        initial = None
        written = host.disk.files.get(path)
        if written is not None and written.data:  # such as a copy of a template
            with open(copy, "wb") as file:
                file.write(written.data)
        elif not removed and (initial := self._initial(real_path)) is not None:
            shutil.copyfile(initial.path, copy)
        self._copies[key] = _Copy(copy, initial, opened)
        return copy

    def announce(self, host: DatabaseHost, path: str) -> None:
        """Let a host see that a database file exists, although its content is elsewhere."""
        path = os.path.abspath(path)
        self._announced.add((host.index, path))
        # Opening a real file would read all of it into the host's disk.
        if not host.disk.kind(path):
            with contextlib.suppress(OSError):
                filesystem.held_open(path, "ab").close()

    def add_in_memory(self, host: DatabaseHost, connection: sqlite3.Connection) -> None:
        """Remember a database that can be read only through its own connection."""
        self._in_memory.append((host.index, weakref.ref(connection)))

    def paths(self, host: int) -> list[str]:
        """Return the paths at which a host sees database files."""
        return sorted(path for index, path in self._announced if index == host)

    def is_database(self, host: int, path: str) -> bool:
        """Return whether a file on the disk of a host stands for a database."""
        return (host, path) in self._announced

    def tables(self, host: int) -> dict[str, list[Row]]:
        """Return the rows of a host's tables by name; of large tables, the changed rows."""
        return self._read_all(host, read_tables)

    def foreign_keys(self, host: int) -> dict[str, dict[str, str]]:
        """Return the declared foreign keys of a host's tables: table -> column -> referenced table."""
        return self._read_all(host, lambda connection, _: read_foreign_keys(connection))

    def _read_all[Value](
        self,
        host: int,
        read: Callable[[sqlite3.Connection, InitialDatabase | None], Iterator[tuple[str, Value]]],
    ) -> dict[str, Value]:
        """Merge what `read` yields for each database. A repeated name gets the file as a prefix."""
        found: dict[str, Value] = {}
        with real_disk():
            for (index, path), copy in sorted(self._copies.items()):
                if index == host and copy.opened and os.path.exists(copy.path):
                    with closing(open_for_reading(copy.path)) as connection:
                        for name, value in read(connection, copy.initial):
                            found[f"{os.path.relpath(path)}:{name}" if name in found else name] = (
                                value
                            )
            for index, reference in self._in_memory:
                if index == host and (in_memory := reference()) is not None:
                    found.update(read(in_memory, None))
        return found

    def contents(self) -> dict[str, bytes]:
        """Return the committed content of each database file, by the real path that it stands for."""
        found = {}
        with real_disk():
            for (_, path), copy in self._copies.items():
                with closing(open_for_reading(copy.path)) as connection:
                    (pages,) = connection.execute("PRAGMA page_count").fetchone()
                    found[path] = connection.serialize() if pages else b""
        return found

    def end(self) -> None:
        """Delete the run's copies."""
        if self._copy_count:
            shutil.rmtree(self._folder, ignore_errors=True)


def _parse_name(name: str) -> tuple[str, str]:
    """Split a database name into its path and the options of its URI, as SQLite does."""
    if not name.startswith("file:"):
        return name, ""
    path, _, options = name.removeprefix("file:").partition("#")[0].partition("?")
    if path.startswith("//"):  # the authority is empty or `localhost`
        path = "/" + path[2:].partition("/")[2]
    return unquote(path, errors="surrogateescape"), options


def is_in_memory(name: str) -> bool:
    """Return whether a database name stands for a database without a file of that name."""
    path, options = _parse_name(name)
    settings = dict(parse_qsl(options))
    return (
        path in ("", ":memory:")
        or settings.get("mode") == "memory"
        or settings.get("vfs") == "memdb"
    )
