"""Keep a private copy of a MySQL or MariaDB database on the same server, with an account of its own.

The account of the tests must be able to create databases, and needs the PROCESS privilege to see lock
waits. If it can also create accounts, the server keeps racing requests inside the copy.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from contextlib import ExitStack, closing, suppress

from msgspec.structs import replace

from demi.databases.catalog import Catalog
from demi.databases.copies import COPY_NAME, DEFINED_DIFFERENTLY, ServerCopy, create_all, make_login
from demi.databases.drivers import OwnConnection, QueryError
from demi.databases.janitor import Janitor
from demi.databases.model import Address, Login, Query, Row, SceneError, SchemaObject, Snapshot
from demi.databases.mysql.guard import find_outside_effect
from demi.databases.mysql.restore import SavedTable, refill
from demi.databases.mysql.snapshot import (
    BINARY_TYPE,
    as_text,
    dump_tables,
    next_in_sequence,
    quote,
    read_columns,
    row_literal,
    snapshot_mysql,
)

_FOREIGN_KEYS = """
select table_name, column_name, referenced_table_name from information_schema.key_column_usage
where table_schema = database() and referenced_table_name is not null
"""
_COUNTERS = """
select table_name, auto_increment from information_schema.tables where table_schema = database()
"""
RESTORE_MODE = "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO'"
_CHARACTER_SET = re.compile(r" CHARACTER SET \w+| COLLATE \w+")
_OWNER_END_SECONDS = 20


class MysqlCopy(ServerCopy):
    """A database of demi's own on the MySQL or MariaDB server of the tests."""

    def __init__(self, snapshot: Snapshot) -> None:
        """Create a randomly named database with the snapshot's schema, and its account. Both are dropped
        even if this process dies.
        """
        super().__init__(snapshot.address)
        login = make_login()
        self.name = login.user
        self._janitor = Janitor(lambda: _drop_when_abandoned(self.address, self.name))
        self._connections = ExitStack()
        try:
            self._create_database()
            self._create_account(login)
            self._create_schema(snapshot)
            self._read_catalog(snapshot)
        except BaseException:
            self.close()
            raise

    def _connect(self, address: Address, database: str) -> Query:
        """Open a connection that lasts as long as the copy."""
        return self._connections.enter_context(closing(OwnConnection(address, database))).query

    def _create_database(self) -> None:
        """Create the empty database, and drop the copies and accounts that earlier sessions abandoned."""
        self.query = query = self._connect(self.address, "information_schema")
        query("show engine innodb status")  # Fail now if the privilege is missing.
        # A copy is in use for as long as its owner holds the lock of that name.
        query(f"select get_lock('{self.name}', 0)")
        for (abandoned,) in query(
            f"select schema_name from schemata where schema_name regexp '^{COPY_NAME}$'"
            " and is_free_lock(left(schema_name, 64))"
        ):
            with suppress(SceneError):
                _drop(query, as_text(abandoned))
        query(f"create database {self.name}")
        query(f"use {self.name}")

    def _create_account(self, login: Login) -> None:
        """Create the account with rights only on the copy, if the account of the tests may do so."""
        self._account = _account_name(self.query, self.name)
        pattern = self.name.replace("_", r"\_")  # In a grant, a bare underscore is a wildcard.
        try:
            self.query(f"create user {self._account} identified by '{login.password}'")
            self.query(f"grant all on `{pattern}`.* to {self._account}")
            own = replace(self.address, user=login.user, password=login.password)
            self._in_copy = self._connect(own, self.name)
            self.login = login
        except QueryError as error:
            self._in_copy = self.query
            self.no_account_reason = re.sub(COPY_NAME, "demi_scene", error.message)
            with suppress(QueryError):
                self.query(f"drop user if exists {self._account}")
        self._refresh_databases()

    def _refresh_databases(self) -> None:
        """Ask which other databases workers have rights on. Some servers open `test_%` to everyone."""
        self._reachable = self._other_databases(self._in_copy)

    def _other_databases(self, query: Query) -> set[str]:
        """Return the databases, except the copy, on which the account of a connection has any right."""
        names = {as_text(name) for (name,) in query("show databases")}
        return names - {self.name, "information_schema", "performance_schema"}

    def check_statement(self, sql: str) -> None:
        """Raise SceneError for a statement that could reach anything but the copy."""
        if effect := find_outside_effect(sql, self._reachable):
            self.refuse(effect)
        if re.search(r"\bFOR\s+SYSTEM_TIME\b", sql, re.IGNORECASE):
            raise SceneError(
                "it reads the history of a system-versioned table, which is not copied"
            )

    def _create_schema(self, snapshot: Snapshot) -> None:
        """Create all objects that stay inside the copy, and note in `missing` those that it lacks."""
        for query in (self.query, self._in_copy):
            query("set foreign_key_checks = 0, lock_wait_timeout = 20")
        with suppress(QueryError):  # Only MySQL caches the counters.
            self._in_copy("set information_schema_stats_expiry = 0")
        for statement in (RESTORE_MODE, *snapshot.schema):
            self._in_copy(statement)
        # Not every server checks the rights on a foreign key or on a sequence in a default.
        every_database = self._other_databases(self.query)
        problems = {}
        for entry in snapshot.objects:
            databases = every_database if entry.kind == "table" else self._reachable
            if entry.problem:
                problems[entry] = entry.problem
            elif effect := find_outside_effect(entry.definition, databases, is_definition=True):
                problems[entry] = f"it {effect}; {self._describe_limit()}"
        problems |= create_all([e for e in snapshot.objects if e not in problems], self._create)
        copied = snapshot_mysql(replace(self.address, database=self.name), self._in_copy).objects
        present = {(entry.kind, entry.name): entry.definition for entry in copied}
        self.missing = [
            replace(entry, problem=problems.get(entry, "the copy's catalog does not list it"))
            for entry in snapshot.objects
            if (entry.kind, entry.name) not in present
        ]
        # The server prints the character set of a column only if it has ever been named.
        self.missing += [
            replace(entry, problem=DEFINED_DIFFERENTLY)
            for entry in snapshot.objects
            if _CHARACTER_SET.sub("", present.get((entry.kind, entry.name), entry.definition))
            != _CHARACTER_SET.sub("", entry.definition)
        ]

    def _create(self, entry: SchemaObject) -> None:
        """Create one object, whose definer is the account of the workers."""
        try:
            _run_in_mode(self._in_copy, entry.sql_mode, entry.definition)
        except QueryError:
            if self.login is None or entry.kind not in ("trigger", "function"):
                raise
            # With a binary log, only an administrator may create these, but for any definer.
            definition = entry.definition.replace("CREATE ", f"CREATE DEFINER={self._account} ", 1)
            _run_in_mode(self.query, entry.sql_mode, definition)

    def reload(self) -> bool:
        """Read the catalog again if the schema has changed, and return whether it has."""
        present = snapshot_mysql(replace(self.address, database=self.name), self._in_copy)
        if present.objects == self._objects:
            return False
        self._read_catalog(present)
        self._restored = Snapshot(self.address)
        self._restored_signatures = {}
        return True

    def snapshot(self) -> Snapshot:
        """Return the present content, with the next number of each auto-increment column."""
        counters = {table: number for table, number in self._in_copy(_COUNTERS) if number}
        taken = super().snapshot()
        self._restored = replace(taken, counters=taken.counters | counters)
        return self._restored

    def _read_catalog(self, snapshot: Snapshot) -> None:
        """Load the copy's tables, columns, foreign keys and isolation level."""
        self.references = {}
        query = self.query
        lacking = {(entry.kind, entry.name) for entry in self.missing}
        self._objects = [e for e in snapshot.objects if (e.kind, e.name) not in lacking]
        self._sequences = [entry.name for entry in self._objects if entry.kind == "sequence"]
        self.catalog = Catalog(snapshot.objects)
        self._columns = read_columns(query)
        self.tables = list(self._columns)
        for table, column, target in query(_FOREIGN_KEYS):
            self.references.setdefault(table, {})[column] = target
        version = query("select version()")[0][0]
        self.product = (
            f"{'MariaDB' if 'MariaDB' in version else 'MySQL'} {version.partition('-')[0]}"
        )
        level = query(
            "show variables where variable_name in ('tx_isolation', 'transaction_isolation')"
        )
        self.isolation = level[0][1].lower().replace("-", " ")

    def _signatures(self) -> Mapping[str, object]:
        """Return the number of rows, the sum of their digests and the counter of each table."""
        # CHECKSUM TABLE adds up CRCs, which often stay the same when two rows swap a value.
        parts = [
            f"select {index}, count(*), sum(cast(conv(left(md5({row_literal(columns)}), 15), 16, 10)"
            f" as unsigned)) from {quote(table)}"
            for index, (table, columns) in enumerate(self._columns.items())
        ]
        counters: dict[str, int] = dict(self._in_copy(_COUNTERS))
        rows = self._in_copy(" union all ".join(parts)) if parts else []
        return {self.tables[row[0]]: (*row, counters.get(self.tables[row[0]])) for row in rows}

    def restore(self, snapshot: Snapshot) -> None:
        """Bring the tables, counters and sequences to the state of a snapshot, without triggers."""
        query = self._in_copy
        outdated = self._outdated_tables(snapshot)
        outdated += [
            table
            for table in self.tables
            if table not in outdated
            and snapshot.counters.get(table) != self._restored.counters.get(table)
        ]
        triggers = [e for e in self._objects if e.kind == "trigger" and e.used_as in outdated]
        versioned = [e.name for e in self._objects if "WITH SYSTEM VERSIONING" in e.definition]
        self._restored_signatures = {}  # If this fails halfway, the next restore does everything.
        tables = [
            SavedTable(
                table,
                [column for column, _ in self._columns[table]],
                f"values {rows.decode()}" if (rows := snapshot.tables[table]) else "",
                snapshot.counters.get(table),
                table in versioned,
            )
            for table in outdated
        ]
        sequences = {name: snapshot.counters[name] for name in self._sequences}
        for statement in refill(tables, sequences, [trigger.name for trigger in triggers]):
            query(statement)
        for trigger in triggers:
            self._create(trigger)
        self._restored, self._restored_signatures = snapshot, self._signatures()
        self._refresh_databases()

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the rows of these tables, with binary values in hexadecimal."""
        found = {}
        for table in tables:
            columns = self._columns[table]
            values = (
                f"hex({quote(column)})" if BINARY_TYPE.search(kind) else quote(column)
                for column, kind in columns
            )
            rows = self._in_copy(f"select json_array({', '.join(values)}) from {quote(table)}")
            names = [column for column, _ in columns]
            found[table] = [dict(zip(names, json.loads(row), strict=True)) for (row,) in rows]
        return found

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present sequences and contents of these tables."""
        # A counter that is too low is raised by the server to just above the highest key.
        counters = {name: next_in_sequence(self._in_copy, name) for name in self._sequences}
        present = dump_tables(self._in_copy, self._columns, tables)
        return replace(start, tables=start.tables | present, counters=start.counters | counters)

    def close(self) -> None:
        """Close the connections, and remove the copy and its account."""
        with suppress(SceneError):
            self._connections.close()
        self._janitor.clean_up()


def _run_in_mode(query: Query, sql_mode: str, definition: str) -> None:
    """Run a CREATE statement in the SQL mode that its object will keep."""
    query(f"set sql_mode = '{sql_mode}'")
    try:
        query(definition)
    finally:
        query(RESTORE_MODE)


def _account_name(query: Query, name: str) -> str:
    """Return the account `name` for the host from which the server sees this machine connect."""
    host = as_text(query("select user()")[0][0]).rpartition("@")[2]
    return f"{quote(name)}@{quote(host)}"


def _drop(query: Query, name: str) -> None:
    """Drop a copy and its account. The database goes last, since later sessions look for that."""
    with suppress(QueryError):  # Who may not drop an account has not created one.
        query(f"drop user if exists {_account_name(query, name)}")
    query(f"drop database if exists {name}")


def _drop_when_abandoned(address: Address, name: str) -> None:
    """Drop a copy once the connection of its owner has ended, which may still be creating it."""
    with closing(OwnConnection(address, "information_schema")) as server:
        server.query(f"select get_lock('{name}', {_OWNER_END_SECONDS})")
        _drop(server.query, name)
