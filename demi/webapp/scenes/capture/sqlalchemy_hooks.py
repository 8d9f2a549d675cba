"""Observe SQLAlchemy's engines, and undo in a worker what test fixtures do to them.

Fixtures usually bind every session to one connection, inside a transaction that is rolled back. A worker
needs what production has: connections of its own, on which a commit is a commit.
"""

from __future__ import annotations

import functools
import getpass
import os
import sys
import weakref
from collections.abc import Container
from typing import Any

from demi.databases.model import MYSQL, POSTGRES, Address, Snapshot
from demi.databases.statements import guess_sql
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.tracking import TRACKER, Source, postgres_address, snapshot_server

_ENGINES = {"postgresql": (POSTGRES, 5432), "mysql": (MYSQL, 3306), "mariadb": (MYSQL, 3306)}
_connections: weakref.WeakSet[Any] = weakref.WeakSet()
_sessions: weakref.WeakSet[Any] = weakref.WeakSet()
_sources: weakref.WeakKeyDictionary[Any, SqlalchemySource | None] = weakref.WeakKeyDictionary()
"""For each engine that has connected, its database server, or None for SQLite."""
_writers: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()
"""For each connection, a weak reference to the transaction in which it last wrote."""


class SqlalchemySource(Source):
    """The database server of one of SQLAlchemy's engines."""

    def __init__(self, connection: Any) -> None:
        self.address = _configured_address(connection.engine)
        if self.address.engine == POSTGRES:
            self.address = postgres_address(_unwrap(connection, "driver_connection"), self.address)

    def snapshot(self) -> Snapshot:
        """Dump the database, through the test's open transaction if it has one."""
        for connection, transaction in list(_writers.items()):
            source = _sources.get(connection.engine)
            is_open = (
                transaction() is not None and transaction().is_active and not connection.closed
            )
            if is_open and source is not None and source.address.key == self.address.key:
                raw = _unwrap(connection, "dbapi_connection")
                if getattr(raw, "autocommit", False) is not True:
                    return snapshot_server(self.address, raw)
        return snapshot_server(self.address)


def _unwrap(connection: Any, name: str) -> Any:
    """Return an inner connection. Before SQLAlchemy 1.4.24, there was only one, named `connection`."""
    pooled = connection.connection
    return getattr(pooled, name) if hasattr(pooled, name) else pooled.connection


def _configured_address(engine: Any) -> Address:
    """Return the server address of an SQLAlchemy engine, from its URL and the `PG*` variables."""
    kind, default_port = _ENGINES[engine.dialect.name]
    url = engine.url
    environment = os.environ if kind == POSTGRES else {}
    host = url.query.get("unix_socket") or url.query.get("host") or url.host
    return Address(
        kind,
        url.database or "",
        host or environment.get("PGHOST", "localhost"),
        int(url.port or url.query.get("port") or environment.get("PGPORT", default_port)),
        url.username or environment.get("PGUSER") or getpass.getuser(),
        str(url.password or environment.get("PGPASSWORD", "")),
    )


def hook_engines(sqlalchemy: Any) -> None:
    """Patch SQLAlchemy's engines so that they report their statements and, in a worker, connect to the
    database copies.
    """
    if not hasattr(sqlalchemy.engine.Connection, "get_transaction"):
        raise NotImplementedError("it needs version 1.4 or later")
    engine = sqlalchemy.engine.Engine
    sqlalchemy.event.listen(engine, "before_cursor_execute", _before_execute)
    for event in ("commit", "rollback"):
        sqlalchemy.event.listen(engine, event, _announce)
    _register_instances(sqlalchemy.engine.Connection, _connections)
    real_connect = engine.raw_connection

    def raw_connection(self: object, *arguments: object, **options: object) -> object:
        """Return a DB-API connection of the engine, which in a worker leads to the database copy."""
        _sources.setdefault(self, None)
        if TRACKER.gate is not None:
            _replace_pool(self, TRACKER.gate)
        return real_connect(self, *arguments, **options)

    engine.raw_connection = raw_connection
    TRACKER.worker_setups.append(_set_up_worker)


def hook_sessions(module: Any) -> None:
    """Patch `sqlalchemy.orm.session` to track every new session, so that workers can reset the ones they
    inherit.
    """
    _register_instances(module.Session, _sessions)


def _register_instances(kind: Any, instances: weakref.WeakSet[Any]) -> None:
    """Patch a class so that each new instance is added to a weak set."""
    real = kind.__init__

    @functools.wraps(real)
    def initialize(self: object, *arguments: object, **options: object) -> None:
        """Run the real constructor, then register the new instance."""
        real(self, *arguments, **options)
        instances.add(self)

    kind.__init__ = initialize


