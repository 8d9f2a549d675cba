"""Run `sqlite3` under the scheduler, for threaded programs and for asyncio hosts that have threads.

SQLite is deterministic, so it runs unchanged, on the run's own copies of the files
(`sqlite_files.py`). This module decides only which thread goes next: a thread can be preempted
before each statement, and it waits for a locked database in virtual time, exactly where SQLite would
wait. How long a lock is held depends on when cursors and connections are freed, so nothing here keeps
one alive that CPython would free.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import os
import sqlite3
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from demi.interpose.python.patching import PatchTable
from demi.interpose.python.sqlite_files import (
    DatabaseHost,
    is_in_memory,
    real_disk,
    storage_error,
)
from demi.interpose.python.sqlite_text import (
    REDIRECT_FUNCTION,
    first_keyword,
    is_busy_timeout,
    redirect_file,
    sets_value,
    split_script,
    takes_write_lock,
)

RETRY_SECONDS = (0.05, 0.2, 0.75, 4.0)
"""The pauses after which a locked database is tried again if no connection reports it free."""
_LOCKED_MESSAGE = "database is locked"
_NOT_PREEMPTED = {"PRAGMA", "CREATE", "BEGIN", "SAVEPOINT", "RELEASE", "ATTACH", "EXPLAIN"}
"""Statements before which it makes no difference whether another thread runs first."""
_NOT_READING = {"BEGIN", "SAVEPOINT", "RELEASE", "PRAGMA", "ATTACH", "EXPLAIN"}
"""Statements that do not turn a transaction into a reader."""
_COMMITTING = {"COMMIT", "END", "RELEASE"}
"""Statements that wait for other readers, whatever their own transaction has read."""
_WRITING = {"INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"}
_OPENING_FILES = {"ATTACH", "VACUUM"}
_UNLIMITED_PAGES = 1073741823  # the smallest default of `PRAGMA max_page_count`
_PROBE_FUNCTION = "demi_probe"

_real_connect = sqlite3.connect
_RealConnection = sqlite3.Connection
_RealCursor = sqlite3.Cursor


_host_finders: list[Callable[[], DatabaseHost | None]] = []


def register_hosts(find_running_host: Callable[[], DatabaseHost | None]) -> None:
    """Add a runtime's function that returns its running host, or None if that has no databases."""
    _host_finders.append(find_running_host)


def _running_host() -> DatabaseHost | None:
    """Return the running host of any runtime, or None."""
    for find in _host_finders:
        if (host := find()) is not None:
            return host
    return None


def _without_frames(method: Callable[..., object]) -> Any:
    """Wrap a method so that, like one written in C, it leaves no frame in a traceback.

    Such a frame would keep the cursor alive, and with it the locks of a closed connection.
    """

    @functools.wraps(method)
    def call(*args: object, **options: object) -> Any:
        """Call the method, and remove this module's frames from any traceback."""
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


def _is_scheduled(connection: object) -> bool:
    """Return whether a connection was opened by a host."""
    return isinstance(connection, SqliteConnection) and connection._busy_seconds is not None


class SqliteCursor(sqlite3.Cursor):
    """The replacement of `sqlite3.Cursor`."""

    _returned_rows: deque[Any] | None = None
    """The rows of a RETURNING clause. They are fetched at once, because SQLite commits the change
    after the last row and may have to wait for that."""

    @_without_frames
    def execute(self, sql: str, *args: Any) -> Any:
        """Execute a statement, under the scheduler if a host opened the connection."""
        self._returned_rows = None
        if not _is_scheduled(self.connection):
            return super().execute(sql, *args)
        returns_rows = first_keyword(sql) in _WRITING and "RETURNING" in sql.upper()
        call = self._execute_and_fetch if returns_rows else super().execute
        _run_statement(self.connection, call, sql, *args)
        return self

    def _execute_and_fetch(self, sql: str, *args: Any) -> None:
        """Execute a statement with RETURNING, and buffer its rows so that it finishes at once."""
        super().execute(sql, *args)
        self._returned_rows = deque(super().fetchall())

    @_without_frames
    def executemany(self, sql: str, *args: Any) -> Any:
        """Execute a statement for many rows, as one scheduled operation."""
        if not _is_scheduled(self.connection):
            return super().executemany(sql, *args)
        # A statement that finds the database locked is tried again, with the same rows.
        rows = [list(arg) if isinstance(arg, Iterator) else arg for arg in args]
        return _run_statement(self.connection, super().executemany, sql, *rows)

    @_without_frames
    def executescript(self, sql: str) -> Any:
        """Execute a script, scheduling each of its statements separately."""
        connection = self.connection
        if not _is_scheduled(connection):
            return super().executescript(sql)
        connection.commit()
        level = connection.isolation_level
        connection.isolation_level = None  # a script has no transactions but its own
        try:
            for statement in split_script(sql):
                _run_statement(connection, partial(_execute_to_end, connection), statement)
        finally:
            if level is not None:
                connection.isolation_level = level
        return self

    @_without_frames
    def fetchone(self) -> Any:
        """Return the next row or None, from the buffer if the statement had a RETURNING clause."""
        if self._returned_rows is None:
            return super().fetchone()
        return self._returned_rows.popleft() if self._returned_rows else None

    @_without_frames
    def fetchmany(self, size: int | None = None) -> Any:
        """Return up to `size` further rows, from the buffer if the statement had a RETURNING clause."""
        count = self.arraysize if size is None else size
        rows = self._returned_rows
        if rows is None:
            return super().fetchmany(count)
        return [rows.popleft() for _ in range(min(count, len(rows)))]

    @_without_frames
    def fetchall(self) -> Any:
        """Return all remaining rows, from the buffer if the statement had a RETURNING clause."""
        rows = self._returned_rows
        return super().fetchall() if rows is None else self.fetchmany(len(rows))

    @_without_frames
    def __next__(self) -> Any:
        """Return the next row, from the buffered rows if the statement has any."""
        if self._returned_rows is None:
            return super().__next__()
        if not self._returned_rows:
            raise StopIteration
        return self._returned_rows.popleft()


