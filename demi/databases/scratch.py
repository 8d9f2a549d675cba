"""The databases of a scratch server, on which a project's tests run and which demi restores in place.

The server is demi's own and ends with the command, so a client may do anything on it. Each role and database
exists as soon as a client asks for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Self

from msgspec.structs import replace

from demi.databases.copies import ServerCopy
from demi.databases.drivers import OwnConnection, QueryError
from demi.databases.model import Address, SceneError, Snapshot, quote_name
from demi.databases.mysql.copy import RESTORE_MODE, MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.postgres.restore import refresh
from demi.databases.redis.copy import RedisCopy, connect_redis


class _LazyConnection:
    """A connection of demi's own that is opened when it is used, and again after an error."""

    def __init__(self, address: Address, database: str, settings: Sequence[str] = ()) -> None:
        self._address = address
        self._database = database
        self._settings = settings
        self._open: OwnConnection | None = None

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Execute one statement, and return its rows. Raises QueryError."""
        if self._open is None:
            self._open = OwnConnection(self._address, self._database)
            for setting in self._settings:
                self._open.query(setting)
        try:
            return self._open.query(sql)
        except QueryError:
            self.close()  # A client may have ended it, as tests do before they drop a database.
            raise

    def retrying(self, sql: str) -> list[tuple[Any, ...]]:
        """Execute a statement that needs nothing of earlier ones, on a new connection if it must."""
        try:
            return self.query(sql)
        except QueryError:
            return self.query(sql)

    def close(self) -> None:
        """Close the connection until the next statement."""
        with suppress(SceneError):
            if self._open is not None:
                self._open.close()
        self._open = None


class ScratchPostgres(PostgresCopy):
    """One database of a PostgreSQL scratch server. `first` is the one through which others are created."""

    def __init__(self, address: Address, first: Self | None = None) -> None:
        ServerCopy.__init__(self, address)
        self.name, self._first = address.database, first or self
        self._others: dict[str, Self] = {self.name: self}
        # A replica runs no triggers, rules or checks of foreign keys.
        settings = (
            "set session_replication_role = replica",
            "set lock_timeout = '20s'",
            "set jit = off",
        )
        self._connection = _LazyConnection(address, self.name, settings)
        self.query = self._connection.query

    def for_login(self, user: str, database: str) -> Self:
        """Create the role and the database unless they exist, and return that database."""
        first = self._first
        ask = self._first._connection.retrying
        known = ask(
            "select true, rolname::text from pg_roles union all select false, datname from pg_database"
        )
        if (True, user) not in known:
            ask(f"create role {quote_name(user)} superuser login")
        if (False, database) not in known:
            ask(f"create database {quote_name(database)} template template0")
        if database not in first._others:
            first._others[database] = type(self)(replace(self.address, database=database), first)
            first._others[database].observer = first.observer
        return first._others[database]

    def check_statement(self, sql: str) -> None:
        """Allow every statement, and show it to the observer."""
        self.describe(sql)

    def reload(self) -> bool:
        """Read the catalog again if the schema has changed, and return whether it has."""
        self._connection.retrying("select 1")
        if not self.query("select to_regproc('pg_temp.signatures')::text")[0][0]:
            self._version = ""  # The function has ended with an earlier connection.
        return super().reload()

    def _read_catalog(self) -> None:
        """Load the catalog. Materialized views cannot be filled with rows, so they are only refreshed."""
        self.isolation = self.isolation or "read committed"
        super()._read_catalog()
        self._refreshed = sorted(self._views)
        self._views = {}
        self._unpopulated = []
        # What applies only at the origin does not apply to a replica.
        self._obstacles = defaultdict(
            list,
            {
                table: [
                    pair for pair in pairs if not pair[1].startswith(("enable  ", "enable rule"))
                ]
                for table, pairs in self._obstacles.items()
            },
        )

    def _tables_to_restore(self, snapshot: Snapshot) -> list[str]:
        """Return only the tables that differ, since no deletion cascades on a replica."""
        outdated = self._outdated_tables(snapshot)
        self._stale_views = [table for table in outdated if table in self._refreshed]
        return [table for table in outdated if table not in self._refreshed]

    def restore(self, snapshot: Snapshot) -> None:
        """Bring the tables and sequences to the state of a snapshot."""
        super().restore(snapshot)
        for statement in refresh({self._quoted[view]: True for view in self._stale_views}):
            self.query(statement)
        if self._stale_views:
            self._restored_signatures = self._signatures()

    def disconnect(self) -> None:
        """Close demi's connections to all databases of the server."""
        for database in self._first._others.values():
            database._connection.close()

    def close(self) -> None:
        """Close demi's connections. The databases end with their server."""
        self.disconnect()


