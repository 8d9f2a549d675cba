"""Snapshot a MySQL or MariaDB database, keep a private copy on the same server, and relay connections to it.

The account of the tests must be able to create databases, and needs the PROCESS privilege to see lock waits.
"""

from __future__ import annotations

import json
import re
import secrets
import socket
from collections.abc import Collection
from contextlib import closing, suppress

from msgspec.structs import replace

from demi.databases.statements import parse_sql
from demi.interpose.framing.mysql import MySql
from demi.webapp.scenes.databases.base import (
    COPY_PREFIX,
    ProxyLink,
    Query,
    Row,
    ServerCopy,
    connect_socket,
    quote_name,
)
from demi.webapp.scenes.databases.drivers import OwnConnection
from demi.webapp.scenes.databases.janitor import Janitor
from demi.webapp.scenes.messages import Address, SceneError, Snapshot

_COLUMNS = """
select c.table_name, c.column_name, c.data_type from information_schema.columns c
where c.table_schema = database() and coalesce(c.generation_expression, '') = '' and c.table_name in (
  select table_name from information_schema.tables
  where table_schema = database() and table_type = 'BASE TABLE')
order by c.table_name, c.ordinal_position
"""
_OTHER_OBJECTS = """
select routine_type, routine_name from information_schema.routines where routine_schema = database()
union all select 'VIEW', table_name from information_schema.views where table_schema = database()
union all select 'TRIGGER', trigger_name from information_schema.triggers where trigger_schema = database()
"""
_FOREIGN_KEYS = """
select table_name, column_name, referenced_table_name from information_schema.key_column_usage
where table_schema = database() and referenced_table_name is not null
"""
_BINARY_TYPE = re.compile("binary|blob|bit|geometry|point|polygon|linestring")
_AUTO_INCREMENT = re.compile(r" AUTO_INCREMENT=(\d+)")
_TRIGGER = re.compile(r"CREATE\s+TRIGGER\s+(\S+)", re.IGNORECASE)
Columns = dict[str, list[tuple[str, str]]]
"""The name and the type of each stored column, by table."""


def _name(name: str) -> str:
    """Quote a MySQL identifier."""
    return quote_name(name, "`")


def _read_columns(query: Query) -> Columns:
    """Return the name and type of each column, by table."""
    columns: Columns = {}
    for table, column, kind in query(_COLUMNS):
        columns.setdefault(table, []).append(
            (column, kind if isinstance(kind, str) else kind.decode())
        )
    return columns


def snapshot_mysql(address: Address, query: Query) -> Snapshot:
    """Read a whole database."""
    columns = _read_columns(query)
    snapshot = Snapshot(address, tables=_dump_tables(query, columns, columns))
    for table in columns:
        statement = query(f"show create table {_name(table)}")[0][1]
        if "AUTO_INCREMENT" in statement:
            counter = _AUTO_INCREMENT.search(statement)
            snapshot.counters[table] = int(counter[1]) if counter else 1
        snapshot.schema.append(_AUTO_INCREMENT.sub("", statement))
    for kind, name in query(_OTHER_OBJECTS):
        statement = query(f"show create {kind} {_name(name)}")[0][1 if kind == "VIEW" else 2]
        statement = re.sub(r"DEFINER=\S+ ", "", statement).replace(
            f"{_name(address.database)}.", ""
        )
        if _names_database(statement, address.database):
            raise SceneError(f"the {kind.lower()} {name} names the database of the tests")
        snapshot.schema.append(statement)
    return snapshot


def _names_database(sql: str, database: str) -> bool:
    """Return whether a statement names the original database, and so could reach it from the copy."""
    name = re.escape(database)
    qualified = rf"\b(FROM|JOIN|INTO|UPDATE|TABLE|TRUNCATE|CALL)\s+`?{name}`?\s*\."
    return (
        re.search(rf"{qualified}|^\s*USE\b|\bDATABASE\s+(IF EXISTS\s+)?`?{name}\b", sql, re.I)
        is not None
    )


def _dump_tables(query: Query, columns: Columns, tables: Collection[str]) -> dict[str, bytes]:
    """Return the rows of each table as the VALUES of an INSERT, with all values in hexadecimal."""
    names = list(tables)
    rows: dict[str, list[str]] = {table: [] for table in names}
    parts = [
        f"select {index}, concat_ws(',', {', '.join(_as_literal(*column) for column in columns[table])})"
        f" from {_name(table)}"
        for index, table in enumerate(names)
    ]
    for index, values in query(" union all ".join(parts)) if parts else ():
        rows[names[index]].append(f"({values})")
    return {table: ",".join(values).encode() for table, values in rows.items()}