def _execute_to_end(connection: sqlite3.Connection, sql: str) -> Any:
    """Execute a statement without the scheduler, and return the first value of its last row."""
    cursor = _RealCursor(connection)
    cursor.row_factory = None
    last_rows = deque(cursor.execute(sql), maxlen=1)
    return last_rows[0][0] if last_rows else None


class SqliteConnection(sqlite3.Connection):
    """The replacement of `sqlite3.Connection`. Outside of hosts it behaves like the original."""

    _busy_seconds: float | None = None
    """The virtual time for which it waits for a lock; None outside of hosts."""
    _owner_thread = 0
    """The only thread that may use it, or 0 if any may."""
    _has_read = False
    """Its current transaction has read something."""
    _attach_limit = 0
    """SQLite's limit on attached databases. It is in force only during a redirected statement."""

    @_without_frames
    def __init__(self, database: Any, **options: Any) -> None:
        """Open the run's copy of the database inside a host, and the real one otherwise."""
        host = _running_host()
        if host is None:
            super().__init__(database, **options)
            return
        name = os.fsdecode(database)
        uri = host.databases.redirect(host, name)
        # SQLite's own busy handler would sleep in real time, so its timeout is 0.
        passed: dict[str, Any] = options | {"timeout": 0.0, "uri": True}
        with real_disk():
            super().__init__(uri, **passed)
        # ATTACH and VACUUM INTO fail from here on, unless `_run_redirected` has rewritten them.
        self._attach_limit = self.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        with contextlib.suppress(sqlite3.DatabaseError):  # the file may be locked, or no database
            _execute_to_end(self, "PRAGMA synchronous=OFF")
        _define_functions(self)
        self._busy_seconds = options.get("timeout", 5.0)
        if options.get("check_same_thread", True):
            self._owner_thread = host.running_thread()
        if is_in_memory(name):
            host.databases.add_in_memory(host, self)
        host.add_connection(self)

    @_without_frames
    def cursor(self, factory: Any = None) -> Any:
        """Create a cursor whose statements run under the scheduler."""
        _check_thread(self)
        return super().cursor(_scheduled_class(factory or SqliteCursor, SqliteCursor))

    @_without_frames
    def execute(self, *args: Any) -> Any:
        """Execute a statement on a new cursor, so that it runs under the scheduler."""
        return self.cursor().execute(*args)

    @_without_frames
    def executemany(self, *args: Any) -> Any:
        """Execute a statement for many rows on a new cursor, so that it runs under the scheduler."""
        return self.cursor().executemany(*args)

    @_without_frames
    def executescript(self, *args: Any) -> Any:
        """Execute a script on a new cursor, so that its statements run under the scheduler."""
        return self.cursor().executescript(*args)

    @_without_frames
    def commit(self) -> None:
        """Commit, as a scheduled statement if a transaction is open."""
        _check_thread(self)
        commit = super().commit
        if self.in_transaction and _is_scheduled(self):
            _run_statement(self, lambda sql: commit(), "COMMIT")
        else:
            commit()

    @_without_frames
    def rollback(self) -> None:
        """Roll back, and wake the threads that wait for the database."""
        _check_thread(self)
        if self.in_transaction and _is_scheduled(self):
            _log("ROLLBACK")
        super().rollback()
        _wake_waiting_threads(self)

    @_without_frames
    def close(self) -> None:
        """Close the connection, and wake the threads that wait for the database."""
        _check_thread(self)
        super().close()
        _wake_waiting_threads(self)

    @_without_frames
    def __exit__(self, kind: Any, *error: object) -> Any:
        """Commit the transaction, or roll it back after an exception."""
        if kind is not None:
            self.rollback()
            return False
        try:
            self.commit()
        except BaseException:
            self.rollback()
            raise
        return False


