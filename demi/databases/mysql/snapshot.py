"""Read the schema and the rows of a MySQL or MariaDB database, with the server's own SHOW CREATE."""

from __future__ import annotations

import re
from collections.abc import Collection

from demi.databases.model import Address, Query, SchemaObject, Snapshot, quote_name
from demi.databases.mysql.guard import LOCAL_ENGINES

_STORED_TABLE = (
    f"table_type in ('BASE TABLE', 'SYSTEM VERSIONED') and lower(engine) in {LOCAL_ENGINES}"
)
_COLUMNS = f"""
select c.table_name, c.column_name, c.data_type from information_schema.columns c
where c.table_schema = database() and coalesce(c.generation_expression, '') = '' and c.table_name in (
  select table_name from information_schema.tables where table_schema = database() and {_STORED_TABLE})
order by c.table_name, c.ordinal_position
"""
_RELATIONS = f"""
select case table_type when 'VIEW' then 'view' when 'SEQUENCE' then 'sequence' else 'table' end,
  table_name, table_name, if(table_type in ('VIEW', 'SEQUENCE') or {_STORED_TABLE}, '', engine)
from information_schema.tables where table_schema = database() and table_type <> 'TEMPORARY'
order by 1, 2
"""
_ROUTINES = """
select lower(routine_type), routine_name, routine_name, '' from information_schema.routines
where routine_schema = database() order by 1, 2
"""
_TRIGGERS = """
select 'trigger', trigger_name, event_object_table, '' from information_schema.triggers
where trigger_schema = database() order by action_order, trigger_name
"""
BINARY_TYPE = re.compile("binary|blob|bit|geometry|point|polygon|linestring")
_AUTO_INCREMENT = re.compile(r" AUTO_INCREMENT=(\d+)")
_DEFINER = re.compile(r"^(CREATE (?:ALGORITHM=\w+ )?)DEFINER=(?:`[^`]*`|\"[^\"]*\"|\S)+ ")
Columns = dict[str, list[tuple[str, str]]]
"""The name and the type of each stored column, by table."""


def quote(name: str) -> str:
    """Quote a MySQL identifier."""
    return quote_name(name, "`")


def as_text(value: object) -> str:
    """Return a value of the catalog as text, which some servers send as bytes."""
    return value.decode() if isinstance(value, bytes | bytearray) else str(value or "")


def read_columns(query: Query) -> Columns:
    """Return the name and type of each column, by table."""
    columns: Columns = {}
    for table, column, kind in query(_COLUMNS):
        columns.setdefault(table, []).append((column, as_text(kind)))
    return columns


def list_objects(query: Query) -> list[tuple[str, ...]]:
    """Return the kind and name of each object, the name it is used by, and its engine if it is foreign."""
    rows = [*query(_RELATIONS), *query(_ROUTINES), *query(_TRIGGERS)]
    return [tuple(map(as_text, row)) for row in rows]


def snapshot_mysql(address: Address, query: Query) -> Snapshot:
    """Read a whole database."""
    columns = read_columns(query)
    snapshot = Snapshot(address, tables=dump_tables(query, columns, columns))
    snapshot.schema.append(f"alter database collate {query('select @@collation_database')[0][0]}")
    for kind, name, used_as, engine in list_objects(query):
        definition = mode = ""
        problem = f"the engine {engine} keeps its rows elsewhere" if engine else ""
        try:
            row = query(f"show create {kind} {quote(name)}")[0]
        except Exception as error:  # The connection may be the test's, with errors of its driver.
            problem = " ".join(str(error).split())[:200]
        else:
            is_relation = kind in ("table", "view", "sequence")
            mode, definition = map(as_text, ("", row[1]) if is_relation else row[1:3])
        if kind == "sequence":
            snapshot.counters[name] = next_in_sequence(query, name)
        elif kind == "table" and "AUTO_INCREMENT" in definition:
            counter = _AUTO_INCREMENT.search(definition)
            snapshot.counters[name] = int(counter[1]) if counter else 1
        definition = _DEFINER.sub(r"\1", _AUTO_INCREMENT.sub("", definition))
        definition = definition.replace(f"{quote(address.database)}.", "")
        problem = problem or ("" if definition else "the account of the tests may not read it")
        snapshot.objects.append(SchemaObject(kind, name, used_as, definition, mode, problem))
    return snapshot


def next_in_sequence(query: Query, name: str) -> int:
    """Return a number that a sequence has not given out yet, without drawing one."""
    return int(query(f"select next_not_cached_value from {quote(name)}")[0][0])


def row_literal(columns: list[tuple[str, str]]) -> str:
    """Return an SQL expression for the values of a row as exact literals, separated by commas."""
    return f"concat_ws(',', {', '.join(_as_literal(*column) for column in columns)})"


def dump_tables(query: Query, columns: Columns, tables: Collection[str]) -> dict[str, bytes]:
    """Return the rows of each table as the VALUES of an INSERT, with all values in hexadecimal."""
    names = list(tables)
    rows: dict[str, list[str]] = {table: [] for table in names}
    parts = [
        f"select {index}, {row_literal(columns[table])} from {quote(table)}"
        for index, table in enumerate(names)
    ]
    for index, values in query(" union all ".join(parts)) if parts else ():
        rows[names[index]].append(f"({values})")
    return {table: ",".join(values).encode() for table, values in rows.items()}


def _as_literal(column: str, kind: str) -> str:
    """Return an SQL expression that formats a column's value as an exact SQL literal."""
    if BINARY_TYPE.search(kind):
        prefix = ""
        value = f"cast({quote(column)} as binary)"
    elif kind == "timestamp":  # Its text depends on the time zone of the session.
        return f"coalesce(concat('from_unixtime(', unix_timestamp({quote(column)}), ')'), 'null')"
    else:
        prefix = "_utf8mb4 "
        value = f"convert({quote(column)} using utf8mb4)"
    return f"coalesce(concat('{prefix}x''', hex({value}), ''''), 'null')"
