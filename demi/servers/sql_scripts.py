"""Divide an SQL script into its statements, for servers that take one statement at a time while they create
their data folder.

A semicolon ends nothing inside a comment, a quoted text or the body of a function.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

_POSTGRES_TOKEN = re.compile(
    r"""--[^\n]*|/\*|[eE]'(?:[^'\\]|\\.)*(?:''(?:[^'\\]|\\.)*)*'|'[^']*'|"[^"]*"
    |(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)|\w[\w$]*|\S""",
    re.S | re.X,
)
_COMMENT_MARK = re.compile(r"/\*|\*/")
_MYSQL_TOKEN = re.compile(
    r"""(?P<comment>(?:\#|--(?=\s|$))[^\n]*|/\*(?!M?!).*?\*/)
    |(?P<text>'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|`[^`]*`|\w+|.""",
    re.S | re.X,
)
_DELIMITER = re.compile(r"delimiter[ \t]+(\S+)", re.I)


def postgres_statements(script: str) -> Iterator[str]:
    """Yield the statements of a script for PostgreSQL as they are written, without their semicolons."""
    start = position = depth = blocks = 0
    last = ""
    while found := _POSTGRES_TOKEN.search(script, position):
        token = found[0].lower()
        position = found.end()
        if token.startswith("--"):
            continue
        if token == "/*":
            if (position := _end_of_comment(script, position)) >= 0:
                continue
            last = token  # The server will say that the comment has no end.
            break
        if token == ";" and not (depth or blocks):
            if last:
                yield script[start : found.start()]
            start = position
            last = ""
            continue
        depth += (token == "(") - (
            token == ")" and depth > 0
        )  # The actions of a rule are in brackets.
        if (last, token) == ("begin", "atomic") or (blocks and token == "case"):
            blocks += 1
        elif blocks and token == "end":
            blocks -= 1
        last = token
    if last:
        yield script[start:]


def _end_of_comment(script: str, position: int) -> int:
    """Return where the comment ends that begins before `position`, or -1. PostgreSQL's comments nest."""
    depth = 1
    for mark in _COMMENT_MARK.finditer(script, position):
        depth += 1 if mark[0] == "/*" else -1
        if not depth:
            return mark.end()
    return -1


def mysql_statements(script: str) -> Iterator[tuple[str, str]]:
    """Yield each statement of a script for MySQL or MariaDB as one line without comments, with its
    delimiter. As in the `mysql` client, a line `DELIMITER //` changes that.
    """
    delimiter = ";"
    position = 0
    line = list[str]()
    while found := _MYSQL_TOKEN.match(script, position):
        if not line and (command := _DELIMITER.match(script, position)):
            delimiter = command[1]
            position = command.end()
        elif script.startswith(delimiter, position):
            if line:
                yield "".join(line).rstrip(), delimiter
            position = position + len(delimiter)
            line = []
        else:
            position = found.end()
            if found["text"]:
                line.append(re.sub(r"\\?\n|(\\.)", lambda part: part[1] or r"\n", found[0]))
            elif not (found["comment"] or found[0].isspace()):
                line.append(found[0])
            elif line and line[-1] != " ":
                line.append(" ")
    if line:
        yield "".join(line).rstrip(), delimiter
