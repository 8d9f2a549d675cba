"""Read the schema and the rows of a PostgreSQL database, as the open transaction of a test sees them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.databases.model import Address, Query, SchemaObject, Snapshot
from demi.databases.postgres.schema import SCHEMA_VERSION, TABLES, read_objects, read_statements

_COUNTERS = """
select format('%I.%I', schemaname, sequencename), coalesce(last_value + increment_by, start_value),
  last_value is null and has_sequence_privilege(format('%I.%I', schemaname, sequencename), 'select')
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
        rows = dump_tables(query, {table: quoted for table, quoted, *_ in tables})
        return Snapshot(address, schema, objects, rows, read_counters(query))
    finally:
        query("rollback to savepoint demi_snapshot" if in_transaction else "rollback")
        if in_transaction:
            query("release savepoint demi_snapshot")


def read_counters(query: Query) -> dict[str, int]:
    """Return the next value of each sequence."""
    rows = query(_COUNTERS)
    # The catalog shows no value for a sequence that was set, as by a restore, and not used since.
    parts = [f"select {n}, last_value from {row[0]}" for n, row in enumerate(rows) if row[2]]
    unused = {rows[n][0]: value for n, value in query(" union all ".join(parts))} if parts else {}
    return {name: value for name, value, _ in rows} | unused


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
