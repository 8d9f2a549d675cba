"""Observe SQLite at the level of the `sqlite3` module, which Django, SQLAlchemy and aiosqlite all use."""

from __future__ import annotations

import os
import re
import sqlite3
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any
from urllib.parse import unquote, urlsplit

from demi.databases.model import SQLITE, Address, SceneError, Snapshot
from demi.databases.sqlite import WHOLE_FILE
from demi.databases.sqlite_classes import intercepting_connection
from demi.webapp.scenes.capture.tracking import TRACKER, Source

MAX_DATABASE_BYTES = 200_000_000
_connect = sqlite3.connect
_FIXED_PRAGMA = re.compile(
    r"\s*PRAGMA\s+(?:\w+\.)?(busy_timeout|journal_mode|locking_mode|synchronous)", re.I
)
_LOCAL_STATEMENT = re.compile(
    r"\s*(PRAGMA|SAVEPOINT|ROLLBACK\s+TO|BEGIN(\s+DEFERRED)?(\s+TRANSACTION)?[\s;]*$)", re.I
)
_OTHER_FILE = re.compile(r"\s*(ATTACH|VACUUM)\b", re.I)
_CONNECTION_SETUP = (
    "create_function",
    "create_aggregate",
    "create_collation",
    "create_window_function",
)
_connections: weakref.WeakSet[Any] = weakref.WeakSet()


def install() -> None:
    """Make all later connections of the `sqlite3` module observable."""
    vars(sqlite3)["connect"] = vars(sqlite3.dbapi2)["connect"] = connect


def connect(database: Any, **options: Any) -> Any:
    """Replace `sqlite3.connect`. In a worker, connect to the copy."""
    factory = options.pop("factory", sqlite3.Connection)
    address = _address_of(os.fsdecode(database))
    if not isinstance(factory, type) or (TRACKER.is_paused and TRACKER.gate is None):
        return _connect(database, factory=factory, **options)
    if TRACKER.gate is not None:
        path = TRACKER.gate.sqlite_path(address)
        if path is None and not _is_in_memory(address):
            TRACKER.gate.fail("a request uses an SQLite database that was not copied")
        if path is None:
            return _connect(database, factory=factory, **options)
        database = path
        options = options | {"timeout": 0, "uri": False}
    # A snapshot is taken from any thread, so the check of the thread is made here instead.
    passed: dict[str, Any] = options | {"check_same_thread": False}
    connection = _connect(database, factory=_observed_connection(factory), **passed)
    connection._demi = _ConnectionState(address, connection, options | {"factory": factory})
    if TRACKER.gate is not None:
        sqlite3.Connection.execute(connection, "PRAGMA synchronous = OFF")
    _connections.add(connection)
    return connection


def _address_of(name: str) -> Address:
    """Return the `Address` for the database name that was passed to `sqlite3.connect`."""
    if name.startswith("file:") and "memory" not in name:
        name = unquote(urlsplit(name).path)
    address = Address(SQLITE, name or ":memory:")
    return address if _is_in_memory(address) else Address(SQLITE, os.path.abspath(name))


def _is_in_memory(address: Address) -> bool:
    """Return whether an SQLite address is `:memory:` or a `file:` URI."""
    return address.database.startswith((":memory:", "file:"))


