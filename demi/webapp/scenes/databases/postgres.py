"""Keep a private copy of a PostgreSQL database on the same server, and relay workers' connections to it.

The role of the tests needs the CREATEDB privilege and nothing more.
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
from demi.interpose.framing.databases import CANCEL, GSS, TLS, postgres_messages
from demi.webapp.scenes.databases.base import (
    COPY_PREFIX,
    ProxyLink,
    Row,
    ServerCopy,
    connect_socket,
)
from demi.webapp.scenes.databases.drivers import OwnConnection
from demi.webapp.scenes.databases.janitor import Janitor
from demi.webapp.scenes.databases.postgres_snapshot import (
    COUNTERS,
    TABLES,
    aggregate_rows,
    dump_tables,
)
from demi.webapp.scenes.messages import Address, SceneError, Snapshot

_ABANDONED_COPIES = f"""
select datname from pg_database d where datname ~ '^{COPY_PREFIX}[0-9a-f]{{16}}$'
and pg_get_userbyid(datdba) = current_user
and not exists (select from pg_stat_activity a where d.datname::text in (a.datname, a.application_name))
"""
_COLUMNS = """
select attrelid::bigint, quote_ident(attname) from pg_attribute
where attnum > 0 and not attisdropped and attgenerated = '' and attrelid >= 16384 order by attnum
"""
_FOREIGN_KEYS = """
select conrelid::bigint, attname::text, confrelid::bigint from pg_constraint
join pg_attribute on attrelid = conrelid and attnum = conkey[1] where contype = 'f'
"""
_HIDDEN_WRITERS = ("CREATE OR REPLACE FUNCTION", "CREATE OR REPLACE PROCEDURE", "CREATE RULE")


class PostgresCopy(ServerCopy):
    """A database of demi's own on the PostgreSQL server of the tests."""

    def __init__(self, snapshot: Snapshot) -> None:
        """Create a randomly named database with the snapshot's schema, which is dropped even if this
        process dies.
        """
        super().__init__(snapshot.address)
        self.name = COPY_PREFIX + secrets.token_hex(8)
        self._janitor = Janitor(lambda: _drop(self.address, self.name))
        self._restored = Snapshot(self.address)
        try:
            self._create_database()
            self._create_schema(snapshot.schema)
            self._read_catalog(snapshot.schema)
        except BaseException:
            self._janitor.clean_up()
            raise

    def _create_database(self) -> None:
        """Create the copy's empty database, and drop copies that earlier sessions abandoned."""
        with closing(_connect_outside(self.address)) as server:
            # The name keeps other sessions from taking the new database for an abandoned one.
            server.query(f"set application_name = {self.name}")
            for (abandoned,) in server.query(_ABANDONED_COPIES):
                with suppress(SceneError):
                    server.query(f"drop database if exists {abandoned}")
            server.query(f"create database {self.name} template template0")
            self._connection = OwnConnection(self.address, self.name)
        self.query = self._connection.query

    def _create_schema(self, statements: list[str]) -> None:
        """Run the statements that create the schema, retrying failed ones for as long as others succeed.

        Objects can depend on each other in any order.
        """
        self.query("set check_function_bodies = off")
        settings = [statement for statement in statements if statement.startswith("set ")]
        for setting in (*settings, "set synchronous_commit = off"):
            self.query(f"alter database {self.name} {setting}")
            self.query(setting)
        pending = statements[len(settings) :]
        while pending:
            failed: dict[str, SceneError] = {}
            for statement in pending:
                try:
                    self.query(statement)
                except SceneError as error:
                    failed[statement] = error
            if len(failed) == len(pending):
                # An extension that only monitors may be forbidden. Whatever needs one fails too.
                needed = [text for text in failed if not text.startswith("create extension")]
                if needed:
                    raise failed[next(iter(failed))]
                return
            pending = list(failed)

    def _read_catalog(self, schema: list[str]) -> None:
        """Load the copy's tables, columns, foreign keys, triggers and isolation level."""
        self._quoted: dict[str, str] = dict(self.query(TABLES))
        self.tables = list(self._quoted)
        by_oid = {
            self.query(f"select {_literal(quoted)}::regclass::oid::bigint")[0][0]: table
            for table, quoted in self._quoted.items()
        }
        self._columns: dict[str, list[str]] = {table: [] for table in self.tables}
        for oid, column in self.query(_COLUMNS):
            self._columns.get(by_oid.get(oid, ""), []).append(column)
        for oid, column, target in self.query(_FOREIGN_KEYS):
            if oid in by_oid and target in by_oid:
                self.references.setdefault(by_oid[oid], {})[column] = by_oid[target]
        triggered = self.query("select tgrelid::bigint from pg_trigger where not tgisinternal")
        self._triggered = {by_oid[oid] for (oid,) in triggered if oid in by_oid}
        self.has_triggers = bool(self._triggered) or any(
            text.startswith(_HIDDEN_WRITERS) or " attach partition " in text or " inherit " in text
            for text in schema
        )
        self.product = f"PostgreSQL {self.query('show server_version')[0][0].split()[0]}"
        self.isolation = self.query("show default_transaction_isolation")[0][0]
        self.query("set default_transaction_isolation = 'read committed'")
        self.query("set lock_timeout = '20s'")

    def restore(self, snapshot: Snapshot) -> None:
        """Bring the tables and sequences to the state of a snapshot, with triggers disabled."""
        differing = [
            t for t in self.tables if snapshot.tables.get(t) != self._restored.tables.get(t)
        ]
        tables = self.with_dependents([*self.changed_tables(), *differing])
        self._switch_triggers(tables, "disable")
        # Foreign keys are checked at the end of a statement, so one statement needs no order of tables.
        self._execute_together([f"delete from only {self._quoted[table]}" for table in tables])
        filled = [table for table in tables if snapshot.tables.get(table, b"[]") != b"[]"]
        self._execute_together([self._insert(table, snapshot.tables[table]) for table in filled])
        self._switch_triggers(tables, "enable")
        counters = _literal(json.dumps(snapshot.counters))
        self.query(
            f"select setval(to_regclass(key), value::bigint, false) from json_each_text({counters})"
        )
        self._restored = snapshot
        self.written.clear()

    def _switch_triggers(self, tables: list[str], switch: str) -> None:
        """Enable or disable the user triggers of these tables. `switch` is "enable" or "disable"."""
        for table in sorted(self._triggered.intersection(tables)):
            self.query(f"alter table {self._quoted[table]} {switch} trigger user")

    def _execute_together(self, statements: list[str]) -> None:
        """Run several modifying statements as one, so that foreign keys are checked only after all
        of them.
        """
        if statements:
            parts = (f"part{index} as ({text})" for index, text in enumerate(statements))
            self.query(f"with {', '.join(parts)} select 1")

    def _insert(self, table: str, rows: bytes) -> str:
        """Return the INSERT statement that fills a table with the rows of a snapshot."""
        name, columns = self._quoted[table], self._columns[table]
        return (
            f"insert into {name} ({', '.join(columns)}) overriding system value"
            f" select {', '.join(f'(typed).{column}' for column in columns)}"
            f" from (select value::{name} as typed"
            f" from json_array_elements_text({_literal(rows.decode())}) offset 0) as source"
        )

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the rows of these tables."""
        quoted = {table: self._quoted[table] for table in tables}
        found = aggregate_rows(self.query, quoted, "demi_row")
        return {table: json.loads(rows) for table, rows in found.items()}

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present sequences and contents of these tables."""
        present = dump_tables(self.query, {table: self._quoted[table] for table in tables})
        return replace(start, tables=start.tables | present, counters=dict(self.query(COUNTERS)))

    def link(self, client: socket.socket) -> ProxyLink:
        """Return a link that relays a worker's connection to this copy."""
        host, port = self.address.host, self.address.port
        return PostgresLink(self, client, connect_socket(host, port, f"{host}/.s.PGSQL.{port}"))

    def close(self) -> None:
        """Close the connection and remove the copy."""
        with suppress(SceneError):
            self._connection.close()
        self._janitor.clean_up()


