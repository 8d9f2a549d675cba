"""Follow a statement through views, functions, triggers and rules to the tables behind them."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from demi.databases.model import SchemaObject
from demi.databases.sql_keywords import guess_calls, guess_writes
from demi.databases.statements import ANY_TABLE, Statement

_RELATIONS = ("table", "view", "materialized view", "foreign table", "sequence")
_ROUTINES = ("function", "procedure")
_WRITE_KEYWORD = re.compile(
    r"(?<!FOR )(?<!KEY )\b(INSERT|UPDATE|DELETE|MERGE|TRUNCATE|REFRESH|REPLACE INTO)\b", re.I
)
_OPAQUE = re.compile(
    r"\bEXECUTE\b(?! (FUNCTION|PROCEDURE)\b)|\n LANGUAGE (?!(sql|plpgsql)\b)", re.I
)
_READ_ONLY = re.compile(r"\n LANGUAGE \w+\n (STABLE|IMMUTABLE)\b")


class Catalog:
    """The objects of a schema, by the names under which statements use them.

    A definition counts as using every table whose name occurs in it. That may be too many, which costs
    schedules but hides no race.
    """

    def __init__(self, objects: Iterable[SchemaObject] = ()) -> None:
        self._relations: set[str] = set()
        self._behind: defaultdict[str, list[str]] = defaultdict(list)
        """The definitions of a view, or the names of a table's partitions."""
        self._routines: defaultdict[str, list[str]] = defaultdict(list)
        self._on_write: defaultdict[str, list[str]] = defaultdict(list)
        self._resolved: dict[tuple[Statement, frozenset[str]], Statement] = {}
        for entry in objects:
            name = entry.used_as.lower()
            if entry.kind in _RELATIONS:
                self._relations.add(name)
            if entry.kind in ("view", "partition"):
                self._behind[name].append(entry.definition)
            elif entry.kind in _ROUTINES:
                self._routines[name].append(entry.definition)
            elif entry.kind in ("trigger", "rule"):
                self._on_write[name].append(entry.definition)
        self.has_indirect_writes = bool(self._behind or self._routines or self._on_write)

    def resolve(self, statement: Statement) -> Statement:
        """Return a statement with all the tables and functions that it uses indirectly."""
        key = statement, statement.calls
        if key not in self._resolved:
            self._resolved[key] = self._follow(statement)
        return self._resolved[key]

    def _follow(self, statement: Statement) -> Statement:
        """Collect what a statement reads, writes and calls, until its definitions add nothing."""
        used: set[tuple[str, str]] = set()
        pending = [
            *(("read", name) for name in statement.reads),
            *(("write", name) for name in statement.writes),
            *(("call", name) for name in statement.calls),
        ]
        while pending:
            if (use := pending.pop()) not in used:
                used.add(use)
                pending += self._consequences(*use)
        reads, writes, calls = (
            frozenset(name for how, name in used if how == wanted)
            for wanted in ("read", "write", "call")
        )
        locks = statement.locks | writes
        if statement.locks & statement.reads - statement.writes:  # FOR UPDATE, perhaps of a view
            locks |= reads
        table = statement.table
        if not table or table in self._behind:
            stored = sorted((writes or reads) - self._behind.keys() - {ANY_TABLE})
            table = stored[0] if len(stored) == 1 or (stored and not table) else table
        return replace(statement, table=table, reads=reads, writes=writes, locks=locks, calls=calls)

    def _consequences(self, how: str, name: str) -> list[tuple[str, str]]:
        """Return the further uses that follow directly from reading, writing or calling a name."""
        if how == "call":
            return [use for text in self._routines.get(name, ()) for use in self._uses(text, True)]
        if name == ANY_TABLE:
            return [("read", table) for table in self._relations if how == "read"]
        behind = [use for text in self._behind.get(name, ()) for use in self._uses(text, False)]
        if how == "read":
            return behind
        return [
            *(("write" if kind == "read" else kind, other) for kind, other in behind),
            *(use for text in self._on_write.get(name, ()) for use in self._uses(text, False)),
        ]

    def _uses(self, definition: str, is_routine: bool) -> list[tuple[str, str]]:
        """Return what the text of a definition reads, writes and calls."""
        words = {*re.findall(r"\w+", definition.lower())}
        words |= {*re.findall(r'(?<=["`])[^"`]+(?=["`])', definition.lower())}
        written = {table for _, table in guess_writes(definition)} & self._relations
        uses = [
            *(("read", name) for name in words & self._relations),
            *(("write", name) for name in written),
            *(("call", name) for name in guess_calls(definition)),
        ]
        has_unknown_write = is_routine and not written and _WRITE_KEYWORD.search(definition)
        if has_unknown_write or _OPAQUE.search(definition):
            uses.append(("read" if _READ_ONLY.search(definition) else "write", ANY_TABLE))
        return uses