def _as_literal(column: str, kind: str) -> str:
    """Return an SQL expression that formats a column's value as an exact SQL literal."""
    if _BINARY_TYPE.search(kind):
        prefix, value = "", f"cast({_name(column)} as binary)"
    elif kind == "timestamp":  # Its text depends on the time zone of the session.
        return f"coalesce(concat('from_unixtime(', unix_timestamp({_name(column)}), ')'), 'null')"
    else:
        prefix, value = "_utf8mb4 ", f"convert({_name(column)} using utf8mb4)"
    return f"coalesce(concat('{prefix}x''', hex({value}), ''''), 'null')"


class MysqlCopy(ServerCopy):
    """A database of demi's own on the MySQL or MariaDB server of the tests."""

    def __init__(self, snapshot: Snapshot) -> None:
        """Create a randomly named database with the snapshot's schema, which is dropped even if this
        process dies.
        """
        super().__init__(snapshot.address)
        self.name = COPY_PREFIX + secrets.token_hex(8)
        self._janitor = Janitor(lambda: _drop(self.address, self.name))
        self._restored = Snapshot(self.address)
        self._triggers = [statement for statement in snapshot.schema if _TRIGGER.match(statement)]
        self.has_triggers = any(not text.startswith("CREATE TABLE") for text in snapshot.schema)
        try:
            self._create(snapshot.schema)
        except BaseException:
            self._janitor.clean_up()
            raise

    def _create(self, schema: list[str]) -> None:
        """Create the copy's database and schema, and drop copies that earlier sessions abandoned."""
        self._connection = OwnConnection(self.address, "information_schema")
        self.query = query = self._connection.query
        query("show engine innodb status")  # Fail now if the privilege is missing.
        # A copy is in use for as long as its owner holds the lock of that name.
        query(f"select get_lock('{self.name}', 0)")
        for (abandoned,) in query(
            "select schema_name from schemata where is_free_lock(left(schema_name, 64))"
            f" and schema_name regexp '^{COPY_PREFIX}[0-9a-f]{{16}}$'"
        ):
            with suppress(SceneError):
                query(f"drop database if exists {abandoned}")
        query(f"create database {self.name}")
        query(f"use {self.name}")
        query(
            "set foreign_key_checks = 0, sql_mode = 'NO_AUTO_VALUE_ON_ZERO', lock_wait_timeout = 20"
        )
        for statement in schema:
            query(statement)
        self._columns = _read_columns(query)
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

    def restore(self, snapshot: Snapshot) -> None:
        """Bring the tables and auto-increment counters to the state of a snapshot."""
        previous, changed = self._restored, self.changed_tables()
        for trigger in filter(None, map(_TRIGGER.match, self._triggers)):
            self.query(f"drop trigger if exists {trigger[1]}")
        for table in self.tables:
            rows, counter = snapshot.tables[table], snapshot.counters.get(table)
            if table in changed or rows != previous.tables.get(table, b""):
                self.query(f"delete from {_name(table)}")
                columns = ", ".join(_name(column) for column, _ in self._columns[table])
                if rows:
                    self.query(f"insert into {_name(table)} ({columns}) values {rows.decode()}")
            elif counter == previous.counters.get(table, 1):
                continue
            if counter is not None:
                self.query(f"alter table {_name(table)} auto_increment = {counter}")
        for statement in self._triggers:
            self.query(statement)
        self._restored = snapshot
        self.written.clear()

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the rows of these tables, with binary values in hexadecimal."""
        found = {}
        for table in tables:
            columns = self._columns[table]
            values = (
                f"hex({_name(column)})" if _BINARY_TYPE.search(kind) else _name(column)
                for column, kind in columns
            )
            rows = self.query(f"select json_array({', '.join(values)}) from {_name(table)}")
            names = [column for column, _ in columns]
            found[table] = [dict(zip(names, json.loads(row), strict=True)) for (row,) in rows]
        return found

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present contents of these tables."""
        # A counter that is too low is raised by the server to just above the highest key.
        return replace(start, tables=start.tables | _dump_tables(self.query, self._columns, tables))

    def link(self, client: socket.socket) -> ProxyLink:
        """Return a link that relays a worker's connection to this copy."""
        host = self.address.host
        return MysqlLink(self, client, connect_socket(host, self.address.port, host))

    def close(self) -> None:
        """Close the connection and remove the copy."""
        with suppress(SceneError):
            self._connection.close()
        self._janitor.clean_up()


