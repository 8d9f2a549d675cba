"""Keep a private copy of a PostgreSQL database on the same server, with a role of its own.

The role of the tests needs the CREATEDB privilege. If it can also create roles, the server keeps racing
requests inside the copy.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress

from msgspec.structs import replace

from demi.databases.catalog import Catalog
from demi.databases.copies import COPY_NAME, DEFINED_DIFFERENTLY, ServerCopy, create_all, make_login
from demi.databases.drivers import OwnConnection, QueryError
from demi.databases.janitor import Janitor
from demi.databases.model import (
    Address,
    Login,
    Query,
    Row,
    SceneError,
    SchemaObject,
    Snapshot,
    statement_name,
)
from demi.databases.postgres.guard import find_outside_effect
from demi.databases.postgres.restore import (
    SavedTable,
    literal,
    refill,
    refresh,
    set_sequences,
    signatures_of,
)
from demi.databases.postgres.schema import RESTORING, SAVED, SCHEMA_VERSION, TABLES, read_objects
from demi.databases.postgres.snapshot import aggregate_rows, dump_tables, read_counters

_ABANDONED_COPIES = f"""
select name from (
  select datname::text from pg_database where pg_has_role(datdba, 'member')
  union select rolname::text from pg_roles where pg_has_role(oid, 'member')) as found(name)
where name ~ '^{COPY_NAME}$'
and not exists (select from pg_stat_activity a where name in (a.datname::text, a.application_name))
"""
_COLUMNS = """
select attrelid::bigint, quote_ident(attname) from pg_attribute
where attnum > 0 and not attisdropped and attgenerated = '' and attrelid >= 16384 order by attnum
"""
_FOREIGN_KEYS = """
select conrelid::bigint, attname::text, confrelid::bigint from pg_constraint
join pg_attribute on attrelid = conrelid and attnum = conkey[1] where contype = 'f'
"""
_OBSTACLES = """
select tgrelid::bigint, format('disable trigger %I', tgname), format('enable %s trigger %I',
  case tgenabled when 'A' then 'always' end, tgname) from pg_trigger
  where not tgisinternal and tgenabled in ('O', 'A')
union all select ev_class::bigint, format('disable rule %I', rulename), format('enable rule %I', rulename)
  from pg_rewrite where rulename <> '_RETURN' and ev_enabled in ('O', 'A')
union all select conrelid::bigint, format('drop constraint %I', conname),
  format('add constraint %I %s', conname, pg_get_constraintdef(oid)) from pg_constraint
  where not convalidated and conislocal
"""
"""Lists what would change or refuse restored rows: the table, and how to lift it and put it back."""
_OTHER_ROLES = """
select distinct refobjid from pg_shdepend join pg_database d on d.oid = dbid
where datname = current_database() and refclassid = 'pg_authid'::regclass and refobjid <> datdba
  and pg_get_userbyid(refobjid) <> session_user
"""
_HARMLESS_ROLES = f"""
select quote_ident(rolname) from pg_roles r where oid in ({_OTHER_ROLES}) and pg_has_role(oid, 'member')
and not exists (select from pg_roles other where pg_has_role(r.oid, other.oid, 'member') and (
  rolsuper or rolcreatedb or rolcreaterole or rolreplication or rolname ~ '^pg_'
  or other.oid in (select datdba from pg_database)))
"""
"""Lists the roles that the copy's grants and policies name, and that have no power over the server."""
_INCIDENTAL = re.compile(
    r"""::("[^"]*"|[\w.]+)( varying| precision| with(out)? time zone)?(\([\d,]+\))?"""
    r"""|("[^"]*"|\w+)\.|\bONLY\b|\bAS ("[^"]*"|\w+)"""
)
_OWN_NAME = re.compile(r"\b(CURRENT_USER|SESSION_USER|CURRENT_ROLE)\b", re.IGNORECASE)


