"""Write the statements that tell whether a PostgreSQL table has changed, and that put saved rows back.

A copy sends them through a driver and has its rows in a snapshot. A simulated server gets them through psql
and has its rows in a schema of their own. The statements are the same.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

SIGNATURE = "count(*) || ' ' || coalesce(sum(xmin::text::bigint), 0)"
"""Changes with any write to a table, since each new or updated row has a newer transaction id."""


class SavedTable(NamedTuple):
    """A table and the rows that it is to get. All names are quoted."""

    name: str
    columns: Sequence[str] = ()
    source: str = ""
    """A table or subquery with these columns, or "" if the table is only emptied."""


def literal(text: str) -> str:
    """Quote text as a string literal."""
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def signatures_of(tables: Sequence[str]) -> str:
    """Return a query for the position and the signature of each table."""
    # ONLY appears in every statement: without it, the rows of inheriting tables would count twice.
    parts = (
        f" union all select {n}, {SIGNATURE} from only {name}" for n, name in enumerate(tables)
    )
    return f"select 0, ''::text where false{''.join(parts)}"


def refill(tables: Sequence[SavedTable]) -> Iterator[str]:
    """Yield the statements that replace the rows of these tables."""
    # Rows go by DELETE, because TRUNCATE creates new files, which costs more than a run.
    deletions = [f"delete from only {table.name}" for table in tables]
    insertions = [
        f"insert into {name} ({listed}) overriding system value select {listed} from {source} as saved"
        for name, columns, source in tables
        if source and (listed := ", ".join(columns))
    ]
    # Foreign keys are checked at the end of a statement, so one statement needs no order of tables.
    for statements in filter(None, (deletions, insertions)):
        parts = (f"part{index} as ({text})" for index, text in enumerate(statements))
        yield f"with {', '.join(parts)} select where false"


def refresh(views: Mapping[str, bool]) -> Iterator[str]:
    """Yield the statements that refresh materialized views, given whether each is to have rows."""
    for view, is_populated in views.items():
        yield f"refresh materialized view {view} with {'' if is_populated else 'no '}data"


def set_sequences(values: Mapping[str, int], is_called: bool = False) -> str:
    """Return the statement after which each sequence gives its value, or the next one if `is_called`."""
    return (
        f"select count(setval(to_regclass(key), value::bigint, {str(is_called).lower()}))"
        f" from json_each_text({literal(json.dumps(values))})"
    )
