"""Recognize MySQL statements that could act outside the default database of their connection.

Where an account confines the connection, this only gives a clearer reason. Elsewhere it is the only
protection, so it refuses whatever it cannot judge.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from itertools import pairwise

LOCAL_ENGINES = ("innodb", "myisam", "aria", "memory", "csv", "archive", "blackhole", "rocksdb")
"""The storage engines that keep a table's rows in that table. Others refer to tables or files."""

_TOKEN = r"""(?P<comment>/\*M?!\d*|/\*.*?\*/|(?:--(?=\s)|\#)[^\n]*)|(?P<string>'(?:{string})*')
    |`(?P<ticked>(?:[^`]|``)*)`|"(?P<quoted>(?:{quoted})*)"|(?P<word>[\w$]+)|\S"""
_LEXERS = [
    re.compile(_TOKEN.format(string=string, quoted=quoted), re.VERBOSE | re.DOTALL)
    # The session's SQL mode decides whether a backslash escapes, in either kind of quotes.
    for string, quoted in (
        (r"[^'\\]|\\.", r'[^"\\]|\\.'),
        (r"[^'\\]|\\.", '[^"]'),
        ("[^']", '[^"]'),
    )
]
_LOCAL_STATEMENT = re.compile(
    r"(\( )*(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|CALL|DO|TRUNCATE|BEGIN|COMMIT"
    r"|START TRANSACTION|ROLLBACK|SAVEPOINT|RELEASE|SET|SHOW|DESC|DESCRIBE|EXPLAIN|LOCK|UNLOCK"
    r"|PREPARE|EXECUTE|DEALLOCATE|(CREATE|ALTER|DROP) (TEMPORARY |UNIQUE )?(TABLE|INDEX))\b|$"
)
_OUTSIDE = re.compile(
    r"(?<!\. )\b(USE (?!INDEX|KEY)|GRANT\b|REVOKE\b|KILL\b|PURGE\b|INTO (OUT|DUMP)FILE\b"
    r"|(CREATE|ALTER|DROP|RENAME) (OR REPLACE )?(DATABASE|SCHEMA|USER|ROLE|SERVER|TABLESPACE)\b"
    r"|(UN)?INSTALL (PLUGIN|SONAME|COMPONENT)|CHANGE (MASTER|REPLICATION)|XA PREPARE"
    r"|(RESET|START|STOP) (MASTER|SLAVE|REPLICA|PERSIST|BINARY)\b|SET DEFAULT ROLE"
    r"|SET PASSWORD FOR|SET STATEMENT)"
    r"|(^|; |BEGIN |THEN |ELSE )SET PASSWORD =|\bSET ([^;]* )?(GLOBAL|PERSIST\w*) [\w?]"
    r"|(SET|,) @ @ (GLOBAL|PERSIST\w*) \. \S+ (: )?="
    rf"|\bTABLE [^;]*\bENGINE = (?!({'|'.join(LOCAL_ENGINES).upper()})\b)\S+"
)
_DYNAMIC = re.compile(r"\bPREPARE \S+ FROM\b|\bEXECUTE IMMEDIATE\b")


def find_outside_effect(sql: str, databases: Collection[str], is_definition: bool = False) -> str:
    """Return how SQL could act on the server or on one of these databases, or "" if it cannot.

    Args:
        sql: What a client sends in one call, or with `is_definition` a CREATE statement of the schema.
        databases: The other databases that the connection has rights on.
        is_definition: Whether semicolons separate the statements of a routine's body.
    """
    names = {name.casefold(): name for name in databases}
    for lexer in _LEXERS if "\\" in sql else _LEXERS[:1]:
        tokens = list(_tokens(lexer, sql))
        for (_, name), (following, _) in pairwise(tokens):
            if following == "." and name.casefold() in names:
                return f"names the database {names[name.casefold()]}"
        text = " ".join(keyword for keyword, _ in tokens)
        if found := _OUTSIDE.search(text):
            return f"uses {' '.join(found[0].strip('; ,').split()[:2])}"
        if names and _DYNAMIC.search(text):
            return "builds SQL on the server, which could name any database"
        for statement in () if is_definition else map(str.strip, text.split(";")):
            if not _LOCAL_STATEMENT.match(statement):
                return f"uses {' '.join(statement.split()[:2])}"
    return ""


def _tokens(lexer: re.Pattern[str], sql: str) -> Iterator[tuple[str, str]]:
    """Yield each token as a keyword, with `?` for anything quoted, and as the name that it may be."""
    # The server executes what is in a comment with an exclamation mark, so only its marks are dropped.
    is_in_code_comment = False
    position = 0
    while found := lexer.search(sql, position):
        position = found.end()
        if is_in_code_comment and sql.startswith("*/", found.start()):
            is_in_code_comment = False
            position = found.start() + 2
        elif found["comment"]:
            is_in_code_comment |= found[0].startswith(("/*!", "/*M!"))
        elif found.lastgroup in ("string", "ticked", "quoted"):
            yield "?", (found["ticked"] or found["quoted"] or "").replace("``", "`")
        else:
            yield found[0].upper(), found["word"] or ""
