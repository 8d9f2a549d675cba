"""Read the schema and the rows of a PostgreSQL database, as the open transaction of a test sees them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.databases.model import Address, Query, SceneError, SchemaObject, Snapshot
from demi.databases.postgres.schema import SCHEMA_VERSION, TABLES, read_objects, read_statements

COUNTERS = """
select format('%I.%I', schemaname, sequencename), coalesce(last_value + increment_by, start_value)
from pg_sequences where schemaname !~ '^pg_'
"""

_last_schema: dict[Address, tuple[str, list[str], list[SchemaObject], list[tuple[Any, ...]]]] = {}
"""The version, the statements, the objects and the tables that were last read from each database."""


def snapshot_postgres(address: Address, query: Query, in_transaction: bool) -> Snapshot:
    """Read a whole database, in a transaction or savepoint of which nothing is left behind."""
    query("savepoint demi_snapshot" if in_transaction else "begin")
    try:
        query("set local jit = off")  # Compiling a long query costs far more than running it.
        version = query(SCHEMA_VERSION)[0][0]
        if _last_schema.get(address, ("",))[0] != version:
            _last_schema[address] = (
                version,
                read_statements(query),
                read_objects(query),
                query(TABLES),
            )
        _, schema, objects, tables = _last_schema[address]
        for _, quoted, *_, is_forced in tables:
            if is_forced:
                _lift_policies(query, quoted)
        rows = dump_tables(query, {table: quoted for table, quoted, *_ in tables})
        return Snapshot(address, schema, objects, rows, dict(query(COUNTERS)))
    finally:
        query("rollback to savepoint demi_snapshot" if in_transaction else "rollback")
        if in_transaction:
            query("release savepoint demi_snapshot")


def _lift_policies(query: Query, table: str) -> None:
    """Let the owner of a table see all its rows, until the snapshot is rolled back."""
    try:
        query("set local lock_timeout = '1s'")
        query("set constraints all immediate")  # A table with pending checks cannot be altered.
        query(f"alter table {table} no force row level security")
    except Exception as error:  # The connection may be the test's, with errors of its driver.
        raise SceneError(
            f"a row-level security policy hides rows of {table}, and another transaction uses that table"
        ) from error


def dump_tables(query: Query, tables: Mapping[str, str]) -> dict[str, bytes]:
    """Return each table as a JSON array of row literals, which restore every type exactly."""
    found = aggregate_rows(query, tables, "demi_row::text")
    return {table: rows.encode() for table, rows in found.items()}


def aggregate_rows(query: Query, tables: Mapping[str, str], expression: str) -> dict[str, str]:
    """Return, in one round trip, the JSON array of `expression` over the rows of each table."""
    names = list(tables)
    parts = [
        f"select {index}, coalesce(json_agg({expression}), '[]')::text from only {quoted} demi_row"
        for index, quoted in enumerate(tables.values())
    ]
    return {names[index]: rows for index, rows in query(" union all ".join(parts))} if parts else {}