def _drop(address: Address, name: str) -> None:
    """Drop the MySQL database `name`."""
    with closing(OwnConnection(address, "information_schema")) as server:
        server.query(f"drop database if exists {name}")


_INIT_DB, _QUERY, _CHANGE_USER, _PREPARE, _EXECUTE = 2, 3, 17, 22, 23
_TLS_AND_COMPRESSION = 0x800 | 0x20
_ISOLATION = re.compile(r"^\s*SET .*ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)", re.IGNORECASE)


class MysqlLink(ProxyLink):
    """Relays a worker's MySQL connection to the copy, holding each statement until it is released.

    InnoDB detects a deadlock as soon as it forms, so its choice of the victim is repeatable.
    """

    database: MysqlCopy

    def __init__(self, database: MysqlCopy, client: socket.socket, server: socket.socket) -> None:
        super().__init__(database, client, server)
        self._commands, self._answers = MySql().pair()
        self._thread_id = 0
        self._is_logged_in = False
        self._preparing = ""
        self._prepared: dict[bytes, str] = {}

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into commands, and queue them with their parsed statements."""
        for _, packet in self._commands.feed(data):
            command, sql = packet[4] if self._is_logged_in and packet[3] == 0 else 0, ""
            if command in (_QUERY, _PREPARE):
                sql = packet[5:].removeprefix(b"\0\1").decode("utf-8", "replace")
            if command in (_INIT_DB, _CHANGE_USER) or _names_database(
                sql, self.database.address.database
            ):
                raise SceneError("a statement names the database of the tests instead of its copy")
            if command == _PREPARE:
                self._preparing, sql = sql, ""
            elif command == _EXECUTE:
                sql = self._prepared.get(packet[5:9], self._preparing)
            if level := _ISOLATION.match(sql):
                self.database.isolation = level[1].lower()
            self.queue.append((parse_sql(sql) if sql else None, bytes(packet)))

    def from_server(self, data: bytes) -> None:
        """Forward the server's replies to the worker, and select the copy after the login."""
        for label, packet in self._answers.feed(data):
            answer = bytes(packet)
            if label == "hello":
                answer = self._read_greeting(answer)
            elif label == "ok login":
                self._select_copy()
            elif self._preparing and not self.is_running:
                self._prepared[answer[5:9]], self._preparing = self._preparing, ""
            self.is_running = False
            self.client.sendall(answer)

    def _read_greeting(self, packet: bytes) -> bytes:
        """Note the connection's id, and withdraw the features that would hide statements."""
        start = packet.index(b"\0", 5) + 1
        self._thread_id = int.from_bytes(packet[start : start + 4], "little")
        flags = int.from_bytes(packet[start + 13 : start + 15], "little") & ~_TLS_AND_COMPRESSION
        return packet[: start + 13] + flags.to_bytes(2, "little") + packet[start + 15 :]

    def _select_copy(self) -> None:
        """Switch the server connection to the copy's database after the client has logged in."""
        command = bytes([_INIT_DB]) + self.database.name.encode()
        self.server.sendall(len(command).to_bytes(4, "little") + command)
        with self.server.makefile("rb") as stream:
            answer = stream.read(int.from_bytes(stream.read(4)[:3], "little"))
        if answer[:1] != b"\0":
            raise SceneError("the application's account may not use the copy of the database")
        self._is_logged_in = True

    def is_waiting(self) -> bool:
        """Return whether the running statement waits for a lock."""
        # The tables of information_schema show lock waits up to 0.1 s late; this report is current.
        status = self.database.query("show engine innodb status")[0][2]
        transactions = status.rpartition("\nTRANSACTIONS\n")[2].split("---TRANSACTION")
        if any(
            "LOCK WAIT" in text and f" thread id {self._thread_id}," in text
            for text in transactions
        ):
            return True
        states = self.database.query(
            f"select state from information_schema.processlist where id = {self._thread_id}"
        )
        return any(re.fullmatch("User lock|Waiting for .*lock", state or "") for (state,) in states)

    def close(self) -> None:
        """Kill a statement that is still running, and close the link."""
        if self.is_running:
            with suppress(SceneError):
                self.database.query(f"kill {self._thread_id}")
        super().close()
