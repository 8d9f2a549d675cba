"""Recognize well-known kinds of race in the SQL statements of concurrent requests.

A wrong name would send its reader to the wrong fix, so each rule demands the whole pattern, and a
race that fits none has no name.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from demi.databases.statements import read_tables, written_tables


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

_FLAGS = re.I | re.S
_UPDATE = re.compile(r"\s*UPDATE\b.*?\bSET\b(.*?)(?:\bWHERE\b(.*?))?(?:\bRETURNING\b.*)?$", _FLAGS)
_SELECT = re.compile(r"\s*SELECT\b(.*?)\bFROM\b.*?(?:\bWHERE\b(.*))?$", _FLAGS)
_ASSIGNED = re.compile(r"""(?:^|,)\s*["`]?(\w+)["`]?\s*=""")
_PLAIN_INSERT = re.compile(r"\s*INSERT\s+INTO\b(?!.*\bON\s+(?:CONFLICT|DUPLICATE)\b)", _FLAGS)
_LOCKING = re.compile(r"\bFOR\s+(?:NO\s+KEY\s+)?(?:UPDATE|SHARE)\b", _FLAGS)
_TOTAL = re.compile(r"\b(?:count|sum)\s*\(", _FLAGS)
_EXISTENCE = re.compile(r"\s*SELECT\s+(?:1|\?)\s", _FLAGS)
_BY_PARENT = re.compile(r"\bWHERE\s+\S+_id\W*=\s*\S+\s*$", _FLAGS)
ELIDED = "…"
"""Stands for a long list of columns in the statements of some reports."""
_PLACEHOLDER = re.compile(r"\?|%s|%\(|\$\d|(?<!:):[a-z_]", _FLAGS)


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
            is_plain_read = _SELECT.match(read) and not _LOCKING.search(read)
            if reader == request and is_plain_read and written_tables(write):
                yield _Attempt(request, read_at, read, write_at, write)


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
        _PLAIN_INSERT.match(attempt.write) and _is_check(attempt.read)
        for attempt in (first, second)
    ):
        return CHECK_THEN_INSERT
    return _classify_updates(first, second)


def _is_check(read: str) -> bool:
    """Return whether a query tests for rows or counts them, rather than computing a next number."""
    if _TOTAL.search(read) or _EXISTENCE.match(read):
        return True
    may_hide_maximum = ELIDED in read and _BY_PARENT.search(read)
    return "where" in _words(read) and "max" not in _words(read) and not may_hide_maximum


def _classify_updates(first: _Attempt, second: _Attempt) -> Pattern | None:
    """Classify two read-then-UPDATE attempts on the same table, or return None if no pattern fits."""
    earlier, later = _UPDATE.match(first.write), _UPDATE.match(second.write)
    read = _SELECT.match(second.read)
    if earlier is None or later is None or read is None:
        return None
    columns = {*_ASSIGNED.findall(earlier[1].lower())} & {*_ASSIGNED.findall(later[1].lower())}
    is_literal = not _PLACEHOLDER.search(f"{earlier[2]} {later[2]}")
    is_same_row = is_literal and earlier[2] == later[2]
    is_total = bool(_TOTAL.search(read[1]))
    if not is_same_row and (is_total or is_literal):
        # Conditions on different columns may still select the same row.
        is_same_key = _shape(earlier[2] or "") == _shape(later[2] or "")
        return WRITE_SKEW if is_same_key and columns & _words(second.read) else None
    # A column that the UPDATE itself reads, in a new value or in its condition, is not overwritten blindly.
    blind = columns - _words(_ASSIGNED.sub(" ", later[1])) - _words(later[2] or "")
    stale = blind if "*" in read[1] or ELIDED in read[1] else blind & _words(read[1])
    reads_one_row = bool(read[2]) and not columns & _words(read[2])
    is_guarded = bool(columns & _words(later[2] or ""))
    return LOST_UPDATE if stale and not is_guarded and (is_same_row or reads_one_row) else None


def _words(sql: str) -> set[str]:
    """Return the names in a piece of SQL, without those of parameters and without strings."""
    return set(re.findall(r"\w+", re.sub(r"'[^']*'|%\(\w+\)s|:\w+", " ", sql.lower())))


def _shape(condition: str) -> set[str]:
    """Return the names in a WHERE condition, ignoring its numbers."""
    return {word for word in _words(condition) if not word.isdecimal()}
