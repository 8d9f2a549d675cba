"""Recognize well-known kinds of race in the SQL statements of concurrent requests.

A wrong name would send its reader to the wrong fix, so each rule demands the whole pattern, and a
race that fits none has no name.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from demi.databases.clauses import PLACEHOLDER, Clause, read_clauses
from demi.databases.statements import parse_sql, read_tables, written_tables


class Pattern(NamedTuple):
    """A known kind of bug and its usual fix."""

    name: str
    fix: str


LOST_UPDATE = Pattern(
    "Lost update", "compute or check the value in the UPDATE itself, or read it FOR UPDATE"
)
CHECK_THEN_INSERT = Pattern(
    "Check-then-insert",
    "enforce the check with a unique constraint or a lock, and handle the conflict",
)
WRITE_SKEW = Pattern(
    "Write skew", "lock the rows that the check reads, or use SERIALIZABLE and retry"
)
LOCK_ORDER = Pattern("Lock order", "acquire the locks in the same order everywhere")
RETRY_AFTER_LOST_RESPONSE = Pattern(
    "Retry after a lost response",
    "make the request idempotent, for example with an idempotency key",
)

ELIDED = "…"
"""Stands for a long list of columns in the statements of some reports."""


class _Attempt(NamedTuple):
    """A request's read without a lock and its later write, with their positions in the run."""

    request: str
    read_at: int
    read: str
    write_at: int
    write: str


def recognize_race(statements: Sequence[tuple[str, str]]) -> Pattern | None:
    """Return the known bug pattern that (request, SQL) pairs in execution order form, or None unless
    exactly one pattern fits.
    """
    found = {
        pattern
        for first, second in permutations(_attempts(statements), 2)
        # The second request reads before the first one writes, and writes after it.
        if first.request != second.request
        and second.read_at < first.write_at < second.write_at
        and (pattern := _classify(first, second))
    }
    return found.pop() if len(found) == 1 else None


def _attempts(statements: Sequence[tuple[str, str]]) -> Iterator[_Attempt]:
    """Yield each unlocked read together with a later write of the same request."""
    for write_at, (request, write) in enumerate(statements):
        for read_at, (reader, read) in enumerate(statements[:write_at]):
            if reader == request and written_tables(write) and _is_plain_read(read):
                yield _Attempt(request, read_at, read, write_at, write)


def _is_plain_read(sql: str) -> bool:
    """Return whether a statement is a query of a table that takes no lock."""
    clauses = read_clauses(sql)
    return clauses.verb == "select" and bool(clauses["from"]) and not parse_sql(sql).locks


def _is_plain_insert(sql: str) -> bool:
    """Return whether a statement is an INSERT that does nothing about a conflict."""
    tokens = read_clauses(sql).all
    handles_conflict = tokens.has("on", "conflict") or tokens.has("on", "duplicate")
    return tokens[:2] == ("insert", "into") and not handles_conflict


def _classify(first: _Attempt, second: _Attempt) -> Pattern | None:
    """Return the race pattern that two interleaved read-then-write attempts form, or None."""
    tables = written_tables(first.write)
    if not (
        tables & read_tables(second.read) and written_tables(second.write) & read_tables(first.read)
    ):
        return None
    if tables != written_tables(second.write):
        return WRITE_SKEW
    if all(
        _is_plain_insert(attempt.write) and _is_check(attempt.read) for attempt in (first, second)
    ):
        return CHECK_THEN_INSERT
    return _classify_updates(first, second)


def _is_check(read: str) -> bool:
    """Return whether a query tests for rows or counts them, rather than computing a next number."""
    clauses = read_clauses(read)
    if _is_total(clauses.all) or clauses["select"][:1] in (("1",), (PLACEHOLDER,)):
        return True
    condition = clauses["where"]
    # A column list that was left out may hide the maximum among the rows of one parent.
    is_by_parent = condition[-2:-1] == ("=",) and "".join(condition[-3:-2]).endswith("_id")
    may_hide_maximum = ELIDED in clauses.all and is_by_parent and "and" not in condition
    return "where" in clauses.all and "max" not in clauses.all and not may_hide_maximum


def _is_total(tokens: Clause) -> bool:
    """Return whether a piece of SQL counts or adds up rows."""
    return tokens.has("count", "(") or tokens.has("sum", "(")


def _classify_updates(first: _Attempt, second: _Attempt) -> Pattern | None:
    """Classify two read-then-UPDATE attempts on the same table, or return None if no pattern fits."""
    earlier, later, read = map(read_clauses, (first.write, second.write, second.read))
    if not earlier.verb == later.verb == "update":
        return None
    assigned, values = later.assignments()
    columns = assigned & earlier.assignments()[0]
    condition = later["where"]
    selected = read["select"]
    is_literal = PLACEHOLDER not in (*earlier["where"], *condition)
    is_same_row = is_literal and earlier["where"] == condition
    if not is_same_row and (_is_total(selected) or is_literal):
        # Conditions on different columns may still select the same row.
        is_same_key = earlier["where"].names == condition.names
        return WRITE_SKEW if is_same_key and columns & read.all.names else None
    # A column that the UPDATE itself reads, in a new value or in its condition, is not overwritten blindly.
    blind = columns - values.names - condition.names
    stale = blind if "*" in selected or ELIDED in selected else blind & selected.names
    reads_one_row = bool(read["where"]) and not columns & read["where"].names
    is_guarded = bool(columns & condition.names)
    return LOST_UPDATE if stale and not is_guarded and (is_same_row or reads_one_row) else None
