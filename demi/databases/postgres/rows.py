"""Save, read and restore the rows of PostgreSQL through psql.

The tables are listed inside the server on every read and restore, so a table that the application creates
later is compared too. A restore bypasses triggers and foreign keys, and skips unchanged tables.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from demi.databases.postgres.restore import (
    SIGNATURE,
    SavedTable,
    refill,
    refresh,
    set_sequences,
    signatures_of,
)
from demi.databases.rows import DONE, KEPT, Ask

_RELATIONS = f"""
select c.oid, c.relkind, c.relispopulated, format('%I.%I', s.nspname, c.relname) as name,
  case s.nspname when 'public' then '' else s.nspname || '.' end || c.relname as title
from pg_class c join pg_namespace s on s.oid = c.relnamespace
where c.relkind in ('r', 'm', 'S') and s.nspname !~ '^(pg_|information_schema$|{KEPT})'
"""

# The columns of a table that a restore can fill, and the signature of a table or the state of a sequence.
_STATE = f"""
do $$ declare r record; state jsonb; result jsonb[] := '{{}}'; begin
  for r in {_RELATIONS} order by c.oid loop
    if r.relkind = 'r' then
      execute format($q$select to_jsonb({SIGNATURE}) from only %s$q$, r.name) into state;
    elsif r.relkind = 'S' then
      execute format('select jsonb_build_array(last_value, is_called, (select seqstart from pg_sequence'
        || ' where seqrelid = %s)) from %s', r.oid, r.name) into state;
    else
      state := to_jsonb(r.relispopulated);
    end if;
    result := result || jsonb_build_array(r.oid::bigint, r.relkind, r.name, state, (
      select jsonb_agg(quote_ident(attname)) from pg_attribute a
      where attrelid = r.oid and attnum > 0 and not attisdropped
      and coalesce(to_jsonb(a) ->> 'attgenerated', '') = ''));
  end loop;
  perform set_config('demi.state', to_jsonb(result)::text, true);
end $$
"""

# A replay reads without having saved anything, so the tables that are listed even when they are empty are
# part of the query. `t.*` is the whole row even if the table has a column named t.
_READ = f"""
do $$ declare r record; found_rows jsonb; result jsonb := '{{}}'; begin
  for r in {_RELATIONS} and c.relkind <> 'S' and c.relispopulated loop
    execute format('select jsonb_agg(to_jsonb(t.*) order by row(t.*)::text) from only %s t', r.name)
      into found_rows;
    if found_rows is not null or r.oid <= NEWEST then
      result := result || jsonb_build_object(r.title, found_rows);
    end if;
  end loop;
  select jsonb_agg(jsonb_build_object('md5', digest) order by digest) into found_rows
    from (select md5(lo_get(oid)) as digest from pg_largeobject_metadata) a;
  if found_rows is not null then result := result || jsonb_build_object('large objects', found_rows); end if;
  perform set_config('demi.rows', result::text, true);
end $$
"""

_SURVEY = f"""
select jsonb_build_array(
  (select coalesce(max(oid::bigint), 0) from ({_RELATIONS}) found),
  (select jsonb_agg(datname order by datname) from pg_database
    where not datistemplate and datname not in ('postgres', current_database())),
  (select jsonb_agg(relname order by relname) from pg_class where relkind = 'f'))
"""


def _one_message(*statements: str) -> str:
    """Join statements so that psql sends them in one message, and so in one transaction."""
    return r"\; ".join(statements) + f";\n\\echo {DONE}"


def _one_line(text: str) -> str:
    """Return a statement of this module without its line breaks and indentation."""
    return " ".join(text.split())


def _read_query(newest_saved_oid: int) -> str:
    """Return the query that reads all rows as JSON; tables with a higher OID are newer than the
    saved copy.
    """
    read = _READ.replace("NEWEST", str(newest_saved_oid))
    return _one_message(_one_line(read), "select current_setting('demi.rows')")


class _Relation(NamedTuple):
    """A table, sequence or materialized view, as `_STATE` describes it."""

    kind: str
    name: str
    state: Any
    columns: list[str] | None


class PostgresRows:
    """The tables, sequences, materialized views and large objects of one PostgreSQL database."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        """Use `ask` to send SQL to the server, and keep the saved copy in the schema named `place`."""
        self._ask = ask
        self._place = place
        self.question = _read_query(0)
        self.limits: list[str] = []
        self._saved: dict[int, _Relation] = {}

    def keep(self) -> None:
        """Copy all rows into a schema of their own."""
        self._saved, place = self._read_state(), self._place
        lines = self._ask(
            _one_message(
                "set local client_min_messages = warning",
                f"drop schema if exists {place} cascade",
                f"create schema {place}",
                f"create table {place}.large_objects as"
                " select oid as id, lo_get(oid) as data from pg_largeobject_metadata",
                *(
                    f"create table {place}.t{oid} as table only {relation.name}"
                    for oid, relation in self._saved.items()
                    if relation.kind == "r"
                ),
                _one_line(_SURVEY),
            )
        )
        newest_oid, databases, foreign_tables = json.loads(lines[-1])
        self.question = _read_query(newest_oid)
        self.limits = [
            f"The PostgreSQL {kind} {name!r} is neither compared nor restored between runs."
            for kind, names in (("database", databases), ("foreign table", foreign_tables))
            for name in names or ()
        ]

    def restore(self) -> None:
        """Bring all changed tables and all sequences back to the saved state."""
        tables: dict[int, SavedTable] = {}
        views: dict[str, bool] = {}
        sequences: dict[bool, dict[str, int]] = {False: {}, True: {}}
        for oid, (kind, name, state, columns) in self._read_state().items():
            saved = self._saved.get(oid)
            if kind == "m":
                views[name] = saved.state if saved else True
            elif kind == "S":
                value, is_called = saved.state[:2] if saved else (state[2], False)
                sequences[is_called][name] = value
            elif (
                saved is None
            ):  # It is not dropped: the application may remember that it has created it.
                tables[oid] = SavedTable(name)
            elif state != saved.state:
                common = [column for column in columns or () if column in (saved.columns or ())]
                tables[oid] = SavedTable(name, common, f"{self._place}.t{oid}")
        lines = self._ask(
            _one_message(
                "set local session_replication_role = replica",
                "set local lock_timeout = '2s'",
                *refill([*tables.values()]),
                *refresh(views),
                *(set_sequences(values, is_called) for is_called, values in sequences.items()),
                "select count(lo_unlink(oid)) from pg_largeobject_metadata",
                f"select count(lo_from_bytea(id, data)) from {self._place}.large_objects",
                "select coalesce(jsonb_agg(signature order by place), '[]') from"
                f" ({signatures_of([table.name for table in tables.values()])}) found(place, signature)",
            )
        )
        for oid, signature in zip(tables, json.loads(lines[-1]), strict=True):
            if oid in self._saved:
                self._saved[oid] = self._saved[oid]._replace(state=signature)

    def _read_state(self) -> dict[int, _Relation]:
        """Return the relations that exist now, by their ids."""
        lines = self._ask(_one_message(_one_line(_STATE), "select current_setting('demi.state')"))
        return {oid: _Relation(*rest) for oid, *rest in json.loads(lines[-1])}
