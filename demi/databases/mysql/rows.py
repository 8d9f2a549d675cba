"""Save, read and restore the rows of MariaDB through its command-line client."""

from __future__ import annotations

import json
from typing import Any

from demi.databases.mysql.restore import SavedTable, refill
from demi.databases.mysql.snapshot import quote
from demi.databases.rows import DONE, KEPT, Ask

# JSON aggregates are cut at this length, by default at 1 MB, which would hide rows.
_NO_TRUNCATION = "set group_concat_max_len = 1073741824"
_TABLES = """
select json_array(table_name, table_type, auto_increment) from information_schema.tables
where table_schema = database() and table_type <> 'VIEW' order by table_name
"""
_COLUMNS = """
select json_array(table_name, column_name, data_type) from information_schema.columns
where table_schema = database() and is_generated = 'NEVER' order by table_name, ordinal_position
"""
_TRIGGERS = """
select json_array(trigger_name, action_timing, event_manipulation, event_object_table, action_statement)
from information_schema.triggers where trigger_schema = database() order by action_order, trigger_name
"""
_BINARY_TYPES = {
    *("binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "vector"),
    *("geometry", "point", "linestring", "polygon", "geometrycollection"),
    *("multipoint", "multilinestring", "multipolygon"),
}


def _one_message(*statements: str) -> str:
    """Join statements so that the client sends them in one message, which ends at `//`."""
    return "; ".join([*statements, f"select '{DONE}'"]) + " //"


def _text(text: str) -> str:
    """Return a string literal in hexadecimal, which needs no escaping in any SQL mode."""
    return f"_utf8mb4 x'{text.encode().hex()}'"


def _as_json_value(column: str, data_type: str) -> str:
    """Return an expression that shows a column without loss, since JSON cannot hold raw bytes."""
    if data_type == "bit":
        return f"{quote(column)} + 0"
    return f"hex({quote(column)})" if data_type in _BINARY_TYPES else quote(column)


class MariadbRows:
    """The tables and sequences of one MariaDB database."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        """Use `ask` to send SQL to the server, and keep the saved copy in the database named `place`."""
        self._ask = ask
        self._place = place
        self.question = _one_message("select '{}'")
        self.limits: list[str] = []
        self._restore_statements: list[str] = []
        self._known_tables: set[str] = set()

    def keep(self) -> None:
        """Copy all rows into a database of their own."""
        columns: dict[str, dict[str, str]] = {}
        for table, column, data_type in self._query(_COLUMNS):
            columns.setdefault(table, {})[column] = data_type
        save = [f"drop database if exists {self._place}", f"create database {self._place}"]
        tables = []
        sequences = {}
        reads = []
        for name, table_type, next_id in self._query(_TABLES):
            self._known_tables.add(name)
            table = quote(name)
            if table_type == "SEQUENCE":
                # Only drawing a number tells which is next, since a sequence caches a thousand.
                ((number,),) = self._query(f"select json_array(nextval({table}))")
                sequences[name] = number
                continue
            copy = f"{self._place}.{table}"
            listed = ", ".join(map(quote, columns[name]))
            save.append(f"create table {copy} as select {listed} from {table}")
            source = f"select {listed} from {copy}"
            is_versioned = table_type == "SYSTEM VERSIONED"
            tables.append(SavedTable(name, [*columns[name]], source, next_id, is_versioned))
            pairs = ", ".join(
                f"{_text(column)}, {_as_json_value(column, data_type)}"
                for column, data_type in columns[name].items()
            )
            reads.append(
                f"{_text(name)}, (select json_arrayagg(json_object({pairs})) from {table})"
            )
        self._ask(_one_message(*save, *refill((), sequences, ())))
        triggers = self._query(_TRIGGERS)
        self._restore_statements = [*refill(tables, sequences, [name for name, *_ in triggers])]
        for name, timing, event, table, body in triggers:
            head = f"create trigger {quote(name)} {timing} {event} on {quote(table)} for each row"
            self._restore_statements.append(f"execute immediate {_text(f'{head} {body}')}")
        self.question = _one_message(_NO_TRUNCATION, f"select json_object({', '.join(reads)})")

    def restore(self) -> None:
        """Bring all tables and sequences back to the saved state, and empty those created since."""
        names = self._ask(
            _one_message(*self._unchecked(self._restore_statements), "show full tables")
        )
        tables = [line.rpartition("\t") for line in names]
        new = [
            name
            for name, _, table_type in tables
            if table_type == "BASE TABLE" and name not in self._known_tables
        ]
        if new:
            deletions = [*refill([*map(SavedTable, new)], {}, ())]
            self._ask(_one_message(*self._unchecked(deletions)))
            self._restore_statements += deletions
            self._known_tables.update(new)
            self.limits += [
                f"The MariaDB table {name!r} was created after the start. It is emptied between runs,"
                " but its rows are not compared."
                for name in new
            ]

    def _query(self, statement: str) -> list[Any]:
        """Run a statement whose rows are JSON arrays, and return them."""
        return [json.loads(line) for line in self._ask(_one_message(" ".join(statement.split())))]

    @staticmethod
    def _unchecked(statements: list[str]) -> list[str]:
        """Run the statements without foreign key checks, and keep a stored id of 0 as it is."""
        return [
            "set foreign_key_checks = 0, sql_mode = concat(@@global.sql_mode, ',NO_AUTO_VALUE_ON_ZERO')",
            *statements,
            "set foreign_key_checks = 1",
        ]
