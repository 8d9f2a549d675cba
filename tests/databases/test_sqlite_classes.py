"""Every way of sending a statement to SQLite passes through the callback exactly once."""

import sqlite3
from contextlib import closing

import pytest

from demi.databases.sqlite_classes import intercepting_connection


class OwnCursor(sqlite3.Cursor):
    def execute(self, sql, *parameters):
        return super().execute(sql, *parameters)


class ChoosesCursor(sqlite3.Connection):
    def cursor(self):
        return super().cursor(OwnCursor)


class ChoosesRows(sqlite3.Connection):
    def cursor(self):
        cursor = super().cursor()
        cursor.row_factory = sqlite3.Row
        return cursor


class ExecutesByCursor(sqlite3.Connection):
    def execute(self, sql, *parameters):
        return self.cursor().execute(sql, *parameters)


@pytest.mark.parametrize("base", [sqlite3.Connection, ChoosesCursor, ChoosesRows, ExecutesByCursor])
def test_each_call_is_seen_once(base):
    seen = []

    def around(connection, method, call, *arguments):
        seen.append(method)
        return call(*arguments)

    with closing(sqlite3.connect(":memory:", factory=intercepting_connection(base, around))) as db:
        db.executescript("create table t(n)")
        db.executemany("insert into t values (?)", [(1,), (2,)])
        db.commit()
        assert db.execute("select sum(n) from t").fetchone()[0] == 3
        row = db.cursor().execute("select ? as n", (4,)).fetchone()
        assert row["n" if base is ChoosesRows else 0] == 4
        assert isinstance(db.cursor(), OwnCursor) == (base is ChoosesCursor)
    assert seen == ["executescript", "executemany", "commit", "execute", "execute"]
