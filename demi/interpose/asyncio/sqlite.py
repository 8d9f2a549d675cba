"""SQLite for hosts that have threads: real files in a folder of the run, which are gone with it.

SQLite itself is deterministic, so it runs as it is, and only who comes next is decided here.
A thread may be overtaken before each statement.  A database that another connection has locked is waited for
in virtual time, and where SQLite would not wait, neither does this.  How long a lock is held depends on when
cursors and connections are freed, so nothing here keeps one alive that CPython would free.

The first use of a file copies it from the real disk if it is there, so a run begins with the tables and rows
that the project has, and never writes them.  Not here: databases that are servers.
"""

from __future__ import annotations

import atexit
import contextlib
import datetime
import functools
import gc
import itertools
import os
import re
import shutil
import sqlite3
import tempfile
import weakref
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.asyncio import host_threads as workers
from demi.interpose.asyncio.host import HOST
from demi.interpose.asyncio.preemption import StoppableModule
from demi.interpose.python import filesystem as files
from demi.interpose.python.patching import PatchTable, install, remove
from demi.interpose.python.process_setup import SilentFinalizers
from demi.interpose.python.sandbox import unguarded

COPY_MAX = 64 << 20  # bytes of a database that each run copies; more would take longer than the run
ROWS_MAX = 1000  # of a table that are compared
POLLS = (0.05, 0.2, 0.75, 4.0)
"""Seconds until a locked database is tried again where nobody says that it is free."""
_LOCKED = "database is locked"
_QUIET = {"PRAGMA", "CREATE", "BEGIN", "SAVEPOINT", "RELEASE", "ATTACH", "EXPLAIN"}
"""Before these it makes no difference whether somebody comes first."""
_UNREAD = {"BEGIN", "SAVEPOINT", "RELEASE", "PRAGMA", "ATTACH", "EXPLAIN"}
"""After these a transaction has read nothing yet."""
_ENDS = {"COMMIT", "END", "RELEASE"}
"""These wait for others that read, whatever has been read."""
_CHANGES = {"INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"}
_CONNECT, _CURSOR = sqlite3.connect, sqlite3.Cursor
_OPTIONS = (
    "detect_types",
    "isolation_level",
    "check_same_thread",
    "factory",
    "cached_statements",
    "uri",
)


class RunDatabases:
    """The databases of one run.

    known: path -> what a file has at the beginning, where that is not on the real disk.  waiting: threads for
    which one is locked.
    """

    def __init__(self, folder: str, known: Mapping[str, bytes]) -> None:
        self._folder, self._known = folder, known
        self._places: dict[tuple[int, str], str] = {}
        self._in_memory: list[tuple[int, weakref.ref[Any]]] = []
        self.waiting: list[workers.HostThread] = []

    def place(self, host: int, path: str) -> str:
        """Where a database of a host lies.  Raises TargetError for one that is too large to be copied."""
        whole = os.path.abspath(path)
        found = self._places.get((host, whole))
        if found is None:
            if not self._places:  # a run that was left in the middle, as by a debugger, has left it
                shutil.rmtree(self._folder, True)
            os.makedirs(self._folder, exist_ok=True)
            found = os.path.join(self._folder, f"{len(self._places)}-{os.path.basename(whole)}")
            self._places[host, whole] = found
            if whole in self._known:
                with open(found, "wb") as file:
                    file.write(self._known[whole])
            elif os.path.isfile(whole):
                size = os.path.getsize(whole) >> 20
                if size > COPY_MAX >> 20:
                    raise TargetError(
                        f"the database has {size} MB, and each run copies it",
                        where=path,
                        remedy=f"use one of at most {COPY_MAX >> 20} MB, or move it away for the hunt",
                    )
                shutil.copyfile(whole, found)
        return found

    def named(self, host: int, database: str) -> str:
        """A path or a `file:` address, as one of this run."""
        if not database.startswith("file:"):
            return self.place(host, database)
        path, _, options = database[len("file:") :].partition("?")
        if "mode=memory" in options or path == ":memory:":
            return f"file:{os.path.basename(self._folder)}-{host}-{path}?{options}"
        return f"file:{self.place(host, path)}" + (f"?{options}" if options else "")

    def remember(self, host: int, made: sqlite3.Connection) -> None:
        """A database in memory is seen by its connection only."""
        self._in_memory.append((host, weakref.ref(made)))

    def tables(self, host: int) -> dict[str, list[dict[str, Any]]]:
        """What the tables of a host have: name -> rows."""
        found: dict[str, list[dict[str, Any]]] = {}
        with unguarded(), files.without_nodes():
            for (index, _), place in self._places.items():
                if index == host and os.path.exists(place):
                    with contextlib.closing(_CONNECT(place, 0.0)) as connection:
                        found.update(_tables(connection))
            for index, reference in self._in_memory:
                made = reference()
                if index == host and made is not None:
                    found.update(_tables(made))
        return found

    def contents(self) -> dict[str, bytes]:
        """What the files have now, by their paths."""
        found = {}
        with unguarded(), files.without_nodes():
            for (_, path), place in self._places.items():
                with contextlib.closing(_CONNECT(place, 0.0)) as connection:
                    found[path] = connection.serialize()
        return found

    def end(self) -> None:
        """The run is over."""
        if self._places:
            shutil.rmtree(self._folder, True)


