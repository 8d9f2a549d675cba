"""The applications of `project/applications.py` get the same grade from every command that can run them."""

from __future__ import annotations

import json
import os
import runpy
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest
from scratch_servers import scratch_server
from starter import run_python

from demi.trace.codec import load

pytest.importorskip("flask")
pytestmark = pytest.mark.slow
PROJECT = Path(__file__).with_name("project")
with mock.patch.dict(sys.modules, stores=mock.Mock()):
    TABLE = runpy.run_path(str(PROJECT / "applications.py"))["APPLICATIONS"]
DATABASES = "sqlite", "postgres", "mariadb", "redis"
FAILURES = "wrong state", "extra success", "error"
URLS = {
    "sqlite": "sqlite:///shop.db",
    "postgres": "postgresql+psycopg://ann@localhost/shop",
    "mariadb": "mysql+pymysql://ann@localhost/shop",
    "redis": "redis://localhost:6379/0",
}
"""Under `demi fuzz` these are servers of demi's own, inside its simulated network."""
COMMON = "--demi-races-without=faults,clients"
"""Leaves out the checks that only a test suite gets."""
RUNNERS = {
    "pytest": f"-m pytest -q --demi-races {COMMON} -W error::UserWarning check_applications.py",
    "django": f"manage.py test --testrunner demi.django_runner.RaceRunner {COMMON} check_applications",
}
WITH_UNNAMED_SERVER = {
    ("lost_update", "sqlite"),
    ("audit_trail", "postgres"),
    ("bounded_list", "redis"),
}
"""These searches get no `--with`, so demi has to learn from the application which server it needs."""


def needs(database):
    return [] if database == "sqlite" else [pytest.mark.needs(database)]


HEADLINES = {
    "lost_update": "wrong state: table likes in lost_update",
    "transaction_without_lock": "wrong state: table stock in transaction_without_lock",
    "bracketed_table": "wrong state: table parts in bracketed_table",
    "check_then_insert": "wrong state: table subscribers in check_then_insert",
    "unhandled_conflict": "error: IntegrityError in unhandled_conflict",
    "coupon_used_twice": "extra success: table coupons in coupon_used_twice",
    "column_named_elapsed": "wrong state: table tasks in column_named_elapsed",
    "table_named_revisions": "wrong state: table revisions in table_named_revisions",
    "replace_all_rows": "wrong state: table tags in replace_all_rows",
    "one_time_code": "wrong state: table code_sessions in one_time_code",
    "get_then_set": "wrong state: table views in get_then_set",
    "exists_then_set": "extra success: table seat in exists_then_set",
    "bounded_list": "wrong state: table waiting in bounded_list",
}
"""What every entrance that sees source lines prints, before the digest of the line."""


def check_headline(name, group):
    if name in HEADLINES:
        assert group.rpartition(":")[0] == f"Serial/{HEADLINES[name]}"


def run(folder, url, names, *arguments):
    shutil.copytree(PROJECT, folder, dirs_exist_ok=True)
    source = f"from applications import build\n\nURL = {url!r}\napp = build(URL, {names!r})\n"
    (folder / "app.py").write_text(source)
    plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "-p demi.pytest_plugin"}
    return run_python(arguments, folder, os.environ | plugins)


def grade_of(group):
    return group.removeprefix("Serial/").partition(":")[0]


def scratch_url(database, servers):
    if database == "sqlite":
        return URLS[database]
    client = servers.enter_context(scratch_server(database))
    if database == "postgres":
        return f"postgresql+psycopg://ann@/shop?host={client[client.index('-h') + 1]}"
    if database == "mariadb":
        path = next(word for word in client if word.startswith("--socket=")).partition("=")[2]
        return f"mysql+pymysql://root@localhost/shop?unix_socket={path}"
    return f"unix://{client[-1]}"


def test_the_table_has_right_and_wrong_applications_for_each_database():
    assert len(TABLE) >= 30
    for database in DATABASES:
        grades = {entry.grade for entry in TABLE.values() if database in entry.databases}
        assert grades >= {"wrong state", "extra success", "note", "clean"}


