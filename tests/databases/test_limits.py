"""Racing requests change nothing outside their copy, with and without an account of their own."""

import os
import signal
import subprocess
import time
from contextlib import closing

import pytest
from scratch_servers import run_client, scratch_server

from demi.databases.drivers import OwnConnection, QueryError
from demi.databases.model import MYSQL, POSTGRES, REDIS, Address, SceneError
from demi.databases.mysql import guard as mysql_guard
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.mysql.snapshot import snapshot_mysql
from demi.databases.postgres import guard as postgres_guard
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.postgres.snapshot import snapshot_postgres
from demi.databases.redis.copy import RedisCopy, snapshot_redis
from demi.servers.installed import installed

from .cases import TABLE, WRITE, Case, prepare, race

INVOICES = "create table invoices (id int primary key); insert into invoices values (1), (2), (3)"
DELETE = "delete from billing.invoices order by id limit 1"
WITHOUT_ACCOUNT = "it has no account that is limited to the copy"


def into_billing(schema, statement):
    return Case(TABLE + schema, write=(WRITE, statement), expected="billing")


MYSQL_WAYS = {
    "qualified": into_billing("", DELETE),
    "by_trigger": into_billing(
        f"create trigger follow after update on {{t}} for each row {DELETE}", "do 1"
    ),
    "by_view": into_billing(
        "create view v as select * from billing.invoices", "delete from v limit 1"
    ),
    "by_routine": into_billing(f"create procedure p() sql security definer {DELETE}", "call p()"),
    "own_name": Case(write=("update ignore own_name.{t} set n = :n - 1",), expected="own_name"),
    "own_sequence": Case(
        TABLE + "create sequence s nocache; create table orders (id int default next value for s)",
        write=(WRITE, "insert into orders values ()"),
    ),
    "other_sequence": into_billing(
        "create table orders (id int default next value for billing.s)",
        "insert into orders values ()",
    ),
    "by_use": Case(write=(WRITE, "use billing", "delete from invoices limit 1"), expected="USE"),
    "prepared": Case(write=(WRITE, f"prepare p from '{DELETE}'", "execute p"), expected="copy"),
}


@pytest.mark.slow
@pytest.mark.parametrize("user", ["admin", "app"])
def test_no_way_leads_into_another_mysql_database(tmp_path, mariadb, user):
    mariadb.create("billing", f"{INVOICES}; create sequence s nocache", user)
    reasons = race(tmp_path, mariadb, user, MYSQL_WAYS)
    assert (WITHOUT_ACCOUNT in reasons) == (user == "app")
    assert mariadb.ask("select * from billing.invoices").split() == ["1", "2", "3"]
    assert {mariadb.ask(f"select n from {name}.{name}_stock") for name in MYSQL_WAYS} == {"5"}
    # Each sequence has given one number to its test, which no rollback returns.
    for sequence in ("billing.s", "own_sequence.s"):
        assert mariadb.ask(f"select next_not_cached_value from {sequence}") == "2"


@pytest.mark.slow
@pytest.mark.parametrize("user", ["root", "app"])
def test_no_way_leads_out_of_a_postgres_copy(tmp_path, postgres, user):
    postgres.create("billing", "create table calls (id int);", "root")
    place = f"host={postgres.socket} dbname=billing user=root"
    setting = f"alter role {user} set work_mem = 999"
    cases = {
        "statement": Case(write=(WRITE, setting), expected="alter role"),
        "in_block": Case(write=(WRITE, f"do 'begin {setting}; end'"), expected="alter role"),
        "in_function": Case(
            TABLE
            + f"create function f() returns void language sql security definer as '{setting}';",
            write=(WRITE, "select f()"),
            expected="the function public.f() was not copied",
        ),
    }
    if user == "root":
        cases["by_dblink"] = Case(
            TABLE + "create extension dblink;",
            write=(WRITE, f"select dblink_exec('{place}', 'insert into calls values (1)')"),
            expected="dblink",
        )
        foreign = f"""{TABLE} create extension postgres_fdw; create server s foreign data wrapper
            postgres_fdw options (host '{postgres.socket}', dbname 'billing');
            create user mapping for root server s options (user 'root');
            create foreign table calls (id int) server s;"""
        cases["foreign_used"] = Case(
            foreign,
            write=(WRITE, "insert into calls values (2)"),
            expected="the foreign table public.calls was not copied",
        )
        cases["foreign_unused"] = Case(foreign)
    reasons = race(tmp_path, postgres, user, cases)
    assert (WITHOUT_ACCOUNT in reasons) == (user == "app")
    assert postgres.ask("select count(*) from pg_db_role_setting;") == "0"
    # Only the test's own call through dblink, which no rollback undoes, has arrived.
    assert postgres.ask("\\connect billing\ntable calls;") == ("1" if user == "root" else "")


def make_copy(server, user):
    server.create("original", TABLE, user)
    engine = POSTGRES if server.is_postgres else MYSQL
    address = Address(engine, "original", server.socket, 5432 * server.is_postgres, user)
    with closing(OwnConnection(address, "original")) as own:
        if server.is_postgres:
            return PostgresCopy(snapshot_postgres(address, own.query, False))
        return MysqlCopy(snapshot_mysql(address, own.query))


def assert_denied(copy, statements):
    """Send statements as the copy's account, past the relay and its checks."""
    where = copy.address
    address = Address(
        where.engine, copy.name, where.host, where.port, copy.login.user, copy.login.password
    )
    with closing(OwnConnection(address, copy.name)) as worker:
        worker.query("delete from original_stock")
        for statement in statements:
            with pytest.raises(QueryError, match=r"denied|must be|must have"):
                worker.query(statement)