class _ConnectionState(Source):
    """The address, options and setup calls of one `sqlite3` connection, from which a worker can reopen it."""

    def __init__(self, address: Address, connection: Any, options: dict[str, Any]) -> None:
        self.address = address
        self.options = options
        self.connection = weakref.ref(connection)
        self.pid = os.getpid()
        self.thread = threading.get_ident() if options.get("check_same_thread", True) else None
        self.setup: list[tuple[str, tuple[Any, ...], dict[str, Any]]] = []
        """The calls that configured the connection, to repeat them on its replacement."""
        self.replacement: Any = None
        self.has_read = False

    def snapshot(self) -> Snapshot:
        """Serialize the database, through an open transaction if any. Raise SceneError if too large."""
        connection: Any = self.connection()
        if self.address.database != ":memory:" and not connection.in_transaction:
            for other in _connections:
                with suppress(sqlite3.ProgrammingError):  # It is closed.
                    if other._demi.address == self.address and other.in_transaction:
                        connection = other
        cursor = sqlite3.Cursor(connection)
        cursor.row_factory = None
        (pages,), (page_size,) = (
            cursor.execute(f"PRAGMA {name}").fetchall()[0] for name in ("page_count", "page_size")
        )
        if pages * page_size > MAX_DATABASE_BYTES:
            raise SceneError(f"its SQLite database is larger than {MAX_DATABASE_BYTES:,} bytes")
        return Snapshot(self.address, tables={WHOLE_FILE: connection.serialize() if pages else b""})

    def usable_connection(self) -> Any:
        """Return the connection or, in a worker that has inherited it, an equal one to the copy."""
        connection: Any = self.connection()
        if not TRACKER.is_paused or self.pid == os.getpid():
            if self.thread not in (None, threading.get_ident()):
                raise sqlite3.ProgrammingError(
                    "SQLite objects created in a thread can only be used in that same thread."
                )
            return connection
        if TRACKER.gate is None:
            raise sqlite3.ProgrammingError("A scene's fork must not use the database of the tests.")
        if self.replacement is None:
            self.replacement = connect(
                self.address.database, **self.options | {"check_same_thread": False}
            )
            for method, arguments, options in self.setup:
                getattr(self.replacement, method)(*arguments, **options)
        for attribute in ("row_factory", "text_factory", "isolation_level"):
            if getattr(self.replacement, attribute) != getattr(connection, attribute):
                setattr(self.replacement, attribute, getattr(connection, attribute))
        return self.replacement

    def execute(self, sql: str, run: Callable[[str], Any]) -> Any:
        """Run a statement, in a worker only when the scheduler allows it."""
        connection = self.usable_connection()
        gate = TRACKER.gate
        if gate is None:
            if isinstance(sql, str):
                if sql[:6].upper() != "PRAGMA":  # Some have no effect once the file has been read.
                    TRACKER.note(self, sql)
                elif "=" in sql:
                    self.setup = [*self.setup[-50:], ("execute", (sql,), {})]
            return run(sql)
        if connection is self.replacement:
            gate.fail("the request uses a cursor that its test has opened")
        if _OTHER_FILE.match(sql):
            gate.fail(
                "the request uses ATTACH or VACUUM, which can reach files that were not copied"
            )
        if pragma := _FIXED_PRAGMA.match(sql):  # Setting these would let SQLite wait by itself.
            return run(f"PRAGMA {pragma[1]}")
        self.has_read = self.has_read and connection.in_transaction
        if _LOCAL_STATEMENT.match(sql):
            return run(sql)
        try:
            # SQLite never lets a transaction that has read wait for the write lock.
            return gate.execute_sqlite(
                self.address, sql, connection, lambda: run(sql), not self.has_read
            )
        finally:
            self.has_read = connection.in_transaction


def _usable(connection: Any) -> Any:
    """Return the connection to which statements go. While it is being created, that is itself."""
    return connection._demi.usable_connection() if hasattr(connection, "_demi") else connection


def _around(connection: Any, method: str, call: Callable[..., Any], *arguments: Any) -> Any:
    """Report a statement and execute it, in a worker only when the scheduler allows it."""
    if not hasattr(connection, "_demi"):
        return call(*arguments)
    if not arguments:  # the end of a transaction
        is_event = TRACKER.gate is not None and connection.in_transaction
        return connection._demi.execute(method.upper(), lambda _: call()) if is_event else call()
    sql, *rest = arguments
    if method == "executemany" and TRACKER.gate is not None:
        rest[:1] = map(list, rest[:1])  # It may have to be repeated.
    is_script = method == "executescript"
    return connection._demi.execute(sql, lambda text: call(sql if is_script else text, *rest))


@cache
def _observed_connection(base: Any) -> Any:
    """Return a subclass of a connection class whose statements and transactions pass through demi."""

    class Connection(intercepting_connection(base, _around, _usable)):  # type: ignore[misc]
        """An `sqlite3` connection that reports each statement and, in a worker, uses the database copy."""

        _demi: _ConnectionState

        def __exit__(self, kind: Any, *error: Any) -> Any:
            if TRACKER.gate is None:
                return base.__exit__(self, kind, *error)
            return self.rollback() if kind else self.commit()

        def close(self) -> None:
            """Close the connection; in a worker, roll back first."""
            if TRACKER.gate is not None:
                with suppress(sqlite3.ProgrammingError):
                    self.rollback()
            base.close(self._demi.usable_connection())

    def remembering(method: str) -> Callable[..., Any]:
        """Return the replacement for a method that configures the connection."""

        def remember(connection: Any, *arguments: Any, **options: Any) -> Any:
            """Make the call, and record it so that it can be repeated on a worker's connection."""
            if hasattr(connection, "_demi"):
                connection._demi.setup.append((method, arguments, options))
            return getattr(base, method)(_usable(connection), *arguments, **options)

        return remember

    for method in _CONNECTION_SETUP:
        if getattr(base, method) is getattr(sqlite3.Connection, method):
            setattr(Connection, method, remembering(method))
    return Connection


def close_own_connections() -> None:
    """Close the connections that this worker has opened, which frees their locks as its end would."""
    for connection in list(_connections):
        connection._demi.replacement = None
        if connection._demi.pid == os.getpid():
            _connections.discard(connection)
            sqlite3.Connection.close(connection)


def keep_inherited_connections() -> list[object]:
    """Return all connections. A fork keeps them, since closing one could roll back the test's journal."""
    return list(_connections)