@pytest.mark.parametrize(
    ("runner", "database"),
    [
        pytest.param(runner, database, marks=needs(database))
        for runner in RUNNERS
        for database in DATABASES
    ],
)
def test_in_a_test_suite(tmp_path, runner, database):
    if runner == "django":
        pytest.importorskip("django")
    expected = {name: entry.grade for name, entry in TABLE.items() if database in entry.databases}
    with ExitStack() as servers:
        done = run(tmp_path, scratch_url(database, servers), [*expected], *RUNNERS[runner].split())
    found = dict.fromkeys(expected, ())
    for trace in map(load, tmp_path.glob("traces/*.jsonl")):
        name = trace.header.config["test"].rpartition("test_")[2]
        found[name] += (grade_of(trace.violation.group),)
        check_headline(name, trace.violation.group)
    assert found == {name: () if grade == "clean" else (grade,) for name, grade in expected.items()}
    assert done.returncode == 1 and f"{len(expected)} of {len(expected)} writing" in done.stdout


@pytest.mark.parametrize(
    "database",
    [pytest.param(name, marks=needs(name)) for name in DATABASES[1:]],
)
def test_behind_proxies(tmp_path, database):
    expected = {name: entry.grade for name, entry in TABLE.items() if database in entry.databases}
    command = "races", "--with", database, "--", sys.executable, "over_http.py"
    done = run(tmp_path, URLS[database], [*expected], "-m", "demi", "--json", *command)
    found = dict.fromkeys(expected, ())
    for trace in map(load, tmp_path.glob("traces/*.jsonl")):
        name = trace.header.config["test"].partition("/")[2].split()[0]
        found[name] += (grade_of(trace.violation.group),)
    assert found == {name: () if grade == "clean" else (grade,) for name, grade in expected.items()}
    summary = json.loads(done.stdout.splitlines()[-1])
    assert (summary["exit"], summary["command_exit"], len(summary["raced"])) == (
        1,
        0,
        len(expected),
    )


def check_search(folder, name, database, *arguments):
    options = "--seed", "1", "-j", "1", "--no-minimize"
    done = run(folder, URLS[database], [name], "-m", "demi", "--json", "fuzz", *arguments, *options)
    lines = [*map(json.loads, done.stdout.splitlines())]
    grades = [
        grade_of(line["group"]) for line in lines if line["type"] in ("violation", "advisory")
    ]
    for line in lines:
        if line["type"] == "violation":
            check_headline(name, line["group"])
    expected = TABLE[name].grade
    worst = min(grades, key=[*FAILURES, "note"].index, default="clean")
    assert (worst, done.returncode) == (expected, int(expected in FAILURES))
    return done.stdout


@pytest.mark.parametrize(
    "name",
    [name for name, entry in TABLE.items() if "sqlite" in entry.databases],
)
def test_inside_demi(tmp_path, name):
    assert "runs inside demi" in check_search(tmp_path, name, "sqlite", "app:app", "-n", "16")


AS_PROCESSES = WITH_UNNAMED_SERVER | {
    ("atomic_increment", "sqlite"),
    ("coupon_used_twice", "postgres"),
    ("unhandled_conflict", "mariadb"),
    ("transaction_with_lock", "mariadb"),
    ("watched_update", "redis"),
}
"""Each grade of failure, and a wrong and a correct application for each database.

The other pairs run as processes in the soak. `test_in_a_test_suite` has all of them.
"""


def marks_as_processes(name, database):
    return needs(database) + ([] if (name, database) in AS_PROCESSES else [pytest.mark.soak])


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("name", "database"),
    [
        pytest.param(name, database, marks=marks_as_processes(name, database))
        for name, entry in TABLE.items()
        for database in entry.databases
    ],
)
def test_as_processes(tmp_path, name, database):
    target = f"{sys.executable} -m flask --app app run" if database == "sqlite" else "app:app"
    # Otherwise demi first tries the application in its own process, and learns the server from that.
    is_named = database != "sqlite" and (name, database) not in WITH_UNNAMED_SERVER
    options = "-n", "1", *(("--with", database) if is_named else ())
    assert "runs as a process" in check_search(tmp_path, name, database, target, *options)
