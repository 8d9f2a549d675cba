"""Tell which tables or keys a database statement touches, and how two requests conflict."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from demi.history.racing import read_tables, written_tables

_CATALOG = re.compile(r"pg_|sqlite_|information_schema")
_REDIS_READS = re.compile(
    r"M?GET$|GETRANGE|EXISTS|P?TTL|TYPE|STRLEN|WATCH|.(M?GET|GETALL|EXISTS|KEYS|VALS|LEN|INDEX|CARD|COUNT"
    r"|M?SCORE|SCAN|(REV)?RANGE\w*|(REV)?RANK|M?ISMEMBER|MEMBERS|READ)$"
)
_REDIS_WITHOUT_KEY = (
    "HELLO",
    "CLIENT",
    "AUTH",
    "SELECT",
    "PING",
    "INFO",
    "SCRIPT",
    "KEYS",
    "SCAN",
    "CONFIG",
)


@dataclass(frozen=True, slots=True)
class Access:
    """One statement's use of one table, or of one kind of Redis key."""

    table: str
    writes: bool
    changed_rows: bool = False


def sql_accesses(sql: str, changed_rows: bool) -> list[Access]:
    """Return the accesses of an SQL statement."""
    text = " ".join(re.sub(r"'(?:[^']|'')*'", "''", sql).lower().split())
    if text.startswith(("create", "pragma", "alter", "drop")):
        return []
    found = [Access(table, False) for table in sorted(read_tables(text))]
    found += [Access(table, True, changed_rows) for table in sorted(written_tables(text))]
    return [access for access in found if not _CATALOG.match(access.table)]


def redis_accesses(words: Sequence[str]) -> list[Access]:
    """Return the access of a Redis command. Keys that begin with the same word count as one table."""
    command = words[0].upper() if words else ""
    keys = words[3:4] if command.startswith("EVAL") else words[1:2]
    if not keys or command in _REDIS_WITHOUT_KEY:
        return []
    writes = _REDIS_READS.match(command) is None
    return [Access("redis " + re.split(r"[:\d]", keys[0].lstrip(":0123456789"))[0], writes, writes)]


def count_conflicts(first: Sequence[Access], second: Sequence[Access]) -> int:
    """Count the pairs of statements that use one table and of which one writes.

    An anomaly is a cycle of conflicts, so it takes at least two (Warszawski and Bailis, "ACIDRain", 2017).
    """
    return sum(a.table == b.table and (a.writes or b.writes) for a in first for b in second)
