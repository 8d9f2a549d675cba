"""Read and rewrite the few SQL statements whose text matters to demi's SQLite layer."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator

REDIRECT_FUNCTION = "demi_path"
"""The SQL function that maps a file name to the run's copy of that file. Its second argument says
whether the file is attached, or only written as a backup."""

_SPACE = r"\s|--[^\n]*(?:\n|\Z)|/\*.*?(?:\*/|\Z)"
_FIRST_KEYWORD = re.compile(rf"(?:{_SPACE}|[(;])*+(\w+)", re.S)
_TOKEN = re.compile(
    rf"""(?:{_SPACE})+|([xX]?'(?:[^']|'')*'|"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^\]]*\]|[?:@$]?\w+|.)""",
    re.S,
)
_IDENTIFIER = re.compile(r"""[^\W\d]\w*|["`\[].*""", re.S)
_LOCKING_BEGINS = {"IMMEDIATE", "EXCLUSIVE"}


def first_keyword(sql: str) -> str:
    """Return the first keyword of a statement in upper case, or "SQL" if it has none."""
    found = _FIRST_KEYWORD.match(sql)
    return found[1].upper() if found else "SQL"


def split_script(script: str) -> Iterator[str]:
    """Yield the statements of a script, without their semicolons."""
    statement = ""
    for part in script.split(";"):
        statement += part
        if sqlite3.complete_statement(statement + ";"):
            yield statement
            statement = ""
        else:  # the semicolon is inside a string, a comment or a trigger
            statement += ";"
    if statement.strip("; \t\r\n"):
        yield statement.removesuffix(";")


def _tokens(sql: str) -> list[re.Match[str]]:
    """Return the tokens of the first statement, without comments and semicolons."""
    tokens: list[re.Match[str]] = []
    for token in _TOKEN.finditer(sql):
        if token[1] == ";":
            if tokens:
                break
        elif token[1]:
            tokens.append(token)
    return tokens


def _unquote(token: str) -> str:
    """Remove the quotes or brackets from an SQL identifier or string."""
    quote = token[0]
    if quote == "[":
        return token[1:-1]
    return token[1:-1].replace(quote * 2, quote) if quote in "'\"`" else token


def takes_write_lock(begin: str) -> bool:
    """Return whether a BEGIN statement takes the write lock at once."""
    return any(token[1].upper() in _LOCKING_BEGINS for token in _tokens(begin)[1:2])


def is_busy_timeout(pragma: str) -> bool:
    """Return whether a PRAGMA statement reads or sets `busy_timeout`."""
    words = [_unquote(token[1]).lower() for token in _tokens(pragma)]
    return words[1:2] == ["busy_timeout"] or words[2:4] == [".", "busy_timeout"]


def sets_value(pragma: str) -> bool:
    """Return whether a PRAGMA statement has an argument."""
    return any(token[1] in "=(" for token in _tokens(pragma))


def redirect_file(sql: str) -> str | None:
    """Rewrite ATTACH or VACUUM INTO so that its file name passes through `REDIRECT_FUNCTION`.

    The name can be any expression, including a bound parameter, so only SQLite can compute it.
    A plain VACUUM is returned as it is. The result is None for a malformed statement.
    """
    tokens = _tokens(sql)
    words = [token[1].upper() for token in tokens]
    attaches = words[0] == "ATTACH"
    if attaches:
        start = 2 if words[1:2] == ["DATABASE"] else 1
    elif "INTO" in words:
        start = words.index("INTO") + 1
    else:
        return sql
    end = start
    depth = 0
    while end < len(words) and not (attaches and depth == 0 and words[end] == "AS"):
        depth += (words[end] == "(") - (words[end] == ")")
        if depth < 0:
            return None
        end += 1
    if end == start or depth:
        return None
    first = tokens[start].start()
    last = tokens[end - 1].end()
    name = sql[first:last]
    if attaches and end == start + 1 and _IDENTIFIER.fullmatch(name):
        # ATTACH reads a lone identifier as a string, but the argument of a function is a column.
        name = "'" + _unquote(name).replace("'", "''") + "'"
    return f"{sql[:first]} {REDIRECT_FUNCTION}({name}, {int(attaches)}) {sql[last:]}"
