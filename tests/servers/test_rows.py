"""Every kind of stored data is compared and restored, or a limit says that it is not."""

from __future__ import annotations

import time
from contextlib import ExitStack

import pytest
from scratch_servers import run_client, scratch_server

from demi.databases.rows import DONE, is_error_line, shown
from demi.servers.databases import DATABASES

# name -> the setup, a change, and a query whose result a restore must bring back
POSTGRES = {
    "foreign key": (
        "create table a(id serial primary key); create table b(a int references a);"
        " insert into a default values; insert into b values (1);",
        "insert into a default values;",
        "table a; table b; select last_value, is_called from a_id_seq;",
    ),
    "identity and generated columns": (
        "create table a(id int generated always as identity, x int, y int generated always as (x * 2)"
        " stored); insert into a(x) values (1);",
        "insert into a(x) values (2);",
        "table a;",
    ),
    "odd names": (
        'create schema "s;x"; create table "s;x"."a\'%PLACE"("b c" text);'
        ' insert into "s;x"."a\'%PLACE" values (\'ERR\');',
        'update "s;x"."a\'%PLACE" set "b c" = \'ERROR\';',
        'table "s;x"."a\'%PLACE";',
    ),
    "trigger": (
        "create table a(x int); create table log(x int); create function f() returns trigger language plpgsql"
        " as $$begin insert into log values (1); return null; end$$; create trigger t after insert or delete"
        " on a for each row execute function f(); insert into a values (1);",
        "insert into a values (2);",
        "select count(*) from log;",
    ),
    "partitions": (
        "create table a(x int) partition by range (x);"
        " create table a1 partition of a for values from (0) to (9); insert into a values (1);",
        "insert into a values (2);",
        "table a;",
    ),
    "inheritance": (
        "create table a(x int); create table b(y int) inherits (a); insert into b values (1, 1);",
        "insert into a values (2);",
        "select count(*) from a;",
    ),
    "restarted sequence": (
        "create table a(id serial primary key); alter sequence a_id_seq restart with 100;",
        "insert into a default values;",
        "select last_value, is_called from a_id_seq;",
    ),
    "materialized view": (
        "create table a(x int); create materialized view m as select count(*) from a;",
        "insert into a values (1); refresh materialized view m;",
        "table m;",
    ),
    "column named t": (
        "create table a(t int, j int, x bytea); insert into a values (1, 1, '\\xff');",
        "update a set x = '\\xfe';",
        "table a;",
    ),
    "large object": (
        "select lo_from_bytea(77, 'a');",
        "select lo_put(77, 0, 'b'); select lo_create(0);",
        "select oid, lo_get(oid) from pg_largeobject_metadata;",
    ),
    "one row replaced by an equal number": (
        "create table a(x int); insert into a values (1), (2);",
        "delete from a where x = 1; insert into a values (3);",
        "select x from a order by x;",
    ),
}
MARIADB = {
    "auto_increment": (
        "create table a(id int auto_increment primary key)// insert into a values ()//",
        "insert into a values ()//",
        "select * from a// show create table a//",
    ),
    "trigger": (
        "create table a(n int)// insert into a values (10)// create table b(x int)// create trigger t after"
        " insert on b for each row begin\nupdate a set n = n - 1; -- it's one less\nend//"
        " insert into b values (1)//",
        "insert into b values (2)//",
        "select * from a// select action_statement from information_schema.triggers"
        " where trigger_name = 't'//",
    ),
    "system versioning": (
        "create table a(x int) with system versioning//",
        "insert into a values (1)//",
        "select count(*) from a for system_time all//",
    ),
    "binary": (
        "create table a(x binary(2))// insert into a values (x'ff00')//",
        "update a set x = x'fe00'//",
        "select hex(x) from a//",
    ),
    "bit": (
        "create table a(x bit(1))// insert into a values (0)//",
        "update a set x = 1//",
        "select x + 0 from a//",
    ),
    "view, generated column and odd names": (
        "create table `a'\\`(`x y` int, y int as (`x y` * 2))// create view v as select * from `a'\\`//"
        " insert into `a'\\`(`x y`) values (1)//",
        "update `a'\\` set `x y` = 2//",
        "select * from v//",
    ),
}
REDIS = {
    "string and hash": ("set a 1\nhset h x 1", "hset h y 2", "get a\nhgetall h"),
    "set and sorted set": ("sadd s 1\nzadd z inf a", "zadd z 2 a", "smembers s\nzscore z a"),
    "list": ("rpush l a b", "lset l 0 c", "lrange l 0 -1"),
    "binary value": ('set a "\\x80\\xc9"', 'set a "\\x80\\xca"', "getrange a 1 1\nbitcount a"),
    "text with ERR": ("set é ERROR", "set é ERR", "get é"),
    "expiry": ("set a 1", "expire a 100", "ttl a"),
    "database 9": ("select 9\nset a 1", "select 9\nincr a", "select 9\nget a"),
    "stream": ("xadd s 1-1 a 1\nxgroup create s g 0", "xadd s 2-1 a 1", "xlen s"),
    "pending entry": (
        "xadd s 1-1 a 1\nxgroup create s g 0",
        "xreadgroup group g c streams s >",
        "xpending s g",
    ),
}
CASES = {"postgres": POSTGRES, "mariadb": MARIADB, "redis": REDIS}
EMPTY = {
    "postgres": 'set client_min_messages = error; drop schema if exists public, "s;x" cascade;'
    " create schema public; select lo_unlink(oid) from pg_largeobject_metadata;",
    "mariadb": "drop database shop// create database shop//",
    "redis": "flushall",
}


