"""Define where a database is and what a snapshot of it holds."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from demi.core.errors import TargetError

SQLITE = "SQLite"
POSTGRES = "PostgreSQL"
MYSQL = "MySQL"
REDIS = "Redis"
Row = dict[str, Any]
Query = Callable[[str], list[tuple[Any, ...]]]
"""Executes one statement without parameters and returns its rows."""


class SceneError(TargetError):
    """A scene cannot be raced. `reason` completes the sentence "It was skipped because ..."."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Address(Struct, frozen=True):
    """Where a database of the tests is. For SQLite, `database` is the path or the in-memory name."""

    engine: str
    database: str
    host: str = ""
    port: int = 0
    user: str = ""
    password: str = ""

    @property
    def key(self) -> str:
        """The name by which a worker looks up its private copy of this database."""
        return f"{self.engine}:{self.database}"


class Login(Struct, frozen=True):
    """A temporary account on a database server."""

    user: str
    password: str


class SchemaObject(Struct, frozen=True):
    """An entry of a database's catalog, such as a table, a trigger or a policy."""

    kind: str
    name: str
    used_as: str = ""
    """The name by which a statement uses it: its own, or that of the table it belongs to."""
    definition: str = ""
    sql_mode: str = ""
    """The mode in which MySQL runs a trigger or a routine."""
    problem: str = ""
    """Why a copy cannot have it."""


class Snapshot(Struct):
    """The content of a database at one moment."""

    address: Address
    schema: list[str] = []
    """The statements that set up a copy on a server."""
    objects: list[SchemaObject] = []
    """The catalog of the original, with which that of a copy is compared."""
    tables: dict[str, bytes] = {}
    """The content of each table, in a form that only the engine's own module reads."""
    counters: dict[str, int] = {}
    """The next value of each sequence or auto-increment column."""


def quote_name(name: str, mark: str = '"') -> str:
    """Quote an SQL identifier."""
    return mark + name.replace(mark, mark * 2) + mark


def statement_name(table: str) -> str:
    """Return the name under which a `Statement` knows a table."""
    return table.rpartition(".")[2].lower()