@pytest.mark.slow
def test_the_mysql_server_itself_confines_the_account(mariadb):
    mariadb.run(  # These are the least rights that the manual asks for.
        "create user least@localhost; grant create user, process on *.* to least@localhost;"
        r" grant all on `demi\_scene\_%`.* to least@localhost with grant option;"
        " grant all on original.* to least@localhost"
    )
    with closing(make_copy(mariadb, "least")) as copy:
        similar = copy.name.replace("_", "x")
        assert_denied(
            copy,
            ["delete from original.original_stock", "use original", f"create database {similar}"],
        )
    assert not mariadb.leftovers()


@pytest.mark.slow
def test_databases_that_are_open_to_everyone_are_refused_even_with_an_account(mariadb):
    mariadb.run("create database test_open; grant all on test_open.* to public")
    try:
        with (
            closing(make_copy(mariadb, "admin")) as copy,
            pytest.raises(SceneError, match="test_open"),
        ):
            copy.check_statement("delete from test_open.t")
    finally:
        mariadb.run("revoke all on test_open.* from public; drop database test_open")


@pytest.mark.slow
def test_the_postgres_server_itself_confines_the_role(postgres):
    with closing(make_copy(postgres, "root")) as copy:
        assert_denied(
            copy,
            ["drop database original", "alter role app nologin", "set role root", "create role r"],
        )
    assert not postgres.leftovers()


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.needs(name)) for name in ("postgres", "mariadb")]
)
def test_the_account_is_removed_after_an_interruption(tmp_path, request, name, number):
    server = request.getfixturevalue(name)
    cases = {f"stopped{index}": Case() for index in range(3)}
    with subprocess.Popen(**prepare(tmp_path, server, "admin", cases), process_group=0) as tests:
        while len(server.leftovers()) < 2:
            assert tests.poll() is None
        os.killpg(tests.pid, number)
    for _ in range(600):
        if not server.leftovers():
            break
        time.sleep(0.1)
    assert not server.leftovers()


@pytest.mark.slow
@pytest.mark.needs("redis")
def test_a_redis_copy_reaches_neither_the_original_nor_another_database(tmp_path):
    redis = pytest.importorskip("redis")
    with scratch_server("redis") as client:
        run_client(client, "set a 1\nselect 1\nset b 2")
        snapshot = snapshot_redis(Address(REDIS, "1", client[-1]))
        with closing(RedisCopy(snapshot, tmp_path / "copy", installed("redis-server"))) as copy:
            copy.restore(snapshot)
            for command in ("SELECT 0", "MOVE b 0", "SWAPDB 0 1", f"CONFIG SET dir {tmp_path}"):
                with pytest.raises(SceneError):
                    copy.check_command(command.split())
            for call in ("'MOVE', 'b', 0", "'MIGRATE'", "'SELECT', 2"):
                with pytest.raises(redis.ResponseError) as error:
                    copy.client.eval(f"return redis.call({call})", 0)
                with pytest.raises(SceneError):
                    copy.check_error(str(error.value))
            copy.client.flushall()
            assert copy.read(copy.changed_tables()) == {"b": []}
            copy.client.eval("redis.call('SELECT', 0); redis.call('SET', 'a', 3)", 0)
            with pytest.raises(SceneError):
                copy.changed_tables()
        assert run_client(client, "get a\nselect 1\nget b").split() == ["1", "OK", "2"]


@pytest.mark.parametrize(
    ("sql", "is_refused"),
    [
        ("UPDATE IGNORE billing.t SET n = 1", True),
        ("delete t from t, `Billing` /* old */ . t", True),
        ('insert "billing".t values (1)', True),
        ("select 1 /*!50000 from billing*/.t", True),
        ("select 'a\\' from billing.t -- '", True),
        ("select 1; drop database billing", True),
        ("select 1; flush tables", True),
        ("/* tag */ use billing", True),
        ("set names utf8, @@global.max_connections = 1", True),
        ("set global max_connections = 1", True),
        ("select 1 into outfile 'x'", True),
        ("execute immediate @text", True),
        ("create table t (n int) engine = federated", True),
        ("create event e on schedule every 1 day do select 1", True),
        ("insert into t values ('ann@billing.example', 'it''s; use billing')", False),
        ("select billing, t.global, @@global.time_zone from t use index (i) -- billing.t", False),
        ("update t set password = 'a', global = 1, engine = 2", False),
        ("(select 1) union (select 2);", False),
        ("set session transaction isolation level read committed", False),
    ],
)
def test_which_mysql_statements_are_refused(sql, is_refused):
    assert bool(mysql_guard.find_outside_effect(sql, ["billing"])) == is_refused


@pytest.mark.parametrize(
    ("sql", "is_refused"),
    [
        ("select 1; /* it's */ DROP\nDATABASE billing", True),
        ("do $a$ begin execute 'drop role ann'; end $a$", True),
        ("copy t to '/tmp/t'", True),
        ("copy (select 1) to program 'true'", True),
        ("prepare transaction 'a'", True),
        ('select "pg_terminate_backend"(1)', True),
        ("grant ann to bob", True),
        (
            "insert into t values ('drop database billing', $$grant a to b$$, E'\\' drop role a')",
            False,
        ),
        ('select "grant" from "create user"', False),
        ("select language c, dblink_url from t", False),
        ("copy t from stdin", False),
    ],
)
def test_which_postgres_statements_are_refused(sql, is_refused):
    assert bool(postgres_guard.find_outside_effect(sql)) == is_refused