def _tables(connection: sqlite3.Connection) -> Iterator[tuple[str, list[dict[str, Any]]]]:
    def rows(sql: str) -> list[Any]:
        cursor = _CURSOR(connection)
        cursor.row_factory = None
        return [[one[0] for one in _CURSOR.execute(cursor, sql).description], *cursor.fetchall()]

    try:
        for (name,) in rows("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")[
            1:
        ]:
            if not name.startswith("sqlite_"):
                quoted = name.replace('"', '""')
                fields, *found = rows(f'SELECT * FROM "{quoted}" LIMIT {ROWS_MAX}')
                yield name, [dict(zip(fields, map(_plain, row), strict=True)) for row in found]
    except sqlite3.Error:  # closed, or still locked by a request that was never answered
        return


def _plain(value: Any) -> Any:
    return value.hex() if isinstance(value, bytes) else value


_tops: list[str] = []


def _top() -> str:
    """The folder of a process and of those that it forks, which may end without leaving anything behind."""
    if not _tops or not os.path.isdir(_tops[0]):
        _tops[:] = [tempfile.mkdtemp(prefix="demi-")]
        atexit.register(_remove_top, _tops[0], os.getpid())
    return _tops[0]


def _remove_top(folder: str, process: int) -> None:
    if os.getpid() == process:
        shutil.rmtree(folder, True)


class ThreadedHosts:
    """Threads and databases for the hosts of a world.  known: see `RunDatabases`.

    The folder of the databases is made outside of hosts, in each process anew.
    """

    timers, modules = workers.ThreadTimers, StoppableModule

    def __init__(self, known: Mapping[str, bytes]) -> None:
        workers.install_patches()
        install_patches()
        self._known = known
        self._folder = tempfile.mkdtemp(dir=_top())
        self._runs = itertools.count()
        self._remove = weakref.finalize(self, shutil.rmtree, self._folder, True)

    def begin(self) -> workers.HostThreads:
        """Those of the next run."""
        folder = os.path.join(self._folder, str(next(self._runs)))
        return workers.HostThreads(RunDatabases(folder, self._known))

    def close(self) -> None:
        """Delete what is left."""
        self._remove()
        remove_patches()
        workers.remove_patches()


# ---- substitutes


def _word(sql: str) -> str:
    found = re.match(r"(?:\s|--[^\n]*\n|/\*.*?\*/|\()*(\w+)", sql, re.S)
    return found[1].upper() if found else "SQL"


def _as_in_c(method: Callable[..., Any]) -> Any:
    """A method that leaves no frame in the traceback of its error.

    Such a frame would keep the cursor, and with it the locks of a connection that the program has closed.
    """

    @functools.wraps(method)
    def call(*args: Any, **options: Any) -> Any:
        try:
            return method(*args, **options)
        except BaseException as error:
            trace = error.__traceback__
            while trace is not None and trace.tb_frame.f_code.co_filename == __file__:
                trace = trace.tb_next
            error.__traceback__ = trace
            del trace
            raise

    return call


def _statements(script: str) -> Iterator[str]:
    """Those of a script, each without its semicolon."""
    found = ""
    for part in script.split(";"):
        found += part
        if sqlite3.complete_statement(found + ";"):
            yield found
            found = ""
        else:
            found += ";"
    if found.strip("; \t\r\n"):
        yield found.removesuffix(";")