def close_unscheduled(connection: sqlite3.Connection) -> None:
    """Close a connection from outside of its thread, bypassing the methods of subclasses."""
    with contextlib.suppress(sqlite3.Error):  # It may be closed already.
        _RealConnection.rollback(connection)  # Open cursors would keep the transaction alive.
    _RealConnection.close(connection)


def _scheduled_class(factory: Any, replacement: Any) -> Any:
    """Put a replacement class between a factory and its `sqlite3` base, unless it is there.

    It is missing from classes that were defined before the patches were installed.
    """
    original = replacement.__base__
    if not isinstance(factory, type) or issubclass(factory, replacement):
        return factory
    if factory is original:
        return replacement
    return _combine(factory, replacement) if original in factory.__mro__ else factory


@functools.lru_cache(maxsize=64)
def _combine(factory: Any, replacement: type) -> type:
    """Create a subclass of a user's factory class and of demi's replacement class."""
    return type(factory.__name__, (factory, replacement), {"__module__": factory.__module__})


@_without_frames
def _connect(database: Any, **options: Any) -> Any:
    """Replace `sqlite3.connect`."""
    if _running_host() is None:
        return _real_connect(database, **options)
    factory = _scheduled_class(options.pop("factory", SqliteConnection), SqliteConnection)
    return factory(database, **options)


# ---- SQL functions that read the clock or draw random numbers

_TIME_FUNCTIONS = ("datetime", "date", "time", "julianday", "unixepoch", "strftime")
_TIME_KEYWORDS = {"current_timestamp": "datetime", "current_date": "date", "current_time": "time"}
_CALCULATOR = _real_connect(":memory:", check_same_thread=False)
"""A connection that still has SQLite's own time functions."""


def _call_time_function(name: str, *args: object) -> Any:
    """Call a time function of SQLite with the host's time in place of 'now'."""
    host = _running_host()
    values = list(args)
    index = int(name == "strftime")  # its format comes first
    if len(values) == index:
        values.append("now")
    if values[index] == "now" and host is not None:
        now = datetime.datetime.fromtimestamp(host.wall(), datetime.UTC)
        values[index] = now.strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]
    marks = ", ".join("?" * len(values))
    return _RealCursor(_CALCULATOR).execute(f"SELECT {name}({marks})", values).fetchone()[0]


def _random_bytes(count: int) -> bytes:
    """Return random bytes from the running host's stream, for SQLite's random functions."""
    host = _running_host()
    return bytes(count) if host is None else host.entropy(count)


def _redirect_name(name: object, opened: int) -> str:
    """Map a database file name to the URI of this run's copy, or to "" for a temporary database. This
    implements the SQL function `demi_path`; `opened` says whether the file is attached.
    """
    host = _running_host()
    if host is None or name is None:
        return ""  # a temporary database
    text = os.fsdecode(name) if isinstance(name, bytes) else str(name)
    return host.databases.redirect(host, text, opened=bool(opened))


def _define_functions(connection: sqlite3.Connection) -> None:
    """Take SQLite's time and randomness from the host, and define demi's own functions."""
    define = connection.create_function
    for name in _TIME_FUNCTIONS:
        define(name, -1, partial(_call_time_function, name), deterministic=True)
    for keyword, name in _TIME_KEYWORDS.items():
        define(keyword, 0, partial(_call_time_function, name), deterministic=True)
    define("random", 0, lambda: int.from_bytes(_random_bytes(8), "little", signed=True))
    define("randomblob", 1, lambda count: _random_bytes(max(1, count)))
    define(_PROBE_FUNCTION, 0, int)
    define(REDIRECT_FUNCTION, 2, _redirect_name)


# ---- executing a statement


def _check_thread(connection: SqliteConnection) -> None:
    """Apply `check_same_thread` to simulated threads, which all share one real thread."""
    host = _running_host() if connection._owner_thread else None
    if host is not None and connection._owner_thread != (current := host.running_thread()):
        raise sqlite3.ProgrammingError(
            "SQLite objects created in a thread can only be used in that same thread. The object"
            f" was created in thread id {connection._owner_thread} and this is thread id {current}."
        )


def _log(sql: str, changed: bool = False) -> None:
    """Record an SQL statement of the running host."""
    if (host := _running_host()) is not None:
        host.log(sql, changed)


