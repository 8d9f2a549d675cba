"""Read from an SQL statement or a Redis command which tables it reads, writes and locks.

The result only guides the search and labels events. Verdicts come from the rows that really changed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

ANY_TABLE = "*"
"""Stands for a lock or a write that cannot be attributed to a table."""
MAX_TEXT_LENGTH = 300
TRANSACTION_ENDS = ("COMMIT", "ROLLBACK")

_NAME = r"""(?:["`]?\w+["`]?\.)?(?:["`]([^"`]+)["`]|(\w+))"""
_WRITE = re.compile(
    r"\b(?:(INSERT|REPLACE|MERGE)\s+(?:OR\s+\w+\s+|IGNORE\s+)?INTO|(DELETE)\s+(?:\S+\s+)?FROM"
    r"|(?<!FOR )(?<!KEY )(?<!DO )(?<!THEN )(UPDATE)(?:\s+OR\s+\w+)?|^(TRUNCATE)(?:\s+TABLE)?)"
    r"\s+(?:ONLY\s+)?" + _NAME,
    re.IGNORECASE,
)
_READ = re.compile(
    r"\b(?:FROM|JOIN)\s+\(*" + _NAME + r"((?:(?:\s+AS)?(?:\s+\w+)?, [\w\"`.]+)*)", re.I
)
_COMMENT_OR_VALUE = re.compile(
    r"""("[^"]*"|`[^`]*`)|(--[^\n]*|/\*.*?\*/)"""
    r"""|(?:\b[EXB]|\b_binary ?)?'(?:[^'\\]|''|\\'(?![\s,)]|$)|\\\\|\\)*'"""
    r"|\$\d+|%s|%\(\w+\)s|(?<![\w.])-?\d+(?:\.\d+)?(?:e[+-]?\d+)?\b",
    re.IGNORECASE | re.DOTALL,
)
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
        if ANY_TABLE in self.locks | other.locks:
            return bool(self.tables and other.tables)
        return bool(self.locks & other.tables or other.locks & self.tables)


@lru_cache(maxsize=4096)
def parse_sql(sql: str) -> Statement:
    """Describe one SQL statement of SQLite, PostgreSQL or MySQL."""
    text = _COMMENT_OR_VALUE.sub(lambda found: found[1] or (" " if found[2] else "?"), sql)
    text = " ".join(text.split()).rstrip("; ")
    verb = text.lstrip("( ").partition(" ")[0].upper()
    if verb in (*TRANSACTION_ENDS, "END", "ABORT"):
        if re.search(r"\bTO\b", text, re.IGNORECASE):
            return Statement("SAVEPOINT", "ROLLBACK TO SAVEPOINT")
        verb = "COMMIT" if verb in ("COMMIT", "END") else "ROLLBACK"
        return Statement(verb, verb)
    if verb in ("SET", "SHOW", "PRAGMA", "CREATE", "ALTER", "DROP") or _CATALOG.search(text):
        return Statement(verb, _shorten(text))
    written = list(_WRITE.finditer(text))
    writes = [(found[5] or found[6]).lower() for found in written]
    if written:
        verb = next(word for word in written[0].groups()[:4] if word).upper()
    elif verb in ("CALL", "DO"):
        writes = [ANY_TABLE]
    reads = _read_tables(text)
    locks = {*writes, *(reads if _ROW_LOCK.search(text) else ())}
    if _OTHER_LOCK.search(text):
        locks.add(ANY_TABLE)
    table = next((name for name in (*writes, *reads) if name != ANY_TABLE), "")
    return Statement(
        verb, _shorten(text), table, frozenset(reads), frozenset(writes), frozenset(locks)
    )


def _read_tables(text: str) -> list[str]:
    """Return the names of the tables in the FROM and JOIN clauses of a statement."""
    names = []
    for found in _READ.finditer(re.sub(r"FROM \(+SELECT", "SELECT", text, flags=re.IGNORECASE)):
        names.append(found[1] or found[2])
        names += [
            name.split(".")[-1].strip('"`') for name in re.findall(r", (\S+?)(?=[ ,]|$)", found[3])
        ]
    return [name.lower() for name in names if name.upper() != "SELECT"]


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
    reads, writes, texts = [], [], []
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
