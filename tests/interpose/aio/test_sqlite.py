"""SQLite on hosts with threads: the user's files never change, and every changed row is seen."""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import shutil
import sqlite3
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from demi.core.errors import EnvironmentFailure
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.request_scope import enter_request
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python import sqlite_files
from demi.interpose.python.sqlite_rows import REMOVED_SUFFIX


class EarlyCursor(sqlite3.Cursor):
    """A subclass that is defined before any patch, like that of a framework."""


class EarlyConnection(sqlite3.Connection):
    """The same for connections."""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    make("real.db", "CREATE TABLE notes (text); INSERT INTO notes VALUES ('keep')")
    os.symlink("real.db", "link.db")
    return tmp_path


def make(path, script):
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(script)


def files():
    return {path.name: path.read_bytes() for path in Path().iterdir()}


@contextmanager
def run(*functions):
    """Run each function in a thread; yield the world, the results and the labels of the events."""
    results = []

    async def main(host):
        calls = [asyncio.to_thread(function) for function in functions]
        results[:] = await asyncio.gather(*calls, return_exceptions=True)

    world = AsyncioWorld({"api": Service(main)}, threads=True)
    try:
        world.reset(0)
        labels = []
        while enabled := world.enabled():
            labels.append(world.label(enabled[0]))
            world.step(enabled[0])
        yield world, results, labels
    finally:
        world.close()


def connect(name="app.db", **options):
    return sqlite3.connect(name, isolation_level=None, **options)


def tables(world):
    return world.loop.threads.databases.tables(0)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("sql", "values"),
    [
        ("ATTACH DATABASE 'real.db' AS other", ()),
        ("attach ? as other", ("{here}/real.db",)),
        ("/* as */ ; ATTACH 'link' || CAST('.db' AS TEXT) -- as\n AS other;", ()),
        ('ATTACH "real.db" AS other', ()),
        ("ATTACH 'file://localhost{here}/re%61l.db?mode=rw#end' AS other", ()),
    ],
)
def test_attach_changes_a_copy(project, sql, values):
    def work():
        connection = connect()
        connection.execute(sql.format(here=project), [v.format(here=project) for v in values])
        connection.execute("UPDATE other.notes SET text = text || ' changed'")

    before = files()
    with run(work) as (world, results, _):
        assert results == [None]
        assert tables(world) == {"notes": [{"text": "keep changed"}]}
    assert files() == before


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "execute",
    [
        lambda sql: connect().executescript(sql),
        lambda sql: connect().cursor(EarlyCursor).execute(sql),
        lambda sql: connect(factory=EarlyConnection).execute(sql),
        lambda sql: sqlite3.Connection("app.db").execute(sql),
        lambda sql: connect(":memory:").execute(sql),
    ],
)
def test_vacuum_into_writes_inside_the_run(project, execute):
    def work():
        execute(f"VACUUM main INTO '{project}/backup.db'")
        return os.path.exists("backup.db")

    before = files()
    with run(work) as (_, results, _):
        assert results == [True]
    assert files() == before


@pytest.mark.parametrize("sql", ["ATTACH 'new.db' AS other", "VACUUM INTO 'new.db'"])
def test_a_statement_that_bypasses_the_redirection_fails(sql):
    before = files()
    with run(lambda: EarlyCursor(connect()).execute(sql)) as (_, results, _):
        assert isinstance(results[0], sqlite3.OperationalError)
    assert files() == before


def test_shared_memory_databases_make_no_file_and_end_with_the_run():
    def work():
        first, second = (connect("file::memory:?cache=shared", uri=True) for _ in range(2))
        first.execute("CREATE TABLE t AS SELECT 1 AS n")
        return second.execute("SELECT n FROM t").fetchall()

    before = files()
    with run(work) as (_, results, _):
        assert results == [[(1,)]]
    assert files() == before


def test_the_write_ahead_log_is_included_and_left_as_it_is():
    with closing(sqlite3.connect("wal.db")) as server:
        server.executescript("PRAGMA journal_mode=WAL; CREATE TABLE t AS SELECT 7 AS n")
        before = files()
        assert before["wal.db-wal"]
        with run(lambda: connect("wal.db").execute("SELECT n FROM t").fetchall()) as (
            _,
            results,
            _,
        ):
            assert results == [[(7,)]]
        assert files() == before


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "definition",
    ["(id INTEGER PRIMARY KEY, n COLLATE NOCASE)", "(id, n)", "(id PRIMARY KEY, n) WITHOUT ROWID"],
)
@pytest.mark.parametrize("journal", ["DELETE", "WAL"])
def test_all_changed_rows_of_a_large_table_are_read(definition, journal):
    make(
        "big.db",
        f"""PRAGMA journal_mode={journal}; CREATE TABLE t {definition};
        WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 3000)
        INSERT INTO t SELECT i, 'a' FROM c; CREATE TABLE same AS SELECT * FROM t""",
    )

    def work():
        connection = connect("big.db")
        connection.executescript(
            """UPDATE t SET n = 'A' WHERE id = 2000; DELETE FROM t WHERE id IN (5, 6);
            INSERT INTO t VALUES (6, 'a'), (4000, NULL)"""
        )
        return connection  # it stays open, so the changes stay in the log

    with run(work) as (world, _, _):
        assert tables(world) == {
            "t": [{"id": 2000, "n": "A"}, {"id": 4000, "n": None}],
            "t" + REMOVED_SUFFIX: [{"id": 5, "n": "a"}, {"id": 2000, "n": "a"}],
            "same": [],
            "same" + REMOVED_SUFFIX: [],
        }
        assert not world.hosts[0].disk.files, "the database was read into memory"


