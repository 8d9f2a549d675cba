"""Read the schema of a PostgreSQL database, as statements and as a list of its objects.

The server itself prints each definition, and lists the objects with which a copy is compared. Neither
`pg_dump` nor a template database can serve: they do not see what the open transaction of a test has created,
and a template must have no other connection.
"""

from __future__ import annotations

from demi.databases.model import Query, SchemaObject
from demi.databases.postgres.guard import OUTSIDE_EXTENSIONS

SAVED = "demi_saved"
RESTORING = "demi.restoring"
"""A materialized view may be stale, and takes no INSERT. So in a copy, a connection with the setting
`RESTORING` refreshes it from a table in the schema `SAVED`, and any other from its definition.
"""
_OWN_OBJECTS = f"""
with spaces as (
  select oid, nspname from pg_namespace where nspname !~ '^pg_'
    and nspname not in ('information_schema', '{SAVED}')
), members as (
  select objid from pg_depend where deptype = 'e'
), relations as (
  select c.oid, c.xmin, c.ctid, relkind, relname, nspname, relispartition, relpartbound,
    relispopulated, reloptions, relowner, relacl, relrowsecurity, relforcerowsecurity,
    format('%I.%I', nspname, relname) as name
  from pg_class c join spaces s on s.oid = relnamespace where c.oid not in (select objid from members)
)
"""
TABLES = f"""{_OWN_OBJECTS}
select case nspname when 'public' then '' else nspname || '.' end || relname, name, oid::bigint,
  relkind = 'm', row_security_active(oid) and pg_has_role(relowner, 'usage')
from relations where relkind in ('r', 'm') and relispopulated and has_table_privilege(oid, 'select')
order by 1
"""
"""Lists each table's short name, quoted name and id, whether it is a materialized view, and whether this
role owns it and is subject to its policies all the same.
"""

_VERSIONS = ", ".join(
    f"(select string_agg(xmin::text || ctid::text, ',' order by oid) from {catalog} where oid >= 16384)"
    for catalog in (
        *(
            "relations",
            "pg_constraint",
            "pg_trigger",
            "pg_enum",
            "pg_proc",
            "pg_policy",
            "pg_rewrite",
        ),
        *("pg_attrdef", "pg_type", "pg_ts_config"),
    )
)
SCHEMA_VERSION = f"""{_OWN_OBJECTS}
select md5(concat(current_user, (select oid from pg_database where datname = current_database()),
  {_VERSIONS}))
"""
_ROLE = """case when grantee = 0 then 'public' when pg_get_userbyid(grantee) = current_user
  then 'current_user' else grantee::regrole::text end"""
