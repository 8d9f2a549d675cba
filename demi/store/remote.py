"""Use the findings database from a confined process, which may not write to it itself.

The supervisor holds the real connection. So the application, which shares the confined process with
demi, has no way to damage the findings.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from demi.confinement.channel import OutsideObject


@dataclass(frozen=True, slots=True)
class _Row:
    """A picklable substitute for `sqlite3.Row`, which holds one row of a query's result."""

    names: tuple[str, ...]
    values: tuple[Any, ...]

    def __getitem__(self, key: int | str) -> object:
        """Return a column by its name or position."""
        return self.values[self.names.index(key) if isinstance(key, str) else key]

    def __iter__(self) -> Iterator[object]:
        return iter(self.values)

    def keys(self) -> list[str]:
        """Return the names of the row's columns."""
        return [*self.names]


@dataclass(frozen=True, slots=True)
class _Result:
    """A picklable substitute for a SQLite cursor, which holds all rows of a query."""

    rows: list[_Row]
    lastrowid: int | None
    rowcount: int

    def __iter__(self) -> Iterator[_Row]:
        return iter(self.rows)

    def fetchall(self) -> list[_Row]:
        """Return all rows of the query."""
        return self.rows

    def fetchone(self) -> _Row | None:
        """Return the first row of the query, or None if there is none."""
        return self.rows[0] if self.rows else None


def _execute(connection: sqlite3.Connection, sql: str, values: Sequence[object]) -> _Result:
    """Run an SQL statement in the supervisor, and return its rows in picklable form."""
    cursor = connection.execute(sql, values)
    rows = [_Row(tuple(row.keys()), tuple(row)) for row in cursor]
    return _Result(rows, cursor.lastrowid, cursor.rowcount)


def _is_in_transaction(connection: sqlite3.Connection) -> bool:
    """In the supervisor, tell whether the real connection has an open transaction."""
    return connection.in_transaction


class RemoteConnection:
    """The part of `sqlite3.Connection` that the store uses."""

    def __init__(self, connect: Callable[[Path], sqlite3.Connection], folder: Path) -> None:
        self._connection = OutsideObject(connect, folder.absolute())

    def execute(self, sql: str, values: Sequence[object] = ()) -> _Result:
        """Run a statement in the supervisor. Raises sqlite3.Error."""
        return self._connection.apply(_execute, sql, values)

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction is open."""
        return self._connection.apply(_is_in_transaction)

    def close(self) -> None:
        """Close the real connection."""
        self._connection.close()