def _connect_outside(address: Address) -> OwnConnection:
    """Connect to the server, if possible not to the database of the tests, which they may want to drop."""
    try:
        return OwnConnection(address, "postgres")
    except SceneError:
        return OwnConnection(address, address.database)


def _drop(address: Address, name: str) -> None:
    """Drop the PostgreSQL database `name`, disconnecting its clients."""
    with closing(_connect_outside(address)) as server:
        server.query(f"drop database if exists {name} with (force)")


def _literal(text: str) -> str:
    """Quote text as a PostgreSQL string literal."""
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def _message(kind: bytes, body: bytes) -> bytes:
    """Build a message of PostgreSQL's wire protocol from its type byte and body."""
    return kind + (len(body) + 4).to_bytes(4) + body


_DEADLOCK = _message(b"E", b"SERROR\0VERROR\0C40P01\0Mdeadlock detected\0\0")
_ISOLATION = re.compile(r"ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)", re.IGNORECASE)


class PostgresLink(ProxyLink):
    """Relays a worker's PostgreSQL connection to the copy, holding each statement until it is released.

    A statement is a batch of messages up to a Sync, Flush or Query.
    """

    database: PostgresCopy

    def __init__(
        self, database: PostgresCopy, client: socket.socket, server: socket.socket
    ) -> None:
        super().__init__(database, client, server)
        self._from_client, self._from_server = bytearray(), bytearray()
        self._has_started = self._is_deadlock_victim = self._awaits_ready = False
        self._backend_pid = 0
        self._prepared: dict[bytes, bytes] = {}
        self._batch, self._bound = b"", b""
        self._executed: list[bytes] = []

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into protocol messages, and add them to the current batch."""
        self._from_client += data
        if not self._has_started:
            self._start()
        end = 0
        for kind, body, end in postgres_messages(self._from_client if self._has_started else b""):  # noqa: B007
            self._add_to_batch(bytes([kind]), body)
        del self._from_client[:end]

    def _start(self) -> None:
        """Decline encryption, and replace the database name so that no worker reaches the original."""
        buffer = self._from_client
        if len(buffer) < 8 or len(buffer) < (size := int.from_bytes(buffer[:4])):
            return
        code, words = bytes(buffer[4:8]), bytes(buffer[8 : size - 2]).split(b"\0")
        del buffer[:size]
        if int.from_bytes(code) in (TLS, GSS):
            self.client.sendall(b"N")
        elif int.from_bytes(code) == CANCEL:
            self.client.shutdown(socket.SHUT_RDWR)
        else:
            options = dict(zip(words[::2], words[1::2], strict=False))
            options[b"database"] = self.database.name.encode()
            pairs = b"".join(name + b"\0" + value + b"\0" for name, value in options.items())
            self.server.sendall(_message(b"", code + pairs + b"\0"))
            self._has_started = True

    def _add_to_batch(self, kind: bytes, body: bytes) -> None:
        """Add a client message to the current batch, and queue the batch if this message ends it."""
        self._batch += _message(kind, body)
        words = body.split(b"\0", 2)
        if kind == b"P":
            self._prepared[words[0]] = words[1]
        elif kind == b"B":
            self._bound = self._prepared.get(words[1], b"")
        elif kind in b"EQ":
            self._executed.append(self._bound if kind == b"E" else words[0])
        if kind in b"QSHXFpcf":
            sql = b"; ".join(dict.fromkeys(self._executed)).decode("utf-8", "replace")
            if sql[:5].upper().startswith(("BEGIN", "START", "SET")) and (
                level := _ISOLATION.search(sql)
            ):
                self.database.isolation = level[1].lower()
            self.queue.append((parse_sql(sql) if sql else None, self._batch))
            self._batch, self._executed = b"", []
            # A batch that ends with Flush gets no ReadyForQuery, so its end cannot be awaited.
            self._awaits_ready = kind != b"H"

    def release(self) -> None:
        """Send the held batch, which counts as running only if it awaits ReadyForQuery."""
        super().release()
        self.is_running = self._awaits_ready

    def from_server(self, data: bytes) -> None:
        """Forward the server's messages, turning the error of an aborted statement into a deadlock."""
        self._from_server += data
        forwarded, end = [], 0
        for kind, body, end in postgres_messages(self._from_server):  # noqa: B007
            message = _message(bytes([kind]), body)
            if kind == ord("K"):
                self._backend_pid = int.from_bytes(body[:4])
            elif kind == ord("Z"):
                self.is_running, self.in_transaction = False, body != b"I"
            elif kind == ord("E") and self._is_deadlock_victim:
                message, self._is_deadlock_victim = _DEADLOCK, False
            forwarded.append(message)
        del self._from_server[:end]
        self.client.sendall(b"".join(forwarded))

    def is_waiting(self) -> bool:
        """Return whether another session blocks the running statement."""
        blockers = f"select cardinality(pg_blocking_pids({self._backend_pid}))"
        return not self._is_deadlock_victim and bool(self.database.query(blockers)[0][0])

    def abort(self) -> bool:
        """Cancel the running statement as the victim of a deadlock, and return True."""
        # The server would choose its victim by a timer, and so differently from run to run.
        self._is_deadlock_victim = True
        self.database.query(f"select pg_cancel_backend({self._backend_pid})")
        return True

    def close(self) -> None:
        """Terminate a statement that is still running, and close the link."""
        if self.is_running:
            self.database.query(f"select pg_terminate_backend({self._backend_pid})")
        super().close()