def _run_statement(connection: Any, call: Callable[..., Any], sql: str, *args: Any) -> Any:
    """Execute `call(sql, *args)` when the scheduler chooses this thread and the database is free."""
    _check_thread(connection)
    keyword = first_keyword(sql)
    host = _running_host()
    if host is None:  # a connection of a run is used after that run
        return call(sql, *args)
    databases = host.databases
    locks = keyword == "BEGIN" and takes_write_lock(sql)
    if locks or keyword not in _NOT_PREEMPTED:
        host.offer_preemption(keyword)
    if databases.watcher is not None:
        databases.watcher.before_statement(connection)
    written_sql = sql
    if keyword in _OPENING_FILES:
        call = partial(_run_redirected, connection, call)
    elif keyword == "PRAGMA" and is_busy_timeout(sql):
        sql = _apply_busy_timeout(connection, sql)
    changes_before = connection.total_changes
    try:
        result = _retry_while_locked(connection, host, keyword, call, sql, *args)
    finally:
        _log(written_sql, connection.total_changes != changes_before)
    connection._has_read = connection.in_transaction and (
        connection._has_read or keyword not in _NOT_READING
    )
    if not connection.in_transaction:
        _wake_waiting_threads(connection)
    if databases.watcher is not None:
        changed = connection.total_changes != changes_before
        databases.watcher.after_statement(connection, written_sql, changed)
    return result


def _run_redirected(
    connection: SqliteConnection, call: Callable[..., object], sql: str, *args: object
) -> Any:
    """Execute ATTACH or VACUUM on the run's copy of the file that it names."""
    rewritten = redirect_file(sql)
    if rewritten is None:
        return call(sql, *args)  # SQLite reports the syntax error
    connection.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, connection._attach_limit)
    try:
        return call(rewritten, *args)
    finally:
        connection.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)


def _apply_busy_timeout(connection: SqliteConnection, pragma: str) -> str:
    """Let `PRAGMA busy_timeout` act on virtual time, and return a query for its result."""
    milliseconds = round((connection._busy_seconds or 0) * 1000)
    if sets_value(pragma):
        milliseconds = _execute_to_end(connection, pragma)  # SQLite parses the value
        _execute_to_end(connection, "PRAGMA busy_timeout = 0")
        connection._busy_seconds = milliseconds / 1000
    return f"SELECT {milliseconds} AS timeout"


def _retry_while_locked(
    connection: Any,
    host: DatabaseHost,
    keyword: str,
    call: Callable[..., object],
    *args: object,
) -> Any:
    """Retry a call while the database is locked, until the busy timeout passes in virtual time."""
    pauses = iter(RETRY_SECONDS)
    seconds_left = connection._busy_seconds
    while True:
        try:
            return call(*args)
        except sqlite3.OperationalError as error:
            if _is_storage_failure(connection, error):
                host.refuse(storage_error(error))
            if (
                str(error) != _LOCKED_MESSAGE
                or seconds_left <= 0
                or not host.can_wait()
                or _would_deadlock(connection, keyword)
            ):
                raise
        pause = min(next(pauses, seconds_left), seconds_left)
        if not host.wait_for_database(pause):
            seconds_left -= pause
            if pause > RETRY_SECONDS[0] or seconds_left <= 0:  # early enough for all that wait
                host.collect_leaked_connections()


def _is_storage_failure(connection: sqlite3.Connection, error: sqlite3.Error) -> bool:
    """Return whether an error comes from demi's temporary folder, and not from the application."""
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if code != sqlite3.SQLITE_FULL:
        return code == sqlite3.SQLITE_IOERR
    try:  # an application can set a quota of its own
        return bool(_execute_to_end(connection, "PRAGMA max_page_count") >= _UNLIMITED_PAGES)
    except sqlite3.Error:
        return True


def _would_deadlock(connection: SqliteConnection, keyword: str) -> bool:
    """Return whether SQLite fails at once: a reader never waits to write, as a writer may wait for it."""
    if keyword in _COMMITTING:
        return False
    if connection._has_read:
        return True
    try:
        # SQLite refuses to redefine a function while a statement has rows left to read.
        connection.create_function(_PROBE_FUNCTION, 0, int)
    except sqlite3.OperationalError:
        if connection.in_transaction:
            return True
    else:
        return False
    try:  # a change outside of a transaction ends with a commit, which does wait
        _execute_to_end(connection, "BEGIN IMMEDIATE")
    except sqlite3.OperationalError:
        return True
    _execute_to_end(connection, "ROLLBACK")
    return False


def _wake_waiting_threads(connection: SqliteConnection) -> None:
    """Let threads try again, now that a connection has released its locks."""
    connection._has_read = False
    if (host := _running_host()) is not None:
        host.wake_waiting_threads()


PATCHES = PatchTable(
    [
        (sqlite3, "connect", _connect),
        (sqlite3, "Connection", SqliteConnection),
        (sqlite3, "Cursor", SqliteCursor),
    ]
)
