"""Read from an SQL statement or a Redis command which tables it reads, writes and locks.

The result guides the search and labels events. Verdicts come from the rows that really changed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache

from demi.databases.sql_keywords import guess_calls, guess_reads, guess_writes
from demi.databases.sql_parser import parse_tables

ANY_TABLE = "*"
"""Stands for a read, a write or a lock that cannot be attributed to a table."""
MAX_TEXT_LENGTH = 300
TRANSACTION_ENDS = ("COMMIT", "ROLLBACK")

_DEFINITIONS = ("SET", "SHOW", "PRAGMA", "CREATE", "ALTER", "DROP")
_WITHOUT_ROWS = (
    *("", "BEGIN", "START", "SAVEPOINT", "RELEASE", "LOCK", "UNLOCK", "RESET", "DISCARD", "USE"),
    *("DEALLOCATE", "FETCH", "MOVE", "CLOSE", "LISTEN", "UNLISTEN", "NOTIFY", "DESCRIBE", "DESC"),
    *("ANALYZE", "VACUUM", "COMMENT", "GRANT", "REVOKE"),
)
_QUERIES = ("SELECT", "WITH", "VALUES", "DECLARE", "EXPLAIN")
_COMMENT_OR_VALUE = re.compile(
    r"""("[^"]*"|`[^`]*`)|(--[^\n]*|/\*.*?\*/)"""
    r"""|(?:\b[EXB]|\b_binary ?)?'(?:[^'\\]|''|\\'(?![\s,)]|$)|\\\\|\\)*'"""
    r"|\$\d+|%s|%\(\w+\)s|(?<![\w.])-?\d+(?:\.\d+)?(?:e[+-]?\d+)?\b",
    re.IGNORECASE | re.DOTALL,
)
_PARAMETER = re.compile(r"('[^']*')|\$\d+|%s|%\(\w+\)s|(?<!:):[a-zA-Z_]\w*")
_ROW_LOCK = re.compile(r"\bFOR (NO KEY |KEY )?(UPDATE|SHARE)\b|\bLOCK IN SHARE MODE", re.I)
_OTHER_LOCK = re.compile(
    r"^LOCK\b|^BEGIN (IMMEDIATE|EXCLUSIVE)|advisory_\w*lock|\b(GET|RELEASE)_LOCK", re.I
)
_CATALOG = re.compile(
    r"\b(pg_catalog|pg_type|information_schema|sqlite_master|sqlite_schema)\b", re.I
)
_SELECT_LIST = re.compile(
    r"\b(SELECT|RETURNING) (?:(?!\bFROM\b|\bSELECT\b).){60,}?( FROM\b|$)", re.I
)


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement without its values, which often differ between runs."""

    verb: str
    text: str
    table: str = ""
    """The table that the statement is mainly about."""
    reads: frozenset[str] = frozenset()
    writes: frozenset[str] = frozenset()
    locks: frozenset[str] = frozenset()
    """The tables that it writes or locks."""
    calls: frozenset[str] = field(default=frozenset(), compare=False, repr=False)
    """The names that may be those of functions which it calls."""

    @property
    def label(self) -> str:
        """The verb and the table, without the characters that event ids reserve."""
        return "".join(
            c for c in f"{self.verb} {self.table}".strip() if c.isprintable() and c != "#"
        )

    @property
    def tables(self) -> frozenset[str]:
        """All tables that it reads, writes or locks."""
        return self.reads | self.locks

    @property
    def ends_transaction(self) -> bool:
        """Whether the statement ends a transaction."""
        return self.verb in TRANSACTION_ENDS

    def conflicts_with(self, other: Statement) -> bool:
        """Return whether the order of the two statements can matter."""
        if ANY_TABLE in self.tables | other.tables:
            return bool(self.tables and other.tables and self.locks | other.locks)
        return bool(self.locks & other.tables or other.locks & self.tables)


@lru_cache(maxsize=4096)
def parse_sql(sql: str) -> Statement:
    """Describe what SQLite, PostgreSQL or MySQL is sent in one call: a statement, or several.

    A statement that cannot be parsed touches `ANY_TABLE`.
    """
    return _parse_text(_without_values(sql))


def written_tables(sql: str) -> set[str]:
    """Return the tables that a statement names as written, in lower case and without their schema."""
    return {*parse_sql(sql).writes} - {ANY_TABLE}


def read_tables(sql: str) -> set[str]:
    """Return the tables that a statement names and only reads."""
    statement = parse_sql(sql)
    return {*statement.reads} - statement.writes - {ANY_TABLE}


def with_question_marks(sql: str) -> str:
    """Return SQL with a question mark for each parameter, however its driver spells those."""
    return _PARAMETER.sub(lambda found: found[1] or "?", sql)


def _without_values(sql: str) -> str:
    """Return SQL on one line, without comments, and with a question mark for each value."""
    text = _COMMENT_OR_VALUE.sub(lambda found: found[1] or (" " if found[2] else "?"), sql)
    return " ".join(text.split()).rstrip("; ")


@lru_cache(maxsize=4096)
def _parse_text(text: str) -> Statement:
    """Describe SQL without values, of which an application has few kinds."""
    pieces = re.findall(r'(?:"[^"]*"|`[^`]*`|[^;])+', text) or [""]
    parts = [_parse_statement(piece.strip()) for piece in pieces]
    main = max(
        parts, key=lambda part: (bool(part.writes), bool(part.tables), part.verb in _QUERIES)
    )
    if not main.tables:
        return replace(main, calls=guess_calls(text) if main.verb in _QUERIES else frozenset())
    return Statement(
        main.verb,
        _shorten(text),
        main.table,
        frozenset().union(*(part.reads for part in parts)),
        frozenset().union(*(part.writes for part in parts)),
        frozenset().union(*(part.locks for part in parts)),
        guess_calls(text),
    )


def _parse_statement(text: str) -> Statement:
    """Describe a single statement without values."""
    verb = _first_word(text)
    if plain := _describe_control(verb, text):
        return plain
    if verb in _WITHOUT_ROWS:
        return _describe(verb, text, [], [])
    reads = guess_reads(text)
    writes = guess_writes(text)
    if tables := parse_tables(text):
        # The first table labels events, so their order must not depend on the parser's version.
        named = [*(table for _, table in writes), *reads]
        reads = sorted(tables[0], key=lambda table: [*named, table].index(table))
        writes = sorted(tables[1], key=lambda write: [*named, write[1]].index(write[1]))
        return _describe(verb, text, reads, writes)
    if verb not in _QUERIES or writes:
        return _describe(verb, text, reads, [*writes, (verb, ANY_TABLE)])
    # Drivers look up types with long queries, which are no part of the application.
    return _describe(verb, text, [] if _CATALOG.search(text) else [*reads, ANY_TABLE], [])


@lru_cache(maxsize=4096)
def guess_sql(sql: str) -> Statement:
    """Describe a statement by its keywords alone, which is much faster than parsing it."""
    text = _without_values(sql)
    verb = _first_word(text)
    if plain := _describe_control(verb, text):
        return plain
    if _CATALOG.search(text):
        return Statement(verb, _shorten(text))
    unknown = [(verb, ANY_TABLE)] if verb in ("CALL", "DO") else []
    return _describe(verb, text, guess_reads(text), guess_writes(text) or unknown)


def _first_word(text: str) -> str:
    """Return the keyword with which a statement begins."""
    return text.lstrip("( ").partition(" ")[0].upper()


def _describe_control(verb: str, text: str) -> Statement | None:
    """Describe the end of a transaction, a setting or a definition. Return None for anything else."""
    if verb in (*TRANSACTION_ENDS, "END", "ABORT"):
        if re.search(r"\bTO\b", text, re.IGNORECASE):
            return Statement("SAVEPOINT", "ROLLBACK TO SAVEPOINT")
        verb = "COMMIT" if verb in ("COMMIT", "END") else "ROLLBACK"
        return Statement(verb, verb)
    return Statement(verb, _shorten(text)) if verb in _DEFINITIONS else None


def _describe(
    verb: str, text: str, reads: Sequence[str], writes: Sequence[tuple[str, str]]
) -> Statement:
    """Return the statement that reads these tables, and writes those with the given verbs."""
    written = [table for _, table in writes]
    locks = {*written, *(reads if _ROW_LOCK.search(text) else ())}
    if _OTHER_LOCK.search(text):
        locks.add(ANY_TABLE)
    return Statement(
        writes[0][0] if writes else verb,
        _shorten(text),
        next((name for name in (*written, *reads) if name != ANY_TABLE), ""),
        frozenset(reads),
        frozenset(written),
        frozenset(locks),
    )


def _shorten(text: str) -> str:
    """Shorten SQL for display: drop quotes, long column lists and the middle of a long statement."""
    text = re.sub(r'["`]', "", text)
    text = _SELECT_LIST.sub(r"\1 …\2", re.sub(r"\?(?:::\w+)?(?:, ?\?(?:::\w+)?)+", "?, …", text))
    if len(text) <= MAX_TEXT_LENGTH:
        return text
    return f"{text[: MAX_TEXT_LENGTH // 2]} … {text[-MAX_TEXT_LENGTH // 2 :]}"


_REDIS_WITHOUT_KEY = re.compile(
    "HELLO|AUTH|SELECT|CLIENT|PING|ECHO|INFO|COMMAND|CONFIG|SCRIPT|QUIT|RESET|TIME|MULTI|EXEC|DISCARD"
    "|UNWATCH|P?(UN)?SUBSCRIBE|PUBLISH"
)
_REDIS_READ = re.compile(
    "[HM]?GET|HMGET|HGETALL|GETRANGE|GETBIT|H?EXISTS|TYPE|P?TTL|(STR|[HLX])LEN|[LXZ](REV)?RANGE.*|LINDEX"
    "|H?KEYS|HVALS|[HSZ]?SCAN|[SZ]CARD|SM?ISMEMBER|SMEMBERS|ZM?SCORE|Z(REV)?RANK|(Z|PF|BIT)COUNT|XREAD|WATCH"
)


def redis_table(key: str) -> str:
    """Return the pattern of a key, such as `cart:N`. Keys of one pattern are treated as one table."""
    return re.sub(r"[\w-]*\d[\w-]*|[\w-]{24,}", "N", key).lower()[:60]


def parse_redis(commands: Sequence[Sequence[str]]) -> Statement:
    """Describe one Redis command, or all commands of a MULTI block."""
    reads = []
    writes = []
    texts = []
    for name, *arguments in commands:
        verb = name.upper()
        keys = arguments[:1]
        if _REDIS_WITHOUT_KEY.fullmatch(verb):
            keys = []
        elif verb.startswith(("EVAL", "FCALL")):
            count = int(arguments[1]) if arguments[1:] and arguments[1].isdecimal() else 0
            keys = arguments[2 : 2 + count]
        elif verb in ("DEL", "UNLINK", "MGET", "EXISTS", "WATCH"):
            keys = arguments
        tables = [redis_table(key) for key in keys]
        if _REDIS_READ.fullmatch(verb):
            reads += tables
        else:
            writes += tables
        texts.append(" ".join([verb, *tables]))
    return Statement(
        verb=commands[0][0].upper(),
        text="; ".join(texts)[:MAX_TEXT_LENGTH],
        table=next(iter([*writes, *reads]), ""),
        reads=frozenset(reads),
        writes=frozenset(writes),
        locks=frozenset(writes),
    )