class Database:
    """An emptied scratch server, and demi's view of its rows."""

    def __init__(self, kind, client):
        self.client = client
        self.rows = DATABASES[kind].rows(self.ask)
        self.run(EMPTY[kind])

    def run(self, text):
        output = run_client(self.client, text)
        assert "ERROR " not in output and "ERROR:" not in output, output
        return output

    def ask(self, query):
        *lines, last = run_client(self.client, query).split("\n")
        assert last == DONE and not any(map(is_error_line, lines)), [*lines, last]
        return lines

    def read(self):
        return shown(self.rows, self.ask)


@pytest.fixture(scope="module")
def connect():
    """Return an emptied database of a kind. Each server starts once for the module."""
    with ExitStack() as stack:
        clients = {}

        def emptied(kind):
            if kind not in clients:
                clients[kind] = stack.enter_context(scratch_server(kind))
            return Database(kind, clients[kind])

        yield emptied


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "case"), [(kind, case) for kind in CASES for case in CASES[kind]])
def test_a_change_is_seen_and_undone(connect, kind, case):
    database = connect(kind)
    setup, change, probe = CASES[kind][case]
    database.run(setup)
    expected = database.run(probe)
    database.rows.keep()
    saved = database.read()
    for _ in range(2):
        database.run(change)
        assert database.read() != saved
        database.rows.restore()
        assert database.read() == saved
        assert database.run(probe) == expected
    assert database.rows.limits == []


@pytest.mark.slow
def test_postgres_compares_and_empties_a_table_that_is_created_later(connect):
    database = connect("postgres")
    database.run("create table a(x int);")
    database.rows.keep()
    database.run("create table b(id serial);")
    for _ in range(2):
        database.run("insert into b default values;")
        assert database.read() == {"a": [], "b": [{"id": 1}]}
        database.rows.restore()
        assert database.read() == {"a": []}


@pytest.mark.slow
def test_postgres_restores_each_of_two_saved_copies(connect):
    database = connect("postgres")
    database.run("create table a(x int); insert into a values (1);")
    database.rows.keep()
    database.run("update a set x = 2;")
    later = DATABASES["postgres"].rows(database.ask, "demi_kept_1")
    later.keep()
    for rows, value in [(database.rows, 1), (later, 2), (later, 2), (database.rows, 1)]:
        rows.restore()
        assert database.read() == {"a": [{"x": value}]}


@pytest.mark.slow
def test_postgres_names_a_second_database_as_a_limit(connect):
    database = connect("postgres")
    database.run("create database reports;")
    database.rows.keep()
    database.run("drop database reports;")
    (limit,) = database.rows.limits
    assert "'reports'" in limit


@pytest.mark.slow
def test_mariadb_restores_a_sequence(connect):
    database = connect("mariadb")
    database.run("create sequence s// select nextval(s)//")
    database.rows.keep()
    for _ in range(2):
        assert database.run("select nextval(s)//") == "2"
        database.rows.restore()


def test_mariadb_empties_a_table_that_is_created_later_and_says_so(connect):
    database = connect("mariadb")
    database.rows.keep()
    database.run("create table b(x int)//")
    for _ in range(2):
        database.run("insert into b values (1)//")
        database.rows.restore()
        assert database.run("select count(*) from b//") == "0"
    (limit,) = database.rows.limits
    assert "'b'" in limit


@pytest.mark.slow
def test_redis_restores_a_key_that_has_expired_since(connect):
    database = connect("redis")
    database.run("set a 1 ex 1000")
    database.rows.keep()
    database.run("pexpire a 1")
    while database.run("exists a") != "0":
        time.sleep(0.001)
    database.rows.restore()
    assert database.read() == {"redis keys": [{"key": "a", "value": "1", "expires": True}]}