class ScratchMysql(MysqlCopy):
    """One database of a MariaDB scratch server, which lets every account in."""

    def __init__(self, address: Address, first: Self | None = None) -> None:
        ServerCopy.__init__(self, address)
        self.name, self._first = address.database, first or self
        self._others: dict[str, Self] = {self.name: self}
        self._objects = []
        self._columns = {}
        self._sequences = []
        settings = "set foreign_key_checks = 0, lock_wait_timeout = 20", RESTORE_MODE
        self._connection = _LazyConnection(address, self.name, settings)
        self.query = self._in_copy = self._connection.query

    def for_login(self, user: str, database: str) -> Self:
        """Create the database unless it exists, and return it."""
        if not database:
            return self
        self._first._connection.retrying(
            f"create database if not exists {quote_name(database, '`')}"
        )
        return self.switch_to(database)

    def switch_to(self, database: str) -> Self:
        """Return another database of the server. It is created when a client first names it, since
        some clients log in without a database and select theirs afterwards.
        """
        first = self._first
        if database not in first._others:
            with suppress(QueryError):  # The client then gets the server's own refusal.
                first._connection.retrying(
                    f"create database if not exists {quote_name(database, '`')}"
                )
            first._others[database] = type(self)(replace(self.address, database=database), first)
            first._others[database].observer = first.observer
        return first._others[database]

    def check_statement(self, sql: str) -> None:
        """Allow every statement."""

    def _refresh_databases(self) -> None:
        """Do nothing, since no database is out of bounds."""

    def disconnect(self) -> None:
        """Close demi's connections to all databases of the server."""
        for database in self._first._others.values():
            database._connection.close()

    def close(self) -> None:
        """Close demi's connections. The databases end with their server."""
        self.disconnect()


class ScratchRedis(RedisCopy):
    """One numbered database of a Redis scratch server, whose socket is the host of `address`."""

    min_lifetime_ms = 0  # A test may wait for a key to expire.
    flush_command = "FLUSHDB"

    def __init__(self, address: Address, others: dict[str, Any] | None = None) -> None:
        ServerCopy.__init__(self, address)
        self.socket_path = address.host
        self.client = connect_redis(address)
        self._others: dict[str, Any] = {} if others is None else others
        self._others[address.database] = self

    def switch_to(self, database: str) -> Self:
        """Return another database of the server. The server itself refuses what is no number."""
        if not database.isdecimal():
            return self
        return self._others.get(database) or type(self)(
            replace(self.address, database=database), self._others
        )

    def check_command(self, words: Sequence[str]) -> None:
        """Allow every command."""

    def check_error(self, reply: str) -> None:
        """Leave every error to the client."""

    def snapshot(self) -> Snapshot:
        """Return all present keys."""
        self.product = f"Redis {self.client.info('server')['redis_version']}"
        return super().snapshot()

    def _signatures(self) -> Mapping[str, object]:
        """Count every key pattern as changed."""
        self.tables = sorted({*self.tables, *self._present_tables()})
        return dict.fromkeys(self.tables, True)

    def close(self) -> None:
        """Close demi's connections. The databases end with their server."""
        for database in self._others.values():
            database.client.close()