class PostgresCopy(ServerCopy):
    """A database of demi's own on the PostgreSQL server of the tests."""

    _version = ""
    """What `reload` has last seen of the schema."""

    def __init__(self, snapshot: Snapshot) -> None:
        """Create a randomly named database with the snapshot's schema, and its role. Both are dropped
        even if this process dies.
        """
        super().__init__(snapshot.address)
        login = make_login()
        self.name = login.user
        self._janitor = Janitor(lambda: _drop_when_abandoned(self.address, self.name))
        self._connections = ExitStack()
        try:
            self._create_database()
            self._create_account(login, snapshot.objects)
            self._compare_catalogs(snapshot.objects, self._create_schema(snapshot.schema))
            self._read_catalog()
        except BaseException:
            self.close()
            raise

    def _create_database(self) -> None:
        """Create the empty database, and drop the copies and roles that earlier sessions abandoned."""
        with closing(_connect_outside(self.address)) as server:
            # The name keeps other sessions from taking the new database for an abandoned one.
            server.query(f"set application_name = {self.name}")
            for (abandoned,) in server.query(_ABANDONED_COPIES):
                with suppress(SceneError):
                    _drop(server.query, abandoned)
            server.query(f"create database {self.name} template template0")
            connection = OwnConnection(self.address, self.name)
        self.query = self._connections.enter_context(closing(connection)).query
        self.query(f"set application_name = {self.name}")

    def _create_account(self, login: Login, objects: list[SchemaObject]) -> None:
        """Create the role that owns the copy and nothing else, if the role of the tests may do so."""
        ((bypasses, inherits),) = self.query(
            "select rolsuper or rolbypassrls, rolinherit from pg_roles where rolname = current_user"
        )
        if not bypasses and any(_OWN_NAME.search(entry.definition) for entry in objects):
            self.no_account_reason = "the schema depends on the name of the role"
            return
        try:
            self.query(
                f"create role {self.name} login password '{login.password}' role current_user"
                f" {'bypassrls' if bypasses else ''} {'inherit' if inherits else 'noinherit'}"
            )
            # The server's rules may not let the new role log in.
            own = replace(self.address, user=login.user, password=login.password)
            OwnConnection(own, self.name).close()
            self.query(f"alter database {self.name} owner to {self.name}")
            self.login = login
        except QueryError as error:
            self.no_account_reason = re.sub(COPY_NAME, "demi_scene", error.message)
            with suppress(QueryError):
                self.query(f"drop role if exists {self.name}")

    def check_statement(self, sql: str) -> None:
        """Raise SceneError for a statement that could reach anything but the copy, or what it lacks."""
        if effect := find_outside_effect(sql):
            self.refuse(f"uses {effect}")
        self.describe(sql)

    def _create_schema(self, statements: list[str]) -> dict[str, str]:
        """Run the statements of a snapshot, and return the problem of each that has failed."""
        settings = [statement for statement in statements if statement.startswith("set ")]
        problems = create_all([*settings, "set synchronous_commit = off"], self._apply_setting)
        for statement in statements:
            is_routine = statement.startswith("CREATE OR REPLACE")
            if is_routine and (effect := find_outside_effect(statement)):
                problems[statement] = f"it uses {effect}; {self._describe_limit()}"
        self.query("set check_function_bodies = off")
        self.query(f"set {RESTORING} = on")
        self._become_owner()
        pending = [text for text in statements[len(settings) :] if text not in problems]
        problems |= create_all(pending, self._create)
        self.query("reset role")
        for (role,) in self.query(_HARMLESS_ROLES) if self.login else ():
            with suppress(QueryError):  # Then SET ROLE is denied, and the skip says so.
                self.query(f"grant {role} to {self.name}")
        # A role cannot be dropped while a copy names it, and the tests may want to drop it.
        self.can_be_kept = not self.query(_OTHER_ROLES)
        # Triggers and checks are the application's code, and must not run with the rights of the tests.
        self._become_owner()
        return problems

    def _become_owner(self) -> None:
        """Let demi's connection act as the role that owns the copy."""
        if self.login is not None:
            self.query(f"set role {self.name}")

    def _apply_setting(self, setting: str) -> None:
        """Make a setting the default of the copy."""
        self.query(f"alter database {self.name} {setting}")
        if setting.startswith("set default_transaction_isolation"):
            self.isolation = setting.split("'")[1]
        if setting.startswith(("set search_path", "set synchronous_commit")):
            self.query(setting)

    def _create(self, statement: str) -> None:
        """Run a statement of the schema as the owner of the copy, who may not install extensions."""
        if not statement.startswith("create extension"):
            self.query(statement)
            return
        self.query("reset role")
        try:
            self.query(statement)
        finally:
            self._become_owner()

    def _compare_catalogs(self, original: list[SchemaObject], problems: Mapping[str, str]) -> None:
        """Note in `missing` each object that the copy lacks or has in another form, with the cause."""
        present = {(entry.kind, entry.name): entry for entry in read_objects(self.query)}
        self.catalog = Catalog(original)
        for entry in original:
            if entry.problem:
                self.missing.append(entry)
            elif (entry.kind, entry.name) not in present:
                name = re.split(r" on |\(", entry.name)[0].rpartition(".")[2]
                named = re.compile(rf"[^(]*[ .]{re.escape(name)}(?!\w)")
                causes = (problem for text, problem in problems.items() if named.match(text))
                cause = next(causes, "demi does not copy such objects")
                self.missing.append(replace(entry, problem=cause))
            elif _essence(entry.definition) != _essence(present[entry.kind, entry.name].definition):
                self.missing.append(replace(entry, problem=DEFINED_DIFFERENTLY))
        for statement, problem in problems.items():
            if altered := re.match(r'alter table ((?:"[^"]*"|\S)+) (?!add constraint)', statement):
                name = statement_name(altered[1].replace('"', ""))
                self.missing.append(
                    SchemaObject("definition of", altered[1], name, problem=problem)
                )

    def reload(self) -> bool:
        """Read the catalog again if the schema has changed, and return whether it has."""
        if self.query(SCHEMA_VERSION)[0][0] == self._version:
            return False
        self.catalog = Catalog(read_objects(self.query))
        self._read_catalog()
        self._restored = Snapshot(self.address)
        self._restored_signatures = {}
        self._version = self.query(SCHEMA_VERSION)[0][0]
        return True

    def _read_catalog(self) -> None:
        """Load the copy's tables, columns, foreign keys and isolation level."""
        self.references = {}
        self._quoted: dict[str, str] = {}
        self._views: dict[str, str] = {}
        """For each materialized view, the table from which it is refreshed during a restore."""
        by_oid = {}
        self._forced = []
        for table, quoted, oid, is_view, is_forced in self.query(TABLES):
            by_oid[oid] = table
            self._quoted[table] = quoted
            if is_view:
                ((self._views[table],),) = self.query(
                    f"select '{SAVED}.v' || md5({literal(quoted)})"
                )
            if is_forced:
                self._forced.append(quoted)
        self.tables = list(self._quoted)
        self._unpopulated = self.query(
            "select oid::regclass::text from pg_class where relkind = 'm' and not relispopulated"
        )
        self._columns: dict[str, list[str]] = {table: [] for table in self.tables}
        for oid, column in self.query(_COLUMNS):
            self._columns.get(by_oid.get(oid, ""), []).append(column)
        for oid, column, target in self.query(_FOREIGN_KEYS):
            if oid in by_oid and target in by_oid:
                self.references.setdefault(by_oid[oid], {})[column] = by_oid[target]
        self._obstacles: defaultdict[str, list[tuple[str, str]]] = defaultdict(list)
        for oid, lift, put_back in self.query(_OBSTACLES):
            self._obstacles[by_oid.get(oid, "")].append((lift, put_back))
        # A function keeps its plan like a prepared statement, and no driver deallocates it.
        body = f"begin return query {signatures_of([*self._quoted.values()])}; end"
        self.query(
            "create or replace function pg_temp.signatures() returns table (demi_table int,"
            f" demi_signature text) language plpgsql as {literal(body)}"
        )
        self.product = f"PostgreSQL {self.query('show server_version')[0][0].split()[0]}"
        self.query("set default_transaction_isolation = 'read committed'")
        self.query("set lock_timeout = '20s'")
        self.query("set jit = off")

    @contextmanager
    def _seeing_all_rows(self) -> Iterator[None]:
        """Lift, inside this context, the policies that apply even to the owner of a table."""
        for quoted in self._forced:
            self.query(f"alter table {quoted} no force row level security")
        try:
            yield
        finally:
            for quoted in self._forced:
                self.query(f"alter table {quoted} force row level security")

    def _signatures(self) -> Mapping[str, object]:
        """Return the number of rows and the sum of their transaction ids for each table."""
        with self._seeing_all_rows():
            rows = self.query("select * from pg_temp.signatures()")
        return {self.tables[row[0]]: row for row in rows}

    def restore(self, snapshot: Snapshot) -> None:
        """Bring the tables and sequences to the state of a snapshot, without triggers and rules."""
        tables = self._tables_to_restore(snapshot)
        self._restored_signatures = {}  # If this fails halfway, the next restore does everything.
        with self._seeing_all_rows(), ExitStack() as lifted:
            for table in tables:
                for lift, put_back in self._obstacles[table]:
                    self.query(f"alter table {self._quoted[table]} {lift}")
                    lifted.callback(self.query, f"alter table {self._quoted[table]} {put_back}")
            for statement in refill([self._saved(table, snapshot) for table in tables]):
                self.query(statement)
        views = {self._quoted[view]: True for view in sorted(self._views.keys() & tables)}
        views |= {view: False for (view,) in self._unpopulated}
        for statement in (*refresh(views), set_sequences(snapshot.counters)):
            self.query(statement)
        self._restored, self._restored_signatures = snapshot, self._signatures()

    def _tables_to_restore(self, snapshot: Snapshot) -> list[str]:
        """Return the tables that differ from a snapshot, and those into which their deletion cascades."""
        return self.with_dependents(self._outdated_tables(snapshot))

    def _saved(self, table: str, snapshot: Snapshot) -> SavedTable:
        """Return the rows that a snapshot has for a table. Those of a materialized view go to its table."""
        name = self._views.get(table, self._quoted[table])
        rows = snapshot.tables.get(table, b"[]")
        source = (
            f"(select (typed).* from (select value::{name} as typed"
            f" from json_array_elements_text({literal(rows.decode())}) offset 0) as parsed)"
        )
        return SavedTable(name, self._columns[table], source if rows != b"[]" else "")

    def read(self, tables: Collection[str]) -> dict[str, list[Row]]:
        """Return the rows of these tables."""
        quoted = {table: self._quoted[table] for table in tables}
        with self._seeing_all_rows():
            found = aggregate_rows(self.query, quoted, "demi_row")
        return {table: json.loads(rows) for table, rows in found.items()}

    def capture(self, start: Snapshot, tables: Collection[str]) -> Snapshot:
        """Return the snapshot `start` with the present sequences and contents of these tables."""
        with self._seeing_all_rows():
            present = dump_tables(self.query, {table: self._quoted[table] for table in tables})
        return replace(start, tables=start.tables | present, counters=read_counters(self.query))

    def close(self) -> None:
        """Close the connection, and remove the copy and its role."""
        with suppress(SceneError):
            self._connections.close()
        self._janitor.clean_up()


def _essence(definition: str) -> list[str]:
    """Return the words of a definition that stay the same when the server prints it a second time.

    It then moves casts and parentheses, and names a schema only if the search path lacks it.
    """
    return re.findall(r"\w+|[<>=!]+", _INCIDENTAL.sub(" ", definition))


def _connect_outside(address: Address) -> OwnConnection:
    """Connect to the server, if possible not to the database of the tests, which they may want to drop."""
    try:
        return OwnConnection(address, "postgres")
    except SceneError:
        return OwnConnection(address, address.database)


def _drop(query: Query, name: str, options: str = "") -> None:
    """Drop a copy, and its role if it has one."""
    query(f"drop database if exists {name} {options}")
    if query(f"select 1 from pg_roles where rolname = '{name}'"):
        query(f"drop role {name}")


def _drop_when_abandoned(address: Address, name: str) -> None:
    """End the connections of a copy's owner, which may still be creating it, and then drop the copy."""
    with closing(_connect_outside(address)) as server:
        while server.query(
            "select pg_terminate_backend(pid), pg_sleep(0.005) from pg_stat_activity"
            f" where application_name = '{name}'"
        ):
            pass
        _drop(server.query, name, "with (force)")
