"""Read the rows of a run's SQLite database, so that they can be compared with those of other runs.

A table that had few rows before the run is read whole. Of a larger one, only the difference to the
initial database is read: all runs start from the same rows, so the difference determines the table.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cached_property
from sqlite3 import Connection, Cursor, connect
from typing import Any
from urllib.parse import quote

Row = dict[str, Any]

SMALL_TABLE_ROWS = 1000
"""A table with at most this many initial rows is read whole, and not as a difference."""
REMOVED_SUFFIX = " (removed rows)"
"""Ends the name of the list of initial rows that a run deleted from a large table, or replaced."""

_TABLES = "SELECT name, sql, rootpage FROM {}.sqlite_master WHERE type = 'table' ORDER BY name"


def open_for_reading(path: str) -> Connection:
    """Open a file of demi's own with a connection that never waits and accepts any text."""
    connection = connect(f"file:{quote(path, errors='surrogateescape')}", timeout=0.0, uri=True)
    connection.text_factory = lambda data: data.decode("utf-8", "backslashreplace")
    return connection


def _query(connection: Connection, sql: str, *values: Any) -> tuple[list[str], list[Any]]:
    """Return column names and rows, bypassing the program's row factory and the scheduler."""
    with closing(Cursor(connection)) as cursor:
        cursor.row_factory = None
        cursor.execute(sql, values)
        return [column[0] for column in cursor.description or ()], cursor.fetchall()


def _quote_identifier(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def _as_rows(columns: Sequence[str], rows: Sequence[Sequence[Any]]) -> list[Row]:
    """Convert result rows to dictionaries by column, with blobs in hexadecimal."""
    return [
        {
            column: value.hex() if isinstance(value, bytes) else value
            for column, value in zip(columns, row, strict=True)
        }
        for row in rows
    ]


def _definitions(connection: Connection) -> dict[str, tuple[str, int]]:
    """Return the SQL and the root page of each table that is not SQLite's own."""
    try:
        _, tables = _query(connection, _TABLES.format("main"))
    except sqlite3.Error:  # closed, no database, or locked by a request that never ended
        return {}
    return {name: (sql, root) for name, sql, root in tables if not name.startswith("sqlite_")}


class InitialDatabase:
    """The database with which every run starts. path: demi's own copy, which never changes."""

    def __init__(self, path: str) -> None:
        self.path = path

    @cached_property
    def large_tables(self) -> dict[str, tuple[str, int]]:
        """The definitions of the tables that have more than `SMALL_TABLE_ROWS` rows."""
        large = {}
        with closing(open_for_reading(self.path)) as connection:
            for name, definition in _definitions(connection).items():
                sql = f"SELECT 1 FROM {_quote_identifier(name)} LIMIT 1 OFFSET {SMALL_TABLE_ROWS}"
                if not _is_virtual(definition) and _query(connection, sql)[1]:
                    large[name] = definition
        return large

    @cached_property
    def _pages(self) -> dict[str, list[tuple[int, int]]]:
        """The offset and size of each page of each large table; empty if SQLite cannot tell."""
        sql = "SELECT pgoffset, pgsize FROM dbstat WHERE name = ?"
        with closing(open_for_reading(self.path)) as connection:
            try:
                return {name: _query(connection, sql, name)[1] for name in self.large_tables}
            except sqlite3.OperationalError:  # this SQLite was built without dbstat
                return {}

    def unchanged_tables(self, connection: Connection) -> set[str]:
        """Return the large tables whose pages are the same in a run's database, byte for byte.

        This is many times faster than comparing their rows.
        """
        unchanged = set()
        if self._pages:
            image = connection.serialize()
            with open(self.path, "rb") as initial:
                for name, pages in self._pages.items():
                    for offset, size in pages:
                        initial.seek(offset)
                        if not image.startswith(initial.read(size), offset):
                            break
                    else:
                        unchanged.add(name)
        return unchanged


def _is_virtual(definition: tuple[str, int]) -> bool:
    """Return whether a table is virtual, that is, has no root page."""
    return not definition[1]


def read_tables(
    connection: Connection, initial: InitialDatabase | None = None
) -> Iterator[tuple[str, list[Row]]]:
    """Yield the name and the rows of each table; of a large table, the changed rows."""
    definitions = _definitions(connection)
    large = initial.large_tables if initial is not None and definitions else {}
    unchanged: set[str] = set()
    if initial is not None and large:
        unchanged = initial.unchanged_tables(connection)
        uri = f"file:{quote(initial.path, errors='surrogateescape')}?immutable=1"
        _query(connection, "ATTACH ? AS initial", uri)
    for name, definition in definitions.items():
        if name in unchanged and large[name] == definition:
            yield from ((name, []), (name + REMOVED_SUFFIX, []))
        elif name in large and large[name][0] == definition[0]:
            yield from _changed_rows(connection, name)
        elif not (_is_virtual(definition) and any(t.startswith(f"{name}_") for t in large)):
            try:
                yield (
                    name,
                    _as_rows(*_query(connection, f"SELECT * FROM main.{_quote_identifier(name)}")),
                )
            except sqlite3.OperationalError:
                # The module of a virtual table may be loaded in the program's connections only.
                # Its data is in shadow tables, which are read like any other.
                if not _is_virtual(definition):
                    raise


def _changed_rows(connection: Connection, name: str) -> Iterator[tuple[str, list[Row]]]:
    """Yield the rows that a table has gained, and those that it has lost. An update is both."""
    table = _quote_identifier(name)
    columns, _ = _query(connection, f"SELECT * FROM main.{table} LIMIT 0")
    _, keys = _query(connection, "SELECT name FROM pragma_table_info(?, 'main') WHERE pk", name)
    # The key lets SQLite find the counterpart of a row through an index.
    same_key = [
        f"a.{key} IS b.{key}" for key in [_quote_identifier(key) for (key,) in keys] or ["_rowid_"]
    ]
    same_values = [
        f"a.{column} IS b.{column} COLLATE BINARY" for column in map(_quote_identifier, columns)
    ]
    same = " AND ".join([*same_key, *same_values])

    def only_in(schema: str, other: str) -> Counter[Any]:
        """Return the rows that the table has in `schema` but not in `other`."""
        sql = (
            f"SELECT * FROM {schema}.{table} a "
            f"WHERE NOT EXISTS (SELECT 1 FROM {other}.{table} b WHERE {same})"
        )
        return Counter(_query(connection, sql)[1])

    added = only_in("main", "initial")
    removed = only_in("initial", "main")
    yield name, _as_rows(columns, list((added - removed).elements()))
    yield name + REMOVED_SUFFIX, _as_rows(columns, list((removed - added).elements()))


def read_foreign_keys(connection: Connection) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each table with its declared foreign keys, as a map from column to referenced table."""
    sql = """SELECT "from", "table" FROM pragma_foreign_key_list(?, 'main')"""
    for name, definition in _definitions(connection).items():
        yield name, {} if _is_virtual(definition) else dict(_query(connection, sql, name)[1])