def test_tables_of_one_name_in_two_files_are_both_read():
    def work():
        connect("second.db").execute("CREATE TABLE notes AS SELECT 'other' AS text")
        connect("real.db").execute("CREATE TABLE tags (note REFERENCES notes)")

    with run(work) as (world, _, _):
        assert tables(world)["notes"] == [{"text": "keep"}]
        assert tables(world)["second.db:notes"] == [{"text": "other"}]
        assert world.loop.threads.databases.foreign_keys(0)["tags"] == {"note": "notes"}


def test_busy_timeout_waits_in_virtual_time():
    def work():
        holder, waiter = connect("real.db"), connect("real.db")
        holder.execute("BEGIN IMMEDIATE")
        waiter.execute("PRAGMA busy_timeout = 40000")
        with pytest.raises(sqlite3.OperationalError):
            waiter.execute("DELETE FROM notes")
        return waiter.execute("PRAGMA busy_timeout").fetchone()

    with run(work) as (world, results, _):
        assert results == [(40000,)]
        assert world.node_time(0) == pytest.approx(40)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("begin", "events"), [("BEGIN", 0), ("begin immediate", 1), ("BEGIN EXCLUSIVE", 1)]
)
def test_taking_the_write_lock_is_a_preemption_point(begin, events):
    with run(lambda: connect().execute(begin)) as (_, _, labels):
        assert len(labels) == events


def test_an_empty_database_has_empty_content(project):
    with run(connect) as (world, _, _):
        assert world.loop.threads.databases.contents() == {str(project / "app.db"): b""}


def test_removing_or_replacing_the_file_changes_the_database():
    def work():
        shutil.copyfile("real.db", "copy.db")
        os.remove("real.db")
        count = "SELECT count(*) FROM sqlite_master"
        return [connect(name).execute(count).fetchone()[0] for name in ("real.db", "copy.db")]

    with run(work) as (_, results, _):
        assert results == [[0, 1]]


def catching_everything():
    try:
        connect("real.db")
    except Exception:
        return 500


def test_an_oversized_database_ends_the_run_although_the_program_catches_it(monkeypatch):
    monkeypatch.setattr(sqlite_files, "MAX_DATABASE_BYTES", 100)
    with pytest.raises(EnvironmentFailure) as raised, run(catching_everything):
        pass
    assert raised.value.where.endswith("real.db")


def test_a_full_temporary_folder_ends_the_run(monkeypatch):
    def full(*args):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(shutil, "copyfile", full)
    with (
        pytest.raises(EnvironmentFailure, match=os.strerror(errno.ENOSPC)),
        run(catching_everything),
    ):
        pass


def test_a_write_that_the_disk_rejects_ends_the_run():
    def work():
        connection = connect("real.db")
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, limits[1]))
        try:
            connection.execute("INSERT INTO notes VALUES (zeroblob(2000000))")
        except sqlite3.Error:
            return 500
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    with pytest.raises(EnvironmentFailure), run(work):
        pass


def test_the_applications_own_quota_is_its_own_error():
    def work():
        connect("real.db").executescript(
            "PRAGMA max_page_count = 3; INSERT INTO notes VALUES (zeroblob(100000))"
        )

    with run(work) as (_, results, _):
        assert results[0].sqlite_errorcode == sqlite3.SQLITE_FULL


def test_files_of_an_abandoned_run_are_not_reused(project):
    """A debugger ends its process in the middle of a run, and the next one uses the same folder."""

    def work():
        return connect().execute("SELECT count(*) FROM sqlite_master").fetchone()

    with run(work) as (world, results, _):
        following = Path(world.loop.threads.databases._folder).with_name("2")
        following.mkdir()
        shutil.copy("real.db", following / "0-app.db")
        world.reset(0)
        world.step(world.enabled()[0])
        assert following.exists() and results == [(0,)]


def test_statements_are_logged_with_their_request_and_line():
    def work():
        enter_request("first")
        with sqlite3.connect("real.db") as connection:
            connection.execute("DELETE FROM notes")

    with run(work) as (world, _, _):
        delete, commit = world.loop.threads.databases.statements
    assert delete[:2] == ("first", "DELETE FROM notes") and commit.sql == "COMMIT"
    assert (
        delete.frames[0] == f"{os.path.relpath(__file__)}:{work.__code__.co_firstlineno + 3} work"
    )


def test_a_request_draws_the_same_values_in_any_order():
    def draws(label):
        def work():
            enter_request(label)
            return os.urandom(8), connect().execute("SELECT random()").fetchone()

        return work

    with (
        run(draws("a"), draws("b")) as (_, forwards, _),
        run(draws("b"), draws("a")) as (_, back, _),
    ):
        assert forwards == back[::-1] and forwards[0] != forwards[1]
