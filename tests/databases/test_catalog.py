"""Following statements through the objects of a schema."""

import sqlite3
from contextlib import closing

import pytest

from demi.databases.catalog import Catalog
from demi.databases.model import SQLITE, Address, SchemaObject, Snapshot
from demi.databases.sqlite import WHOLE_FILE, SqliteCopy
from demi.databases.statements import parse_sql


def function(name, body, options=""):
    return SchemaObject(
        "function", name, name, f"FUNCTION {name}()\n LANGUAGE plpgsql\n{options}AS {body}"
    )


CATALOG = Catalog(
    [
        *(SchemaObject("table", name, name) for name in ("stock", "orders", "prices")),
        SchemaObject("view", "present", "present", "SELECT n FROM stock"),
        SchemaObject("trigger", "t", "orders", "AFTER INSERT ON orders EXECUTE FUNCTION take()"),
        function("take", "UPDATE present SET n = price()"),
        function("price", "SELECT n FROM prices FOR UPDATE"),
        function("anything", "EXECUTE $1"),
        function("any_query", "EXECUTE $1", " STABLE\n"),
    ]
)


@pytest.mark.parametrize(
    ("sql", "table", "reads", "writes"),
    [
        ("SELECT n FROM present", "stock", "present stock", ""),
        ("UPDATE present SET n = 1", "stock", "", "present stock"),
        ("SELECT price(), lower('A')", "prices", "prices", ""),
        ("SET LOCAL a = 1; SELECT take()", "stock", "present stock prices", "present stock"),
        (
            "INSERT INTO orders VALUES (1)",
            "orders",
            "orders present stock prices",
            "orders present stock",
        ),
        ("SELECT anything('')", "", "", "*"),
        ("SELECT any_query('')", "orders", "* orders present stock prices", ""),
    ],
)
def test_what_a_statement_touches_indirectly(sql, table, reads, writes):
    statement = CATALOG.resolve(parse_sql(sql))
    assert (statement.table, statement.reads, statement.writes) == (
        table,
        {*reads.split()},
        {*writes.split()},
    )


def test_an_sqlite_copy_says_itself_what_has_changed(tmp_path):
    with closing(sqlite3.connect(":memory:")) as source:
        source.executescript(
            """create table a (n); create table b (n); insert into a values (-1);
            create view v as select * from a;
            create trigger t instead of update on v begin update a set n = new.n; end"""
        )
        start = Snapshot(Address(SQLITE, ":memory:"), tables={WHOLE_FILE: source.serialize()})
    with closing(SqliteCopy(start, tmp_path / "copy")) as copy:
        for _ in range(2):
            assert copy.changed_tables() == []
            with closing(sqlite3.connect(copy.path)) as worker:
                worker.executescript("update v set n = -2; insert into b values (1); delete from b")
            assert (
                copy.changed_tables() == ["a"] and "a" in copy.describe("update v set n = 1").writes
            )
            copy.restore(start)
