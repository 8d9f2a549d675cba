"""Define a private copy of a database, which says what has changed in it and what it lacks."""

from __future__ import annotations

import re
import secrets
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import NoReturn, Self

from demi.databases.catalog import Catalog
from demi.databases.drivers import QueryError
from demi.databases.model import (
    Address,
    Login,
    Row,
    SceneError,
    SchemaObject,
    Snapshot,
    statement_name,
)
from demi.databases.statements import ANY_TABLE, Statement, parse_sql

COPY_PREFIX = "demi_scene_"
COPY_NAME = COPY_PREFIX + "[0-9a-f]{16}"
"""Matches the name of a copy on a server, which is also that of its account."""
DEFINED_DIFFERENTLY = "the copy's catalog gives it another definition"


class DatabaseCopy(ABC):
    """A database that demi owns, which can be put into the state of any snapshot with the same schema."""

    product: str
    """The name and version of the engine."""
    isolation: str = ""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.tables: list[str] = []
        self.references: dict[str, dict[str, str]] = {}
        """For each table, the table that each of its foreign key columns points to."""
        self.catalog = Catalog()
        self.missing: list[SchemaObject] = []
        """The objects of the original that the copy lacks, each with its problem."""
        self._restored = Snapshot(address)
        self._restored_signatures: Mapping[str, object] = {}

    @abstractmethod
    def restore(self, snapshot: Snapshot) -> None:
        """Put the copy into the state of the snapshot."""

    @abstractmethod
    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the committed rows of these tables as JSON values."""

    @abstractmethod
    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return `start` with these tables replaced by their present content."""

    @abstractmethod
    def close(self) -> None:
        """Remove the copy."""

    @abstractmethod
    def _signatures(self) -> Mapping[str, object]:
        """Return for each table a value that differs once a change to it has been committed."""

    def changed_tables(self) -> list[str]:
        """Ask the database which tables may differ from the last restored snapshot."""
        present = self._signatures()
        return [
            table for table in self.tables if present[table] != self._restored_signatures.get(table)
        ]

    def _outdated_tables(self, snapshot: Snapshot) -> list[str]:
        """Return the tables that have to be filled anew to reach a snapshot."""
        changed = self.changed_tables()
        return [
            table
            for table in self.tables
            if table in changed or snapshot.tables.get(table) != self._restored.tables.get(table)
        ]

    def describe(self, sql: str) -> Statement:
        """Return what a statement touches here. Raise SceneError if it uses what was not copied."""
        statement = self.catalog.resolve(parse_sql(sql))
        for entry in self.missing:
            if entry.used_as.lower() in statement.tables | statement.calls:
                raise SceneError(f"it uses {entry.used_as}, and {describe_missing(entry)}")
        return statement

    def indirectly_written(self, written: Collection[str]) -> set[str]:
        """Return the tables that writing these may change through triggers and foreign keys."""
        if not written:
            return set()
        if self.catalog.has_indirect_writes:
            return {ANY_TABLE}
        named = [table for table in self.tables if statement_name(table) in written]
        return set(map(statement_name, self.with_dependents(named)))

    def with_dependents(self, tables: Iterable[str]) -> list[str]:
        """Add the tables that a cascading foreign key can reach from these."""
        found = set(tables)
        while more := {
            table for table, columns in self.references.items() if found & set(columns.values())
        }.difference(found):
            found |= more
        return sorted(found)


class ServerCopy(DatabaseCopy):
    """A copy on a database server, which workers reach through a proxy."""

    login: Login | None = None
    """The account of the workers, if the server confines them to the copy."""
    no_account_reason = ""
    can_be_kept = True
    """The tests can go on beside this copy as they would without it."""
    observer: Callable[[ServerCopy, str], bool] | None = None
    """Is shown each SQL statement, and returns whether it is worth reading."""

    def describe(self, sql: str) -> Statement:
        """Return what a statement touches, or a statement without tables if nobody needs to know."""
        if self.observer is not None and not self.observer(self, sql):
            return Statement("", "")
        return super().describe(sql)

    def for_login(self, user: str, database: str) -> Self:
        """Return the database that a client gets which logs in with these names."""
        return self

    def switch_to(self, database: str) -> Self:
        """Return the database that a client gets which asks for another one."""
        self.refuse("changes the database or the account, or acts on the server")

    def snapshot(self) -> Snapshot:
        """Return the present content. Only the tables that changed since the last one are read."""
        present = self._signatures()
        changed = [t for t in self.tables if present[t] != self._restored_signatures.get(t)]
        self._restored = self.capture(self._restored, changed)
        self._restored_signatures = present
        return self._restored

    def reload(self) -> bool:
        """Read the schema again after a client may have changed it, and return whether it differs."""
        return False

    def disconnect(self) -> None:
        """Close demi's own connection until it is needed, since a client may want to drop the database."""

    def refuse(self, what: str) -> NoReturn:
        """Raise the SceneError for a request that does something which could leave the copy."""
        raise SceneError(f"a statement {what}; {self._describe_limit()}")

    def explain_error(self, message: str, is_denial: bool) -> None:
        """Raise SceneError if the copy, and not the request, may have caused an error of the server.

        Args:
            message: The server's text.
            is_denial: Whether a right is lacking, and not an object.
        """
        if is_denial and self.login is not None:
            message = re.sub(COPY_NAME, "demi_scene", message)
            raise SceneError(f"{self.address.engine} answered: {message}; {self._describe_limit()}")
        if self.missing:
            named = [entry for entry in self.missing if entry.name.partition("(")[0] in message]
            raise SceneError(f"{message}, and {describe_missing((named or self.missing)[0])}")

    def _describe_limit(self) -> str:
        """Return by what racing requests are kept inside the copy."""
        if self.no_account_reason:
            return (
                "demi refuses what could leave the copy of the database, because it has no account"
                f" that is limited to the copy ({self.no_account_reason})"
            )
        return "racing requests may use only the copy of the database"


def describe_missing(entry: SchemaObject) -> str:
    """Return which object a copy lacks, and why."""
    return f"the {entry.kind} {entry.name} was not copied ({entry.problem})"


def make_login() -> Login:
    """Return a random name for a copy and its account, and a password that any policy accepts."""
    return Login(COPY_PREFIX + secrets.token_hex(8), f"aZ9_{secrets.token_hex(16)}")


def create_all[Item](items: Sequence[Item], create: Callable[[Item], object]) -> dict[Item, str]:
    """Create objects that depend on each other in any order. Return the error of each that fails."""
    while True:
        failed = {}
        for item in items:
            try:
                create(item)
            except QueryError as error:
                failed[item] = re.sub(COPY_NAME, "demi_scene", error.message)
        if len(failed) in (0, len(items)):
            return failed
        items = list(failed)