"""Names a role. What is granted to the role of the tests goes to whoever creates the copy's schema."""
_SCHEMA = f"""{_OWN_OBJECTS}, types as (
  select t.*, t.oid as id, format('%I.%I', nspname, typname) as name
  from pg_type t join spaces s on s.oid = typnamespace where t.oid not in (select objid from members)
), configurations as (
  select c.*, nspname from pg_ts_config c join spaces s on s.oid = cfgnamespace
  where c.oid not in (select objid from members)
), grants as (
  select relowner as owner, '' as columns, 'table ' || name as target, relacl as list from relations
  union all select relowner, format('(%I)', attname), 'table ' || name, attacl
    from relations join pg_attribute on attrelid = oid where attacl is not null
  union all select nspowner, '', format('schema %I', n.nspname), nspacl
    from pg_namespace n join spaces using (oid)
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
    extnamespace::regnamespace) from pg_extension
    where extname <> 'plpgsql' and extname !~ '{OUTSIDE_EXTENSIONS}'
  union all select 2, format('create collation %I.%I (provider = %s, locale = %L, deterministic = %s)',
    nspname, collname, case collprovider when 'i' then 'icu' else 'libc' end,
    coalesce(to_jsonb(c) ->> 'colllocale', to_jsonb(c) ->> 'colliculocale', collcollate::text),
    collisdeterministic::text) from pg_collation c join spaces s on s.oid = collnamespace
  union all select 2, format('create type %s as enum (%s)', name, (select string_agg(quote_literal(enumlabel),
    ', ' order by enumsortorder) from pg_enum where enumtypid = id)) from types where typtype = 'e'
  union all select 2, concat_ws(' ', 'create domain', name, format_type(typbasetype, typtypmod),
    'default ' || typdefault, case when typnotnull then 'not null' end,
    (select string_agg(format('constraint %I %s', conname, pg_get_constraintdef(oid)), ' ')
      from pg_constraint
      where contypid = id and contype = 'c'))
    from types where typtype = 'd'
  union all select 2, format('create type %s as (%s)', name, list)
    from relations join columns on attrelid = oid where relkind = 'c'
  union all select 2, format('create type %s as range (%s)', name, concat_ws(', ',
    'subtype = ' || rngsubtype::regtype, 'collation = ' || nullif(rngcollation, 0)::regcollation,
    'subtype_diff = ' || nullif(rngsubdiff::oid, 0)::regproc)) from types join pg_range on rngtypid = id
  union all select 2, format('create text search dictionary %I.%I (%s)', nspname, dictname, concat_ws(', ',
    (select format('template = %s.%I', tmplnamespace::regnamespace, tmplname) from pg_ts_template t
      where t.oid = dicttemplate), dictinitoption))
    from pg_ts_dict d join spaces s on s.oid = dictnamespace where d.oid not in (select objid from members)
  union all select 2, format('create text search configuration %I.%I (parser = %s.%I)', nspname, cfgname,
    prsnamespace::regnamespace, prsname) from configurations join pg_ts_parser p on p.oid = cfgparser
  union all select 3, format('alter text search configuration %I.%I add mapping for %I with %s', nspname,
    cfgname, alias, string_agg(mapdict::regdictionary::text, ', ' order by mapseqno))
    from configurations c join pg_ts_config_map on mapcfg = c.oid, ts_token_type(cfgparser)
    where tokid = maptokentype group by nspname, cfgname, alias
  union all select 3, format('create sequence %s increment %s minvalue %s maxvalue %s %s', name, seqincrement,
    seqmin, seqmax, case when seqcycle then 'cycle' end) from relations join pg_sequence on seqrelid = oid
    where oid not in (select objid from pg_depend where deptype = 'i')
  union all select 4, pg_get_functiondef(p.oid) from pg_proc p join spaces s on s.oid = pronamespace
    where prokind in ('f', 'p') and p.oid not in (select objid from pg_depend where deptype in ('e', 'i'))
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
  union all select 10, format('create view %s %s as %s', name,
    'with (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(oid))
    from relations where relkind = 'v'
  union all select 0, 'create schema {SAVED}' where exists (select from relations where relkind = 'm')
  union all select 10, format('create table {SAVED}.v%s as %s with no data', md5(name),
    rtrim(pg_get_viewdef(oid), ';')) from relations where relkind = 'm'
  union all select 11, format('create materialized view %s as select * from (%s) defined'
    ' where current_setting(%L, true) is null union all select * from {SAVED}.v%s'
    ' where current_setting(%3$L, true) is not null with %5$s data', name, rtrim(pg_get_viewdef(oid), ';'),
    '{RESTORING}', md5(name), case when not relispopulated then 'no' end) from relations where relkind = 'm'
  union all select 11, pg_get_triggerdef(t.oid) from pg_trigger t join relations r on r.oid = tgrelid
    where not tgisinternal and tgparentid = 0
  union all select 11, pg_get_ruledef(w.oid) from pg_rewrite w join relations r on r.oid = ev_class
    where rulename <> '_RETURN'
  union all select 12, format('alter table %s disable trigger %I', name, tgname)
    from pg_trigger join relations r on r.oid = tgrelid where not tgisinternal and tgenabled in ('D', 'R')
  union all select 12, format('alter table %s disable rule %I', name, rulename)
    from pg_rewrite join relations r on r.oid = ev_class where ev_enabled in ('D', 'R')
  union all select 12, format('alter table %s enable row level security %s', name,
    case when relforcerowsecurity then ', force row level security' end) from relations where relrowsecurity
  union all select 12, concat_ws(' ', 'create policy', quote_ident(polname), 'on', name,
    case when not polpermissive then 'as restrictive' end, 'for',
    case polcmd when 'r' then 'select' when 'a' then 'insert' when 'w' then 'update' when 'd' then 'delete'
      else 'all' end,
    'to', (select string_agg({_ROLE}, ', ') from unnest(polroles) grantee),
    'using (' || pg_get_expr(polqual, polrelid) || ')',
    'with check (' || pg_get_expr(polwithcheck, polrelid) || ')')
    from pg_policy join relations r on r.oid = polrelid
  union all select 13, format('grant %s %s on %s to %s', privilege_type, columns, target, {_ROLE})
    from grants, aclexplode(list)
    where grantee <> owner and (grantee = 0 or pg_has_role(grantee, 'member'))
) as parts(rank, statement) order by rank, statement
"""
_SETTINGS = """
select format('set search_path = %s', replace(coalesce(nullif(current_setting('search_path'), ''), 'public'),
  '"$user"', quote_ident(current_user)))
union all (select distinct format('set %I = %L', name, current_setting(name))
  from pg_db_role_setting, unnest(setconfig) setting, split_part(setting, '=', 1) name
  where setdatabase in (0, (select oid from pg_database where datname = current_database()))
    and (setrole = 0 or pg_get_userbyid(setrole) = session_user)
    and name !~ '^(search_path|role|session_authorization|default_transaction_isolation)$|_libraries$'
  order by 1)
union all select format('set default_transaction_isolation = %L',
  current_setting('default_transaction_isolation'))
"""
_OBJECTS = f"""
with objects as (
  select classid, objid, min(refobjid::bigint) filter (
    where deptype = 'a' and refclassid = 'pg_class'::regclass) as parent
  from pg_depend where objid >= 16384 group by classid, objid
  having not bool_or(deptype in ('i', 'e', 'P', 'S') and objsubid = 0)
)
select type, identity, coalesce(own.relname, proname, parent.relname, '')::text, coalesce(case type
    when 'view' then pg_get_viewdef(objid) when 'trigger' then pg_get_triggerdef(objid)
    when 'rule' then pg_get_ruledef(objid)
    when 'policy' then (select concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
      from pg_policy where oid = objid)
    when 'index' then pg_get_indexdef(objid) when 'table constraint' then pg_get_constraintdef(objid)
    when 'table' then (select string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod),
      case when attnotnull then 'not null' end), ', ' order by attnum)
      from pg_attribute where attrelid = objid and attnum > 0 and not attisdropped)
    else case when prokind in ('f', 'p') then pg_get_functiondef(objid) end end, ''),
  case when own.relkind not in ('r', 'm') then ''
    when not has_table_privilege(own.oid, 'select') then 'the role of the tests may not read it'
    when row_security_active(own.oid) and not coalesce((
      select bool_or(polpermissive and is_open and polroles = '{{0}}') and bool_and(polpermissive or is_open)
      from pg_policy, coalesce(pg_get_expr(polqual, polrelid) = 'true', not polpermissive) is_open
      where polrelid = own.oid and polcmd in ('r', '*')), false)
      then 'a row-level security policy hides rows from the role of the tests'
    else '' end
from objects cross join pg_identify_object(classid, objid, 0)
  left join pg_class own on classid = 'pg_class'::regclass and own.oid = objid
    and own.relkind not in ('i', 'I', 'S')
  left join pg_proc p on classid = 'pg_proc'::regclass and p.oid = objid
  left join pg_class parent on parent.oid = objects.parent::oid
where identity !~ '(^| )(pg_temp|pg_toast|{SAVED})'
  and type !~ '^(statistics|publication|subscription|default acl|user mapping|server|foreign-data)'
  and not (classid = 'pg_constraint'::regclass
    and objid in (select oid from pg_constraint where contype = 'n'))
union all select 'partition', (pg_identify_object('pg_class'::regclass, child.oid, 0)).identity,
  parent.relname::text, quote_ident(child.relname), ''
from pg_inherits join pg_class parent on parent.oid = inhparent join pg_class child on child.oid = inhrelid
where child.relkind in ('r', 'p', 'f')
order by 1, 2
"""


def read_statements(query: Query) -> list[str]:
    """Return the settings of a database, and then the statements that create its schema."""
    return [statement for (statement,) in query(_SETTINGS) + query(_SCHEMA)]


def read_objects(query: Query) -> list[SchemaObject]:
    """Return every object that the server's dependency graph knows, whether or not demi can copy it."""
    return [
        SchemaObject(kind, name, used_as, definition, problem=problem)
        for kind, name, used_as, definition, problem in query(_OBJECTS)
    ]