class SqliteCursor(sqlite3.Cursor):
    """`sqlite3.Cursor`.

    kept: what a change returns.  It is read at once, as SQLite commits the change behind the last row, and
    may have to wait for that.
    """

    kept: deque[Any] | None = None

    @_as_in_c
    def execute(self, sql: str, *args: Any) -> Any:
        word, self.kept = _word(sql), None
        returns = word in _CHANGES and "RETURNING" in sql.upper()
        call = (
            self._whole if returns and _patience(self.connection) is not None else super().execute
        )
        _asked(self.connection, word, call, sql, *args)
        return self

    def _whole(self, sql: str, *args: Any) -> None:
        super().execute(sql, *args)
        self.kept = deque(super().fetchall())

    @_as_in_c
    def executemany(self, sql: str, *args: Any) -> Any:
        rows = [
            list(one) if isinstance(one, Iterator) else one for one in args
        ]  # it may be tried again
        return _asked(self.connection, _word(sql), super().executemany, sql, *rows)

    @_as_in_c
    def executescript(self, sql: str) -> Any:
        made: Any = self.connection
        if _patience(made) is None:
            return super().executescript(sql)
        made.commit()
        level, made.isolation_level = (
            made.isolation_level,
            None,
        )  # no transaction but the script's own
        try:
            for one in _statements(sql):
                _asked(made, _word(one), _drained, made, one)
        finally:
            if level is not None:
                made.isolation_level = level
        return self

    @_as_in_c
    def fetchone(self) -> Any:
        if self.kept is None:
            return super().fetchone()
        return self.kept.popleft() if self.kept else None

    @_as_in_c
    def fetchmany(self, size: int | None = None) -> Any:
        many = self.arraysize if size is None else size
        if self.kept is None:
            return super().fetchmany(many)
        return [self.kept.popleft() for _ in range(min(many, len(self.kept)))]

    @_as_in_c
    def fetchall(self) -> Any:
        return super().fetchall() if self.kept is None else self.fetchmany(len(self.kept))

    @_as_in_c
    def __next__(self) -> Any:
        if self.kept is None:
            return super().__next__()
        if not self.kept:
            raise StopIteration
        return self.kept.popleft()


def _drained(made: sqlite3.Connection, sql: str) -> None:
    """Carry out a statement of a script, whose rows nobody reads."""
    cursor = _CURSOR(made)
    cursor.row_factory = None
    for _ in cursor.execute(sql):
        pass


def _patience(made: Any) -> float | None:
    found: float | None = getattr(made, "patience", None)
    return found


class SqliteConnection(sqlite3.Connection):
    """`sqlite3.Connection`.  patience: seconds for which it waits; None outside of hosts.

    thread: that which made it, 0 where any may use it.  reads: its transaction has read something.
    """

    patience: float | None = None
    thread = 0
    reads = False

    @_as_in_c
    def cursor(self, factory: Any = None) -> Any:
        _check_thread(self)
        return super().cursor(factory or SqliteCursor)

    @_as_in_c
    def execute(self, *args: Any) -> Any:
        return self.cursor().execute(*args)

    @_as_in_c
    def executemany(self, *args: Any) -> Any:
        return self.cursor().executemany(*args)

    @_as_in_c
    def executescript(self, *args: Any) -> Any:
        return self.cursor().executescript(*args)

    @_as_in_c
    def commit(self) -> None:
        _check_thread(self)
        if self.in_transaction:
            _asked(self, "COMMIT", super().commit)

    @_as_in_c
    def rollback(self) -> None:
        _check_thread(self)
        super().rollback()
        _free(self)

    @_as_in_c
    def close(self) -> None:
        _check_thread(self)
        super().close()
        _free(self)

    @_as_in_c
    def __exit__(self, kind: Any, *error: Any) -> Any:
        if kind is not None:
            self.rollback()
            return False
        try:
            self.commit()
        except BaseException:
            self.rollback()
            raise
        return False


_TIMES = {"datetime": -1, "date": -1, "time": -1, "julianday": -1, "unixepoch": -1, "strftime": -1}
_NOW = {"current_timestamp": "datetime", "current_date": "date", "current_time": "time"}
_HELPER = _CONNECT(":memory:", check_same_thread=False)


def _follow_host(made: sqlite3.Connection) -> None:
    """What SQLite says of the time and draws at random comes from the host."""

    def clock(name: str, *args: Any) -> Any:
        host = HOST.get()
        at = list(args)
        place = int(name == "strftime")  # its format comes first
        if len(at) == place:
            at.append("now")
        if at[place] == "now" and host is not None:
            seconds = datetime.datetime.fromtimestamp(host.wall(), datetime.UTC)
            at[place] = seconds.strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]
        marks = ", ".join("?" * len(at))
        return _CURSOR(_HELPER).execute(f"SELECT {name}({marks})", at).fetchone()[0]

    def bits(count: int) -> bytes:
        host = HOST.get()
        return bytes(count) if host is None else host.entropy(count)

    for name, count in _TIMES.items():
        made.create_function(name, count, partial(clock, name), deterministic=True)
    for name, other in _NOW.items():
        made.create_function(name, 0, partial(clock, other), deterministic=True)
    made.create_function(_PROBE, 0, int)
    made.create_function("random", 0, lambda: int.from_bytes(bits(8), "little", signed=True))
    made.create_function("randomblob", 1, lambda count: bits(max(1, count)))


