"""Change single rows of a database copy, as a request that demi does not have would."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Mapping
from contextlib import closing

from demi.databases.copies import DatabaseCopy
from demi.databases.drivers import QueryError
from demi.databases.model import MYSQL, Row, SceneError, quote_name
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.sqlite import SqliteCopy

PLAIN_TEXT = re.compile(r"[\w@.+=/ -]*", re.ASCII)
"""The strings that every engine reads alike between quotes."""


def key_column(row: Row) -> str:
    """Return the column that most likely identifies a row."""
    return next((name for name in ("id", "uuid", "pk") if name in row), next(iter(row)))


def add_one(copy: DatabaseCopy, table: str, row: Row, columns: list[str]) -> bool:
    """Add 1 to some cells of a row. Return False if a lock or a constraint prevents that."""
    where = f"where {_name(copy, key_column(row))} = {_literal(row[key_column(row)])}"
    sums = ", ".join(
        f"{name} = coalesce({name}, 0) + 1" for name in (_name(copy, c) for c in columns)
    )
    try:
        if not isinstance(copy, SqliteCopy):
            lock = "update" if copy.address.engine == MYSQL else "no key update"
            _execute(copy, f"select 1 from {_table(copy, table)} {where} for {lock} nowait")
        _execute(copy, f"update {_table(copy, table)} set {sums} {where}")
    except SceneError:
        return False
    return True


def clone_row(copy: DatabaseCopy, table: str, row: Row, changes: Mapping[str, object]) -> Row:
    """Insert a row like another one, and return it. An integer `id` is left to the database.

    Raises SceneError.
    """
    before = copy.read([table])[table]
    columns = [
        name for name in row if name in changes or name != "id" or type(row[name]) is not int
    ]
    values = (_literal(changes[name]) if name in changes else _name(copy, name) for name in columns)
    keys = ["id"] if "id" in row else [key_column(row), *changes]
    keys = [name for name in keys if _is_plain(row[name])] or keys
    where = " and ".join(f"{_name(copy, name)} = {_literal(row[name])}" for name in keys)
    _execute(
        copy,
        f"insert into {_table(copy, table)} ({', '.join(_name(copy, name) for name in columns)})"
        f" select {', '.join(values)} from {_table(copy, table)} where {where}",
    )
    for new in copy.read([table])[table]:
        if new not in before:
            return new
    raise SceneError(f"a row of {table} cannot be identified")


def _name(copy: DatabaseCopy, name: str) -> str:
    """Quote an identifier."""
    return quote_name(name, "`" if isinstance(copy, MysqlCopy) else '"')


def _table(copy: DatabaseCopy, table: str) -> str:
    """Return how demi's own connection names a table of the copy."""
    if isinstance(copy, MysqlCopy):
        return f"{_name(copy, copy.name)}.{_name(copy, table)}"
    parts = [table] if isinstance(copy, SqliteCopy) else table.split(".", 1)
    return ".".join(_name(copy, part) for part in parts)


def _is_plain(value: object) -> bool:
    """Return whether a value is an integer or a plain string."""
    return type(value) is int or (isinstance(value, str) and bool(PLAIN_TEXT.fullmatch(value)))


def _literal(value: object) -> str:
    """Return an integer or a plain string as SQL. Raises SceneError for anything else."""
    if _is_plain(value):
        return repr(value)
    raise SceneError("a row has a key that is neither a number nor plain text")


def _execute(copy: DatabaseCopy, sql: str) -> None:
    """Execute and commit one statement, without waiting for SQLite's lock. Raises SceneError."""
    if isinstance(copy, PostgresCopy | MysqlCopy):
        try:
            copy.query(sql)
        except QueryError as error:
            raise SceneError(f"{copy.address.engine} answered: {error.message}") from None
    elif isinstance(copy, SqliteCopy):
        try:
            with closing(sqlite3.connect(copy.path, timeout=0, isolation_level=None)) as connection:
                connection.execute(sql)
        except sqlite3.Error as error:
            raise SceneError(f"SQLite answered: {error}") from None
    else:
        raise SceneError(f"{copy.address.engine} has no rows")
