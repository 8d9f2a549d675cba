"""Read, save and restore the rows of an SQLite file.

The helper node of an application that runs as processes imports this, so it needs only the standard library.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Any


def connect(path: Path) -> sqlite3.Connection:
    """Open a file. The connection never waits for a lock, and reads text that is not UTF-8."""
    connection = sqlite3.connect(path, timeout=0, isolation_level=None)
    connection.text_factory = lambda data: data.decode("utf-8", "backslashreplace")
    return connection


def table_names(connection: sqlite3.Connection) -> list[str]:
    """Return the sorted names of the tables that hold a database's own rows."""
    query = "SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage AND name NOT GLOB 'sqlite_*'"
    return sorted(name for (name,) in connection.execute(query))


def read_rows(connection: sqlite3.Connection, table: str) -> list[dict[str, Any]]:
    """Return the rows of a table, with binary values in hexadecimal."""
    cursor = connection.execute(f"select * from {_quote(table)}")
    columns = [column[0] for column in cursor.description]
    return [
        {
            column: value.hex() if isinstance(value, bytes) else value
            for column, value in zip(columns, row, strict=True)
        }
        for row in cursor
    ]


def save(live: sqlite3.Connection) -> sqlite3.Connection:
    """Return a copy of a database in memory."""
    table_names(live)  # raises if the file is locked, where a backup would wait for ever
    copy = sqlite3.connect(":memory:")
    live.backup(copy)
    return copy


def restore(live: sqlite3.Connection, copy: sqlite3.Connection | None) -> None:
    """Restore a database that others may have open from a copy, or empty its tables if there is none."""
    live.execute("BEGIN EXCLUSIVE")  # raises where a backup would wait
    if (
        copy is None
    ):  # The file was made on first use, and the application may remember making its tables.
        for name in table_names(live):
            live.execute(f"DELETE FROM {_quote(name)}")
    live.execute("COMMIT")
    if copy is not None:
        copy.backup(live)


def _quote(name: str) -> str:
    """Quote an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'
