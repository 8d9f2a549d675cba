"""Find the tables of one SQL statement with sqlglot, which is imported at the first use."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from importlib import import_module
from typing import Any

Tables = tuple[list[str], list[tuple[str, str]]]
"""The tables that are read, and the verb and the table of each write."""

_REWRITES = [
    (re.compile(pattern, re.IGNORECASE), replacement)
    for pattern, replacement in (
        # sqlglot does not know these forms, or takes the modifier for the table.
        (r"^DECLARE .*? CURSOR (?:WITH(?:OUT)? HOLD )?FOR ", ""),
        (r"^(INSERT|REPLACE|UPDATE|DELETE)(?: (?:LOW_PRIORITY|DELAYED|QUICK|IGNORE))+ ", r"\1 "),
        (r"^REPLACE ", "INSERT "),
        (r"\?\?|(?<!:):\?", "?"),
        # An ORM's list of columns names no table, and would take most of the time.
        (r"""\b(SELECT (?:DISTINCT )?)(?:["`]?\w+["`]?\.["`]?\w+["`]?(?: AS \S+)?, )+""", r"\1"),
    )
]
_DIALECTS = ("postgres", "mysql", "sqlite")
_BRACKETED_NAME = re.compile(r"[ .(]\[\w[^]]*]")
_SYSTEM_SCHEMAS = ("pg_catalog", "information_schema", "performance_schema")
_SYSTEM_TABLE = re.compile(r"pg_|sqlite_|dual$")


def load_parser() -> None:
    """Import sqlglot and its dialects now, before a test can replace the file system."""
    for dialect in _DIALECTS:
        import_module(f"sqlglot.dialects.{dialect}")


def parse_tables(text: str) -> Tables | None:
    """Return the tables of a statement whose values are question marks, or None if it is not understood."""
    import sqlglot
    from sqlglot import exp

    is_replace = text[:7].upper() == "REPLACE"
    for pattern, replacement in _REWRITES:
        text = pattern.sub(replacement, text)
    dialects = list(_DIALECTS)
    if "`" in text or _BRACKETED_NAME.search(text):
        dialects.insert(0, dialects.pop(1 if "`" in text else 2))
    # sqlglot warns of what it does not know, and the log belongs to the user's tests.
    logger = logging.getLogger("sqlglot")
    was_disabled = logger.disabled
    logger.disabled = True
    try:
        # A placeholder is not allowed wherever a value is, and PostgreSQL also has an operator `?`.
        for variant in (text, text.replace("?", "'0'")):
            for dialect in dialects:
                try:
                    tree = sqlglot.parse_one(variant, dialect=dialect)
                except Exception:  # It also fails with errors that are not its own.
                    continue
                if isinstance(tree, exp.Query | exp.Values | exp.Copy) or any(_targets(tree)):
                    return _tables_in(tree, is_replace)
    finally:
        logger.disabled = was_disabled
    return None


def _tables_in(tree: Any, is_replace: bool) -> Tables:
    """Return the tables of a syntax tree, without those of the system and of WITH clauses."""
    from sqlglot import exp

    targets = {id(table): verb for verb, table in _targets(tree)}
    temporary = {clause.alias.lower() for clause in tree.find_all(exp.CTE)}
    found: list[tuple[str, str]] = []
    for table in tree.find_all(exp.Table):
        name = table.name.lower()
        verb = targets.get(id(table), "")
        # These only refer to a table that the statement names elsewhere.
        is_reference = isinstance(table.parent, exp.Lock | exp.Into) or table.arg_key == "tables"
        is_system = table.db.lower() in _SYSTEM_SCHEMAS or _SYSTEM_TABLE.match(name)
        is_clause = name in temporary and not verb and not _is_inside_clause(table, name)
        if name and not (is_reference or is_system or is_clause):
            found.append((name, verb))
    found.sort()
    return (
        [name for name, verb in found if verb in ("", "DELETE")],
        [("REPLACE" if is_replace else verb, name) for name, verb in found if verb],
    )


def _is_inside_clause(table: Any, name: str) -> bool:
    """Return whether a table is read by the WITH clause that hides it under the same name."""
    from sqlglot import exp

    clause = table.find_ancestor(exp.CTE)
    return bool(clause and clause.alias.lower() == name and not clause.parent.args.get("recursive"))


def _targets(tree: Any) -> Iterator[tuple[str, Any]]:
    """Yield the verb and the node of each table that a statement writes."""
    from sqlglot import exp

    if isinstance(tree, exp.TruncateTable):
        yield from (("TRUNCATE", table) for table in tree.expressions)
    for node in tree.find_all(exp.Insert, exp.Update, exp.Delete, exp.Merge, exp.Copy):
        target = node.this.this if isinstance(node.this, exp.Schema) else node.this
        is_export = isinstance(node, exp.Copy) and not node.args.get("kind")
        if not isinstance(target, exp.Table) or is_export:
            continue
        # MySQL changes any table of a join: those that DELETE lists, or whose columns UPDATE sets.
        joined = [target, *(join.this for join in target.args.get("joins") or ())]
        listed = {table.name for table in node.args.get("tables") or ()}
        if isinstance(node, exp.Update):
            listed = {getattr(assignment.this, "table", "") for assignment in node.expressions}
        chosen = [table for table in joined if table.alias_or_name in listed or "" in listed]
        yield from ((node.key.upper(), table) for table in chosen or joined)
