"""Tell which tables or keys a database statement touches, and how two requests conflict."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from demi.history.racing import read_tables, written_tables
from demi.webapp.scenes.statements import parse_redis

_CATALOG = re.compile(r"pg_|sqlite_|information_schema")


@dataclass(frozen=True, slots=True)
class Access:
    """One statement's use of one table, or of one kind of Redis key."""

    table: str
    writes: bool
    changed_rows: bool = False
    by_job: bool = False
    """Whether a worker made it, and not the request itself."""


def sql_accesses(sql: str, changed_rows: bool) -> list[Access]:
    """Return the accesses of an SQL statement."""
    text = " ".join(re.sub(r"'(?:[^']|'')*'", "''", sql).lower().split())
    if text.startswith(("create", "pragma", "alter", "drop")):
        return []
    found = [Access(table, False) for table in sorted(read_tables(text))]
    found += [Access(table, True, changed_rows) for table in sorted(written_tables(text))]
    return [access for access in found if not _CATALOG.match(access.table)]


def redis_accesses(words: Sequence[str]) -> list[Access]:
    """Return the accesses of a Redis command. Keys of one pattern count as one table."""
    statement = parse_redis([words or ["PING"]])
    reads = [Access(f"redis {key}", False) for key in sorted(statement.reads)]
    return [*reads, *(Access(f"redis {key}", True, True) for key in sorted(statement.writes))]


def count_conflicts(first: Sequence[Access], second: Sequence[Access]) -> int:
    """Count the pairs of statements that use one table and of which one writes.

    An anomaly is a cycle of conflicts, so it takes at least two (Warszawski and Bailis, "ACIDRain", 2017).
    """
    return sum(a.table == b.table and (a.writes or b.writes) for a in first for b in second)