def _check_thread(made: Any) -> None:
    now = workers.identity()
    if getattr(made, "thread", 0) not in (0, now):
        raise sqlite3.ProgrammingError(
            "SQLite objects created in a thread can only be used in that same thread. The object was created"
            f" in thread id {made.thread} and this is thread id {now}."
        )


def _asked(made: Any, word: str, call: Callable[..., Any], *args: Any) -> Any:
    """Carry out a statement when its thread's turn comes and the database is free."""
    if _patience(made) is None:
        return call(*args)
    _check_thread(made)
    if word not in _QUIET:
        workers.pause(word)
    host = HOST.get()
    polls, left = iter(POLLS), made.patience
    while True:
        try:
            result = call(*args)
            break
        except sqlite3.OperationalError as error:
            if (
                str(error) != _LOCKED
                or left <= 0
                or host is None
                or workers.running() is None
                or _stuck(made, word)
            ):
                raise
        pause = min(next(polls, left), left)
        if not workers.wait(host.loop.threads.databases.waiting, pause, "locked"):
            left -= pause
            if pause > POLLS[0] or left <= 0:  # early enough for all that wait
                _collect()
    made.reads = made.in_transaction and (made.reads or word not in _UNREAD)
    if not made.in_transaction:
        _free(made)
    return result


def _stuck(made: Any, word: str) -> bool:
    """Who has read cannot wait for the right to write: the other one may be waiting for it."""
    if word in _ENDS:
        return False
    if made.reads:
        return True
    try:
        made.create_function(_PROBE, 0, int)  # which SQLite refuses while rows are still to be read
    except sqlite3.OperationalError:
        if made.in_transaction:
            return True
    else:
        return False
    try:  # a change outside of transactions ends with a commit, and that does wait
        _CURSOR(made).execute("BEGIN IMMEDIATE")
    except sqlite3.OperationalError:
        return True
    _CURSOR(made).execute("ROLLBACK")
    return False


_PROBE = "demi_probe"


def _collect() -> None:
    """Connections that a program has left in a circle of references give back their locks.

    The collector of CPython, which rests during runs, would have come by in seconds of real requests.
    """
    before = HOST.set(None)  # finalizers of earlier runs do nothing to this one
    try:
        with SilentFinalizers():
            gc.collect()
    finally:
        HOST.reset(before)


def _free(made: Any) -> None:
    """A connection has given back its locks."""
    made.reads = False
    host = HOST.get()
    if host is not None and host.loop.threads is not None:
        workers.wake(host.loop.threads.databases.waiting, "locked")


@_as_in_c
def _connect(database: Any, timeout: float = 5.0, *args: Any, **options: Any) -> Any:
    """`sqlite3.connect`."""
    host = HOST.get()
    threads = None if host is None else host.loop.threads
    if host is None or threads is None:
        return _CONNECT(database, timeout, *args, **options)
    options = {**dict(zip(_OPTIONS, args, strict=False)), **options}
    databases, index = threads.databases, host.index
    with unguarded(), files.without_nodes():
        text = os.fsdecode(database)
        in_memory = text in (":memory:", "")
        if not in_memory:
            text = databases.named(index, text)
        factory = options.pop("factory", SqliteConnection)
        made: Any = _CONNECT(text, 0.0, factory=factory, **options)
        with contextlib.suppress(sqlite3.OperationalError):  # it reads the file: that may be locked
            _CURSOR(made).execute("PRAGMA synchronous=OFF").close()
        _follow_host(made)
    if not in_memory and "mode=memory" not in text:
        appear(os.fsdecode(database).removeprefix("file:").partition("?")[0])
    if isinstance(made, SqliteConnection):
        made.patience = timeout
        made.thread = workers.identity() if options.get("check_same_thread", True) else 0
    if in_memory or "mode=memory" in text:
        databases.remember(index, made)
    return made


def appear(path: str) -> None:
    """Let the host that runs see that the file of a database is there."""
    with contextlib.suppress(OSError):
        files.held_open(path, "ab").close()


_TABLE = PatchTable(
    [
        (sqlite3, "connect", _connect), (sqlite3, "Connection", SqliteConnection),
        (sqlite3, "Cursor", SqliteCursor),
    ]
)  # fmt: skip


def install_patches() -> None:
    """Install the substitutes, which do the real thing where no host has threads; worlds may nest."""
    install(_TABLE)


def remove_patches() -> None:
    """Undo one `hold`."""
    remove(_TABLE)