def _before_execute(
    connection: Any, cursor: object, sql: str, parameters: object, context: object, many: bool
) -> None:
    """Report a statement that SQLAlchemy is about to execute, and remember transactions that have written."""
    if TRACKER.gate is not None:
        query = getattr(getattr(context, "compiled", None), "statement", None)
        TRACKER.gate.asks_row_lock = getattr(query, "_for_update_arg", None) is not None
        _announce(connection)
    elif connection.dialect.name in _ENGINES:
        source = _sources.get(connection.engine) or SqlalchemySource(connection)
        _sources[connection.engine] = source
        TRACKER.note(source, sql)
    else:  # An async driver executes it on a thread, whose stack does not show the application.
        TRACKER.note_files()
    transaction = connection.get_transaction() if TRACKER.gate is None else None
    if transaction is not None and _may_write(sql):
        _writers[connection] = weakref.ref(transaction)


def _may_write(sql: str) -> bool:
    """Return whether a statement may leave something in its transaction. Fixtures send too many to parse."""
    statement = guess_sql(sql)
    is_call = statement.verb == "SELECT" and not statement.tables and "(" in sql
    return bool(statement.writes) or is_call or statement.verb in ("CREATE", "ALTER", "DROP", "SET")


def _announce(connection: Any) -> None:
    """In a worker, tell the scheduler which source line is about to use the database."""
    # A synchronous SQLite driver announces its own calls.
    if TRACKER.gate is not None and (
        connection.dialect.name != "sqlite" or connection.dialect.is_async
    ):
        TRACKER.gate.announce_call()


def _replace_pool(engine: Any, gate: Gate) -> None:
    """Give an engine a pool that opens a new connection, to the copy, whenever one is asked for."""
    engine = getattr(engine, "_proxied", engine)
    old = engine.pool
    if hasattr(old, "_demi_is_replacement"):
        return
    gate.inherited.append(old)
    sqlalchemy = sys.modules["sqlalchemy"]
    engine.pool = sqlalchemy.pool.NullPool(
        old._creator, _dispatch=old.dispatch, dialect=old._dialect
    )
    engine.pool._demi_is_replacement = True
    if engine.dialect.name not in _ENGINES:
        return
    address = _configured_address(engine)
    port, login = gate.port_of(address), gate.login_of(address)

    def redirect(
        dialect: object, record: object, arguments: object, options: dict[str, object]
    ) -> None:
        """Change the options of a new connection so that it goes to the proxy of the copy."""
        for name in ("sslmode", "ssl", "ssl_context", "unix_socket", "unix_sock", "hostaddr"):
            options.pop(name, None)
        options.update(host="127.0.0.1", port=port)
        if login is not None:
            options.pop("passwd", None)
            options.update(user=login.user, password=login.password)

    sqlalchemy.event.listen(engine, "do_connect", redirect)


def _set_up_worker(gate: Gate) -> None:
    """Make the sessions and connections of the test behave like those that a request opens for itself."""
    connections = [connection for connection in _connections if not connection.closed]
    sessions = list(_sessions)
    objects_of_test = {id(instance): instance for session in sessions for instance in session}
    if orm := sys.modules.get("sqlalchemy.orm.session"):
        real = orm.SessionTransaction._connection_for_bind

        def connection_for_bind(
            transaction: Any, bind: Any, *arguments: Any, **options: object
        ) -> object:
            """Give a session its own connection if the test has bound it to a shared one."""
            return real(
                transaction, bind.engine if bind in connections else bind, *arguments, **options
            )

        orm.SessionTransaction._connection_for_bind = connection_for_bind

    def reset_all(gate: Gate) -> None:
        """Detach all inherited SQLAlchemy connections and reset all sessions before a request."""
        for connection in connections:
            _detach_connection(connection, gate)
        for session in list(_sessions):
            _reset_session(session, objects_of_test, gate)

    def commit_shared() -> None:
        """Commit what was left open on the test's own session, as the overridden dependency would have."""
        for shared in (*sessions, *connections):
            if shared.in_transaction():
                shared.commit()

    TRACKER.request_setups.append(reset_all)
    if any(engine.dialect.is_async for engine in _sources):
        TRACKER.request_endings.append(
            lambda: sys.modules["sqlalchemy.util"].greenlet_spawn(commit_shared)
        )
    else:
        TRACKER.request_endings.append(commit_shared)


def _detach_connection(connection: Any, gate: Gate) -> None:
    """Take away the driver's connection without using it, so that the next statement opens a new one."""
    gate.inherited.append(dict(vars(connection)))
    connection._dbapi_connection = connection._trans_context_manager = None
    connection._transaction = connection._nested_transaction = None


def _reset_session(session: Any, kept_objects: Container[int], gate: Gate) -> None:
    """Forget the transaction of a session without ending it, and all that the session has loaded."""
    gate.inherited.append(dict(vars(session)))
    unwanted = [*session.new, *(each for each in session if id(each) not in kept_objects)]
    session._transaction = session._nested_transaction = session._trans_context_manager = None
    for instance in unwanted:
        if instance in session:
            session.expunge(instance)
    session.expire_all()
    vars(session).pop("commit", None)  # Some fixtures replace it by `flush`.
