"""Save, read and restore the rows of PostgreSQL through psql.

The tables are listed inside the server on every read and restore, so a table that the application creates
later is compared too. A restore bypasses triggers and foreign keys, and skips unchanged tables.
"""

from __future__ import annotations

import json

from demi.databases.rows import DONE, KEPT, Ask

# ONLY appears in every statement: without it, the rows of inheriting tables would count twice.
_RELATIONS = f"""
select c.oid, c.relkind, c.relispopulated, format('%I.%I', s.nspname, c.relname) as name,
  case s.nspname when 'public' then '' else s.nspname || '.' end || c.relname as title
from pg_class c join pg_namespace s on s.oid = c.relnamespace
where c.relkind in ('r', 'm', 'S') and s.nspname !~ '^(pg_|information_schema$|{KEPT})'
"""

# Every inserted or updated row has a newer transaction id than the row it replaces, so the count and the
# sum of these ids change with any write.
_SIGNATURE = (
    "execute format('select count(*) || '' '' || coalesce(sum(xmin::text::bigint), 0) from only %s',"
    " r.name) into signature"
)

_KEEP = f"""
do $$ declare r record; signature text; begin
  set local client_min_messages = warning;
  drop schema if exists PLACE cascade;
  create schema PLACE;
  create table PLACE.relations (id oid, signature text);
  create table PLACE.large_objects as select oid as id, lo_get(oid) as data from pg_largeobject_metadata;
  for r in {_RELATIONS} order by c.oid loop
    if r.relkind = 'r' then
      execute format('create table PLACE.%I as table only %s', r.oid, r.name);
      {_SIGNATURE};
    elsif r.relkind = 'S' then
      execute format('select last_value || '', '' || is_called from %s', r.name) into signature;
    else
      signature := case when r.relispopulated then 'with data' else 'with no data' end;
    end if;
    insert into PLACE.relations values (r.oid, signature);
  end loop;
end $$
"""

# Rows go by DELETE, because TRUNCATE creates new files, which costs more than a run. A table that was
# created after the copy is emptied but not dropped: the application may remember that it has created it.
_RESTORE = f"""
do $$ <<restore>> declare r record; signature text; columns text; begin
  set local session_replication_role = replica;
  set local lock_timeout = '2s';
  for r in select found.*, kept.signature from ({_RELATIONS}) found
    left join PLACE.relations kept on kept.id = found.oid order by found.relkind = 'm', found.oid loop
    if r.relkind = 'S' and r.signature is null then
      perform setval(r.oid, seqstart, false) from pg_sequence where seqrelid = r.oid;
    elsif r.relkind = 'S' then
      execute format('select setval(%s, %s)', r.oid, r.signature);
    elsif r.relkind = 'm' then
      execute format('refresh materialized view %s %s', r.name, r.signature);
    else
      {_SIGNATURE};
      continue when signature = r.signature;
      execute format('delete from only %s', r.name);
      continue when r.signature is null;
      select string_agg(quote_ident(attname), ', ') into columns from pg_attribute a
        where attrelid = r.oid and attnum > 0 and not attisdropped
        and coalesce(to_jsonb(a) ->> 'attgenerated', '') = ''
        and attname in (select attname from pg_attribute
          where attrelid = format('PLACE.%I', r.oid)::regclass);
      continue when columns is null;
      execute format('insert into %s (%s) overriding system value select %2$s from PLACE.%I',
        r.name, columns, r.oid);
      {_SIGNATURE};
      update PLACE.relations set signature = restore.signature where id = r.oid;
    end if;
  end loop;
  perform lo_unlink(oid) from pg_largeobject_metadata;
  perform lo_from_bytea(id, data) from PLACE.large_objects;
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
    return r"\; ".join(" ".join(text.split()) for text in statements) + f";\n\\echo {DONE}"


def _read_query(newest_saved_oid: int) -> str:
    """Return the query that reads all rows as JSON; tables with a higher OID are newer than the
    saved copy.
    """
    read = _READ.replace("NEWEST", str(newest_saved_oid))
    return _one_message(read, "select current_setting('demi.rows')")


class PostgresRows:
    """The tables, sequences, materialized views and large objects of one PostgreSQL database."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        """Use `ask` to send SQL to the server, and keep the saved copy in the schema named `place`."""
        self._ask, self._place = ask, place
        self.question = _read_query(0)
        self.limits: list[str] = []

    def keep(self) -> None:
        """Copy all rows into a schema of their own."""
        lines = self._ask(_one_message(_KEEP.replace("PLACE", self._place), _SURVEY))
        newest_oid, databases, foreign_tables = json.loads(lines[-1])
        self.question = _read_query(newest_oid)
        self.limits = [
            f"The PostgreSQL {kind} {name!r} is neither compared nor restored between runs."
            for kind, names in (("database", databases), ("foreign table", foreign_tables))
            for name in names or ()
        ]

    def restore(self) -> None:
        """Bring all changed tables and all sequences back to the saved state."""
        self._ask(_one_message(_RESTORE.replace("PLACE", self._place)))
