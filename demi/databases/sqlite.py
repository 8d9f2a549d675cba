"""Keep a private copy of an SQLite database in a file."""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Mapping
from pathlib import Path

from demi.databases.catalog import Catalog
from demi.databases.copies import DatabaseCopy
from demi.databases.model import Row, SchemaObject, Snapshot, quote_name
from demi.databases.sqlite_files import connect, read_rows, table_names

WHOLE_FILE = ""
"""The key of `Snapshot.tables` under which the serialized database is."""
_VERSION_BYTES = slice(18, 20)  # of the file header: 1 for a rollback journal, 2 for WAL


class SqliteCopy(DatabaseCopy):
    """A private copy of an SQLite database, in a file.

    It is in WAL mode, where readers and the writer do not block each other.
    """

    product = f"SQLite {sqlite3.sqlite_version}"
    isolation = "serializable inside a transaction"

    def __init__(self, snapshot: Snapshot, path: Path) -> None:
        """Write the snapshot to a database file at `path`, and open it."""
        super().__init__(snapshot.address)
        self.path = path
        self._connection = sqlite3.connect(":memory:")
        self._schema_version = -1
        self._data_version: object = None
        self.restore(snapshot)

    def _signatures(self) -> Mapping[str, object]:
        """Return the rows themselves, unless no other connection has committed anything."""
        self._read_catalog()  # Small applications create their tables at the first request.
        if self._connection.execute("pragma data_version").fetchone() == self._data_version:
            return self._restored_signatures
        return {
            table: self._connection.execute(f"select * from {quote_name(table)}").fetchall()
            for table in self.tables
        }

    def _read_catalog(self) -> None:
        """Reload the copy's tables, catalog and foreign keys if its schema has changed."""
        (version,) = self._connection.execute("pragma schema_version").fetchone()
        if version == self._schema_version:
            return
        self._schema_version = version
        objects = self._connection.execute(
            "select type, name, tbl_name, sql from sqlite_master"
        ).fetchall()
        self.catalog = Catalog(
            SchemaObject(kind, name, table, sql or "") for kind, name, table, sql in objects
        )
        virtual = tuple(
            f"{name}_" for _, name, _, sql in objects if "CREATE VIRTUAL" in (sql or "")
        )
        self.tables = [
            name for name in table_names(self._connection) if not name.startswith(virtual)
        ]
        for table in self.tables:
            keys = self._connection.execute(f"pragma foreign_key_list({quote_name(table)})")
            self.references[table] = {key[3]: key[2] for key in keys}

    def restore(self, snapshot: Snapshot) -> None:
        """Rewrite the database file from a snapshot, and reopen it in WAL mode."""
        self.close()
        self.path.write_bytes(_with_version(snapshot.tables[WHOLE_FILE], 2))
        self._connection = connect(self.path)
        # While this connection is open, workers neither create the WAL file nor checkpoint it.
        self._connection.executescript("pragma synchronous = off; pragma journal_mode = wal")
        self._read_catalog()
        if snapshot is not self._restored:
            self._data_version = None
            self._restored, self._restored_signatures = snapshot, self._signatures()
        self._data_version = self._connection.execute("pragma data_version").fetchone()

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the rows of these tables, with binary values in hexadecimal."""
        return {table: read_rows(self._connection, table) for table in tables}

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present contents of these tables."""
        present = _with_version(self._connection.serialize(), 1)
        if set(tables) >= set(self.changed_tables()):
            return Snapshot(self.address, tables={WHOLE_FILE: present})
        merged = sqlite3.connect(":memory:", isolation_level=None)
        try:
            merged.deserialize(_with_version(start.tables[WHOLE_FILE], 1))
            merged.execute("attach ':memory:' as present")
            merged.deserialize(present, name="present")
            for name in map(quote_name, tables):
                merged.execute(f"delete from main.{name}")
                merged.execute(f"insert into main.{name} select * from present.{name}")
            return Snapshot(self.address, tables={WHOLE_FILE: merged.serialize()})
        finally:
            merged.close()

    def is_locked(self) -> bool:
        """Return whether a worker holds the write lock."""
        try:
            self._connection.execute("begin immediate")
        except sqlite3.OperationalError:
            return True
        self._connection.execute("rollback")
        return False

    def close(self) -> None:
        """Close the connection and delete the database files."""
        self._connection.close()
        for suffix in ("", "-wal", "-shm"):
            Path(f"{self.path}{suffix}").unlink(missing_ok=True)


def _with_version(data: bytes, version: int) -> bytes:
    """Return an SQLite file with its format version set: 1 for a rollback journal, 2 for WAL."""
    changed = bytearray(data)
    if changed:
        changed[_VERSION_BYTES] = version, version
    return bytes(changed)
