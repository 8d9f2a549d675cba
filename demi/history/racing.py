"""Find the statements that race in a concurrent run, and name a race by its source lines."""

from __future__ import annotations

import linecache
import re
from collections.abc import Collection, Sequence
from zlib import crc32

from demi.history.serial import Statement

_NAME = r"""((?:["`\[]?\w+["`\]]?\.)*["`\[]?\w+)"""
_WRITTEN = re.compile(
    rf"\b(?:(?:INSERT|REPLACE|MERGE)(?:\s+OR\s+\w+|\s+IGNORE)?\s+INTO|DELETE\s+FROM"
    rf"|(?<!FOR )(?<!DO )(?<!KEY )UPDATE(?:\s+OR\s+\w+)?)\s+{_NAME}",
    re.I,
)
_READ = re.compile(rf"\b(?:FROM|JOIN)\s+{_NAME}", re.I)
_DEFINITION = re.compile(r"(\s*)(?:async\s+)?def\s+(\w+)")


def written_tables(sql: str) -> set[str]:
    """Return the tables that a statement writes, in lower case and without their schema."""
    return set(map(_plain_name, _WRITTEN.findall(sql)))


def read_tables(sql: str) -> set[str]:
    """Return the tables that a statement only reads."""
    return set(map(_plain_name, _READ.findall(sql))) - written_tables(sql)


def _plain_name(name: str) -> str:
    """Return a table name in lower case, without its schema and quotes."""
    return name.rpartition(".")[2].strip('"`[]').lower()


def find_racing(statements: Sequence[Statement], tables: Collection[str] = ()) -> list[Statement]:
    """Return the statements that conflict with another request's, in the order of execution.

    Args:
        statements: The statements of all concurrent requests.
        tables: The tables known to be wrong. If the requests conflict on some of them, the other
            conflicts are left out.
    """
    accesses = [(read_tables(entry.sql), written_tables(entry.sql)) for entry in statements]
    readers: dict[str, set[int]] = {}
    writers: dict[str, set[int]] = {}
    for statement, (read, written) in zip(statements, accesses, strict=True):
        for users, names in ((readers, read), (writers, written)):
            for name in names:
                users.setdefault(name, set()).add(statement.request)
    shared = {name for name in writers if len(writers[name] | readers.get(name, set())) > 1}
    # Two blind writes rarely are the race, if there is also a read that a write makes stale.
    read_and_written = shared & readers.keys()
    wrong = shared & set(map(_plain_name, tables))
    chosen = (wrong & read_and_written) or (wrong | read_and_written) or shared
    return [
        statement
        for statement, (read, written) in zip(statements, accesses, strict=True)
        if (read | written) & chosen
    ]


def name_sources(sources: Collection[str]) -> str:
    """Name source lines by their functions and a digest of their text, as in `buy:5f21`.

    Unlike line numbers, this name survives edits elsewhere in the file.
    """
    functions, texts = set(), set()
    for source in sources:
        path, _, number = source.rpartition(":")
        linecache.checkcache(path)
        lines = linecache.getlines(path)[: int(number)] if number.isdecimal() else []
        functions.add(_enclosing_function(lines) or path or source)
        texts.add(lines[-1].strip() if lines else source)
    return f"{'+'.join(sorted(functions))}:{crc32(repr(sorted(texts)).encode()) & 0xFFFF:04x}"


def _enclosing_function(lines: Sequence[str]) -> str:
    """Return the name of the function that contains the last of the lines."""
    indent = len(lines[-1]) - len(lines[-1].lstrip()) if lines else 0
    for line in reversed(lines):
        definition = _DEFINITION.match(line)
        if definition and len(definition[1]) < indent:
            return definition[2]
    return ""
