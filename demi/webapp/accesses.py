"""Tell which tables or keys a database statement touches, and how two requests conflict."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from demi.databases.statements import ANY_TABLE, parse_redis, parse_sql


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
    statement = parse_sql(sql)
    reads = [Access(table, False) for table in sorted(statement.reads - statement.writes)]
    return [*reads, *(Access(table, True, changed_rows) for table in sorted(statement.writes))]


def redis_accesses(words: Sequence[str]) -> list[Access]:
    """Return the accesses of a Redis command. Keys of one pattern count as one table."""
    statement = parse_redis([words or ["PING"]])
    reads = [Access(f"redis {key}", False) for key in sorted(statement.reads)]
    return [*reads, *(Access(f"redis {key}", True, True) for key in sorted(statement.writes))]


def count_conflicts(first: Sequence[Access], second: Sequence[Access]) -> int:
    """Count the pairs of statements that use one table and of which one writes.

    An anomaly is a cycle of conflicts, so it takes at least two (Warszawski and Bailis, "ACIDRain", 2017).
    """
    return sum(
        (a.table == b.table or ANY_TABLE in (a.table, b.table)) and (a.writes or b.writes)
        for a in first
        for b in second
    )
