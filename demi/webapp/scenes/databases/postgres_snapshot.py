"""Read the schema and the rows of a PostgreSQL database with plain queries.

`pg_dump` is not used. It is often missing where the server runs in a container, and it cannot see what the
open transaction of a test has created.
"""

from __future__ import annotations

from collections.abc import Mapping

from demi.webapp.scenes.databases.base import Query
from demi.webapp.scenes.messages import Address, Snapshot

_OWN_OBJECTS = """
with spaces as (
  select oid, nspname from pg_namespace where nspname !~ '^pg_' and nspname <> 'information_schema'
), members as (
  select objid from pg_depend where deptype = 'e'
), relations as (
  select c.oid, c.xmin, relkind, relname, nspname, relispartition, relpartbound,
    format('%I.%I', nspname, relname) as name
  from pg_class c join spaces s on s.oid = relnamespace where c.oid not in (select objid from members)
)
"""
TABLES = f"""{_OWN_OBJECTS}
select case nspname when 'public' then '' else nspname || '.' end || relname, name from relations
where relkind = 'r' and has_table_privilege(oid, 'select') order by 1
"""
"""Lists the short name and the quoted name of each table."""

_SCHEMA_VERSION = f"""{_OWN_OBJECTS}
select md5(concat(
  (select string_agg(oid || ':' || xmin::text, ',' order by oid) from relations),
  (select count(*) from pg_constraint), (select count(*) from pg_trigger), (select count(*) from pg_enum)))
"""
_SCHEMA = f"""{_OWN_OBJECTS}, types as (
  select t.*, t.oid as id, format('%I.%I', nspname, typname) as name
  from pg_type t join spaces s on s.oid = typnamespace where t.oid not in (select objid from members)
), columns as (
  select attrelid, string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod),
    (select 'collate ' || attcollation::regcollation from pg_type y
      where y.oid = atttypid and typcollation <> attcollation),
    case when attgenerated <> '' then format('generated always as (%s) stored', pg_get_expr(adbin, adrelid))
      else 'default ' || pg_get_expr(adbin, adrelid) end,
    case when attidentity <> '' then format('generated %s as identity (sequence name %s)',
      case attidentity when 'a' then 'always' else 'by default' end,
      pg_get_serial_sequence(attrelid::regclass::text, attname)) end,
    case when attnotnull then 'not null' end), ', ' order by attnum) as list
  from pg_attribute left join pg_attrdef on adrelid = attrelid and adnum = attnum
  where attnum > 0 and not attisdropped
    and attrelid in (select oid from relations where relkind in ('r', 'p', 'c'))
  group by attrelid
)
select statement from (
  select 0, format('create schema if not exists %I', nspname) from spaces
  union all select 1, format('create extension if not exists %I schema %s cascade', extname,
    extnamespace::regnamespace) from pg_extension where extname <> 'plpgsql'
  union all select 2, format('create collation %I.%I (provider = %s, locale = %L, deterministic = %s)',
    nspname, collname, case collprovider when 'i' then 'icu' else 'libc' end,
    coalesce(to_jsonb(c) ->> 'colllocale', to_jsonb(c) ->> 'colliculocale', collcollate::text),
    collisdeterministic::text) from pg_collation c join spaces s on s.oid = collnamespace
  union all select 2, format('create type %s as enum (%s)', name, (select string_agg(quote_literal(enumlabel),
    ', ' order by enumsortorder) from pg_enum where enumtypid = id)) from types where typtype = 'e'
  union all select 2, concat_ws(' ', 'create domain', name, format_type(typbasetype, typtypmod),
    'default ' || typdefault, case when typnotnull then 'not null' end,
    (select string_agg(pg_get_constraintdef(oid), ' ') from pg_constraint
      where contypid = id and contype = 'c'))
    from types where typtype = 'd'
  union all select 2, format('create type %s as (%s)', name, list)
    from relations join columns on attrelid = oid where relkind = 'c'
  union all select 3, format('create sequence %s increment %s minvalue %s maxvalue %s', name, seqincrement,
    seqmin, seqmax) from relations join pg_sequence on seqrelid = oid
    where oid not in (select objid from pg_depend where deptype = 'i')
  union all select 4, pg_get_functiondef(p.oid) from pg_proc p join spaces s on s.oid = pronamespace
    where prokind in ('f', 'p') and p.oid not in (select objid from members)
  union all select 5, format('create table %s (%s) %s', name, list, 'partition by ' || pg_get_partkeydef(oid))
    from relations left join columns on attrelid = oid where relkind in ('r', 'p')
  union all select 6, case when relispartition
    then format('alter table %s attach partition %s %s', inhparent::regclass, name,
      pg_get_expr(relpartbound, oid))
    else format('alter table %s inherit %s', name, inhparent::regclass) end
    from relations join pg_inherits on inhrelid = oid where relkind in ('r', 'p')
  union all select case contype when 'f' then 9 else 7 end,
    format('alter table %s add constraint %I %s', name, conname, pg_get_constraintdef(c.oid))
    from pg_constraint c join relations r on r.oid = conrelid
    where contype in ('p', 'u', 'c', 'x', 'f') and conislocal and conparentid = 0
  union all select 8, replace(pg_get_indexdef(oid), ' ON ONLY ', ' ON ') from relations
    where relkind in ('i', 'I') and not relispartition
    and oid not in (select conindid from pg_constraint where contype in ('p', 'u', 'x'))
  union all select 10, format('create %s view %s as %s', case relkind when 'm' then 'materialized' end, name,
    pg_get_viewdef(oid)) from relations where relkind in ('v', 'm')
  union all select 11, pg_get_triggerdef(t.oid) from pg_trigger t join relations r on r.oid = tgrelid
    where not tgisinternal and tgparentid = 0
  union all select 11, pg_get_ruledef(w.oid) from pg_rewrite w join relations r on r.oid = ev_class
    where rulename <> '_RETURN'
) as parts(rank, statement) order by rank, statement
"""
_SETTINGS = """
select format('set search_path = %s', coalesce(nullif(current_setting('search_path'), ''), 'public'))
union all select format('set default_transaction_isolation = %L',
  current_setting('default_transaction_isolation'))
"""
COUNTERS = """
select format('%I.%I', schemaname, sequencename), coalesce(last_value + increment_by, start_value)
from pg_sequences where schemaname !~ '^pg_'
"""

