"""The parts of `pytest --demi-races` that work without a test process."""

import sqlite3

import pytest

from demi.core.errors import TargetError
from demi.webapp.scenes import replay
from demi.webapp.scenes.capture.routes import RouteNames
from demi.webapp.scenes.capture.tracking import is_local
from demi.webapp.scenes.databases.sqlite import WHOLE_FILE, SqliteCopy
from demi.webapp.scenes.messages import POSTGRES, SQLITE, Address, Snapshot
from demi.webapp.scenes.statements import ANY_TABLE, parse_redis, parse_sql


@pytest.mark.parametrize(
    ("sql", "reads", "writes", "locks"),
    [
        ('SELECT "a"."x" FROM "a" INNER JOIN public.b ON 1', "a b", "", ""),
        ("select * from a, b as c where x = 'update d set'", "a b", "", ""),
        ("SELECT x FROM `a` WHERE id = 1 FOR UPDATE OF a", "a", "", "a"),
        ("INSERT INTO a VALUES (1) ON CONFLICT (id) DO UPDATE SET x = 2", "", "a", "a"),
        ("INSERT INTO a VALUES (1) ON DUPLICATE KEY UPDATE x = 2", "", "a", "a"),
        ("/* it's a tag */ WITH n AS (UPDATE a SET x = 1) SELECT 1 FROM b", "b", "a", "a"),
        ("DELETE FROM a WHERE id IN (SELECT id FROM b)", "a b", "a", "a"),
        ("SELECT pg_advisory_xact_lock(7)", "", "", ANY_TABLE),
        ("BEGIN IMMEDIATE", "", "", ANY_TABLE),
        ("ROLLBACK TO SAVEPOINT s1", "", "", ""),
    ],
)
def test_the_tables_of_a_statement(sql, reads, writes, locks):
    statement = parse_sql(sql)
    found = statement.reads, statement.writes, statement.locks
    assert found == tuple(set(names.split()) for names in (reads, writes, locks))
    assert not statement.ends_transaction


def test_the_text_of_a_statement_does_not_depend_on_its_values():
    first = parse_sql("UPDATE t1 SET at = '2031-01-01', n = 12 WHERE id IN (1, 2)")
    assert first == parse_sql("UPDATE t1 SET at = 'it''s', n = 3.5 WHERE id IN (7, 8, 9)")
    assert first.table == "t1"


def test_redis_keys_of_one_pattern_conflict():
    block = parse_redis([["MULTI"], ["INCR", "cart:17"], ["EXEC"]])
    assert block.conflicts_with(parse_redis([["GET", "cart:4"]]))
    assert not block.conflicts_with(parse_redis([["SET", "user:17", "x"]]))


def test_routes_are_learned_from_path_parameters():
    routes = RouteNames()
    assert (
        routes.learn("POST", "/users/ann/tags/ann", {"user": "ann", "tag": "ann"}).count("{") == 2
    )
    assert routes.name("POST", "/users/bob/tags/new", None) == "POST /users/{user}/tags/{tag}"


@pytest.mark.parametrize(
    ("host", "expected"),
    [("localhost", True), ("::1", True), ("/run/pg", True), ("db", False), ("192.0.2.1", False)],
)
def test_only_this_machine_is_local(host, expected):
    assert is_local(Address(POSTGRES, "shop", host)) is expected


@pytest.mark.parametrize(
    "settings",
    [
        {"test": "../test_other.py::test"},
        {"test": "-pmodule::test"},
        {"test": "--pdb", "manage_py": "manage.py"},
        {"test": "shop", "manage_py": "other.py"},
    ],
)
def test_a_trace_can_only_name_tests_of_this_project(tmp_path, monkeypatch, settings):
    (tmp_path / "project").mkdir()
    for name in ("test_other.py", "project/-pmodule", "project/manage.py", "project/other.py"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setattr(replay.subprocess, "Popen", lambda *_, **__: pytest.fail("it was started"))
    with pytest.raises(TargetError):
        replay.load_pair(settings | {"partner_test": settings["test"]})


def test_a_copy_keeps_only_the_chosen_tables_of_a_run(tmp_path):
    source = sqlite3.connect(":memory:")
    source.executescript("create table a (id integer primary key); create table b (a references a)")
    start = Snapshot(Address(SQLITE, ":memory:"), tables={WHOLE_FILE: source.serialize()})
    copy = SqliteCopy(start, tmp_path / "copy")
    worker = sqlite3.connect(copy.path)
    worker.executescript("begin; insert into a values (1); insert into b values (1)")
    assert copy.is_locked()
    worker.commit()
    worker.close()
    copy.written.add("a")
    assert copy.changed_tables() == ["a", "b"] and not copy.is_locked()
    copy.restore(copy.capture(start, ["a"]))
    assert copy.read(copy.tables) == {"a": [{"id": 1}], "b": []}
    copy.close()
    assert not list(tmp_path.iterdir())
