"""Write the statements that put saved rows back into MySQL or MariaDB, for copies and simulated servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from demi.databases.mysql.snapshot import quote


class SavedTable(NamedTuple):
    """A table and the rows that it is to get."""

    name: str
    columns: Sequence[str] = ()
    source: str = ""
    """A VALUES list or a query with these columns, or "" if the table is only emptied."""
    next_id: int | None = None
    is_versioned: bool = False


def refill(
    tables: Sequence[SavedTable], sequences: Mapping[str, int], triggers: Sequence[str]
) -> Iterator[str]:
    """Yield the statements that replace the rows of tables, and restart sequences.

    They first drop `triggers`, which cannot be disabled, so the caller must create these again. The session
    must not check foreign keys, and needs the mode NO_AUTO_VALUE_ON_ZERO to keep a stored id of 0.
    """
    yield from (f"drop trigger if exists {quote(name)}" for name in triggers)
    for name, columns, source, next_id, is_versioned in tables:
        yield f"delete from {quote(name)}"
        if is_versioned:
            yield f"delete history from {quote(name)}"
        if source:
            yield f"insert into {quote(name)} ({', '.join(map(quote, columns))}) {source}"
        if next_id is not None:
            yield f"alter table {quote(name)} auto_increment = {next_id}"
    for name, number in sequences.items():
        yield f"alter sequence {quote(name)} restart with {number}"