_last_schema: dict[Address, tuple[str, list[str], dict[str, str]]] = {}
"""The version, the statements and the tables that were last read from each database."""


def snapshot_postgres(address: Address, query: Query, in_transaction: bool) -> Snapshot:
    """Read a whole database. Inside a transaction, neither an error nor a lock is left behind."""
    if in_transaction:
        query("savepoint demi_snapshot")
    try:
        version = query(_SCHEMA_VERSION)[0][0]
        if _last_schema.get(address, ("",))[0] != version:
            statements = [statement for (statement,) in query(_SETTINGS) + query(_SCHEMA)]
            _last_schema[address] = version, statements, dict(query(TABLES))
        _, schema, tables = _last_schema[address]
        return Snapshot(address, schema, dump_tables(query, tables), dict(query(COUNTERS)))
    finally:
        if in_transaction:
            query("rollback to savepoint demi_snapshot")
            query("release savepoint demi_snapshot")


def dump_tables(query: Query, tables: Mapping[str, str]) -> dict[str, bytes]:
    """Return each table as a JSON array of row literals, which restore every type exactly."""
    found = aggregate_rows(query, tables, "demi_row::text")
    return {table: rows.encode() for table, rows in found.items()}


def aggregate_rows(query: Query, tables: Mapping[str, str], expression: str) -> dict[str, str]:
    """Return, in one round trip, the JSON array of `expression` over the rows of each table."""
    names = list(tables)
    parts = [
        f"select {index}, coalesce(json_agg({expression}), '[]')::text from only {quoted} demi_row"
        for index, quoted in enumerate(tables.values())
    ]
    return {names[index]: rows for index, rows in query(" union all ".join(parts))} if parts else {}
