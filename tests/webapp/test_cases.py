"""Correct and wrong applications that once got the wrong verdict. Each file of `cases` says which it is."""

from __future__ import annotations

import sqlite3
import subprocess
import sys

import pytest
from needs import require, require_program

from .conftest import findings

pytestmark = pytest.mark.slow
STATE, SUCCESSES, ERROR, NOTE, CLEAN = "wrong state", "extra success", "error", "note", None

IN_PROCESS = {
    "alarm_412": NOTE,
    "alarm_background_state": NOTE,
    "alarm_commit_refresh": NOTE,
    "alarm_count_and_page": NOTE,
    "alarm_error_wording": NOTE,
    "alarm_etag": CLEAN,
    "alarm_token_in_sentence": CLEAN,
    "miss_1000_rows": STATE,
    "miss_503": ERROR,
    "miss_begin_immediate": STATE,
    "miss_delete_returns": NOTE,
    "miss_foreign_key": STATE,
    "miss_list_order": NOTE,
    "miss_location": SUCCESSES,
    "miss_mail_twice": STATE,
    "miss_mounted_application": STATE,
    "miss_optional_parameter": SUCCESSES,
    "miss_path_word": SUCCESSES,
    "miss_quota": STATE,
    "miss_random_amount": STATE,
    "sqlite_attach": CLEAN,
    "sqlite_busy_timeout": CLEAN,
    "sqlite_empty_file": CLEAN,
    "threads_async_view": STATE,
    "threads_blocking_call": STATE,
    "threads_one_worker": CLEAN,
    "versions_lock_class": CLEAN,
}
WITH_SERVER = {
    "alarm_redis_random_keys": ("redis-server", CLEAN),
    "alarm_sequence_gap": ("postgres", NOTE),
    "miss_redis_database_9": ("redis-server", STATE),
    "miss_third_request": ("postgres", STATE),
    "missed_binary_value": ("redis-server", STATE),
    "missed_column_named_t": ("postgres", STATE),
    "reset_sequence": ("postgres", CLEAN),
}


def needs(server):
    require("ptrace")
    require_program(server)


OF_NO_ORDER = {"alarm_background_state", "alarm_sequence_gap"}
"""Their requests get a successful response that no sequential order gives, which is a possible violation."""


def check(done, grade, case=""):
    titles = [line["group"].removeprefix("Serial/").partition(":")[0] for line in findings(done)]
    code = 5 if case in OF_NO_ORDER else int(grade not in (NOTE, CLEAN))
    assert (done.code, titles[0] if titles else CLEAN) == (code, grade), done.text


@pytest.mark.parametrize(("case", "grade"), IN_PROCESS.items())
def test_an_application_in_process(project, case, grade):
    project.use_case(case)
    check(project.fuzz("-n", 64 if grade in (NOTE, CLEAN) else 160), grade, case)
    assert not [*project.folder.glob("*.db")]


@pytest.mark.parametrize("case", WITH_SERVER)
def test_an_application_with_a_server(project, case):
    server, grade = WITH_SERVER[case]
    needs(server)
    project.use_case(case)
    check(project.fuzz(*(("-n", 2) if grade in (NOTE, CLEAN) else ())), grade, case)


@pytest.mark.parametrize(
    ("case", "grade"), [("alarm_conflict_logged", STATE), ("alarm_idempotent_post", SUCCESSES)]
)
def test_the_printed_entry_accepts_an_intended_anomaly(project, case, grade):
    project.use_case(case)
    done = project.fuzz("-n", 64)
    check(done, grade)
    advice = findings(done)[0]["advice"]
    project.write("pyproject.toml", advice[advice.index("[[") :])
    accepted = project.fuzz("-n", 64, "--strict")
    assert accepted.code == 0, accepted.text
    assert "pyproject.toml:1 matched nothing" not in accepted.text


def test_a_race_behind_a_thousand_existing_rows(project):
    project.use_case("missed_existing_rows")
    with sqlite3.connect(project.folder / "visits.db") as database:
        database.execute("CREATE TABLE visits (id INTEGER PRIMARY KEY, number INTEGER)")
        database.executemany("INSERT INTO visits (number) VALUES (?)", [(n,) for n in range(1200)])
    check(project.fuzz("-n", 32), STATE)


def test_rows_in_the_write_ahead_log_are_copied(project):
    project.use_case("sqlite_wal_file")
    seed = """
import os, sqlite3
database = sqlite3.connect("app.db", isolation_level=None)
database.execute("CREATE TABLE seats(id INTEGER PRIMARY KEY, taken)")
database.execute("PRAGMA journal_mode = WAL")
database.execute("INSERT INTO seats VALUES (1, 0)")
os._exit(0)
"""
    subprocess.run([sys.executable, "-c", seed], cwd=project.folder, check=True)
    check(project.fuzz("-n", 64), SUCCESSES)


def test_a_race_inside_one_statement_is_declared_untested(project):
    needs("postgres")
    project.use_case("miss_one_statement")
    done = project.fuzz("-n", 1)
    assert done.code == 0
    assert "never overlap" in done.text


def test_a_cluster_is_refused(project):
    needs("redis-server")
    project.use_case("cluster_database_server")
    assert project.fuzz("--on", "tcp://127.0.0.1:1").code == 2


@pytest.mark.parametrize("write", ["fail", "ok"])
def test_a_history_without_a_successful_read_tests_nothing(project, write):
    project.write(
        "history.edn",
        "{:process 0, :type :invoke, :f :write, :value 1}\n"
        f"{{:process 0, :type :{write}, :f :write, :value 1}}\n"
        "{:process 1, :type :invoke, :f :read, :value nil}\n"
        "{:process 1, :type :info, :f :read, :value nil}\n",
    )
    done = project.here("--json", "check-history", "history.edn")
    assert (done.code, done.last("summary")["succeeded"]) == (5, int(write == "ok"))


IDLE = """
from fastapi import FastAPI

app = FastAPI()


def make_counter():
    seen = []
    return lambda: seen.append(1) or len(seen)


count = make_counter()


@app.post("/ping")
async def ping():
    return {"pong": %s}
"""


@pytest.mark.parametrize(
    ("answer", "code", "wrote"), [("True", 5, []), ("count()", 0, ["POST /ping"])]
)
def test_a_search_in_which_nothing_has_an_effect_is_inconclusive(project, answer, code, wrote):
    project.use_source(IDLE % answer)
    done = project.fuzz("-n", 8)
    record = done.last("summary")["activity"]
    assert (done.code, record["wrote"], len(record["pairs"])) == (code, wrote, 1), done.text
