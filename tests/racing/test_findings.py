"""How races are named, told apart, reported and checked again, under pytest and under `demi fuzz`."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys

import pytest
from prepared import install_libraries
from starter import run_python

from demi.core.invariant import Detail
from demi.history.report_rows import RACE
from demi.history.serial import Scenario, ServiceRun, Statement
from demi.racing.anomaly import Anomaly, Difference, Grade
from demi.racing.cause import defect_names, find_causes
from demi.racing.report import curl_command
from demi.trace.codec import load
from demi.webapp.multiprocess.project import with_preparation
from demi.webapp.scenes.project_settings import find_atomic_requests

BANK = """
import sqlite3
from contextlib import closing

from flask import Flask, g

app = Flask(__name__)


def query(text):
    with closing(sqlite3.connect("bank.db")) as db:
        return db.execute(text).fetchone()[0]


def execute(text, *values):
    with closing(sqlite3.connect("bank.db", isolation_level=None)) as db:
        db.execute(text, values)


for name in ("account", "stats", "ledger"):
    execute(f"DROP TABLE IF EXISTS {name}")
execute("CREATE TABLE account AS SELECT 0 AS views, 100 AS balance")
execute("CREATE TABLE stats AS SELECT 0 AS requests")
execute("CREATE TABLE ledger (rest)")


@app.post("/pay")
def pay():
    balance = query("SELECT balance FROM account")
    execute("UPDATE account SET balance = ?", balance - 30)
    execute("INSERT INTO ledger VALUES (?)", balance - 30)
    return {}
"""
VIEW = """
@app.post("/view")
def view():
    execute("UPDATE account SET views = ?", query("SELECT views FROM account") + 1)
    return {}
"""
COUNTER = """
@app.before_request
def load_counter():
    g.count = query("SELECT requests FROM stats")


@app.after_request
def store_counter(response):
    execute("UPDATE stats SET requests = ?", g.count + 1)
    return response
"""
TESTS = """
import os

from app import app


def test_requests():
    client = app.test_client()
    for path in os.environ["PATHS"].split():
        client.post(path, json={"password": "hunter2", "note": "it's"}, headers={"X-Key": "k3y"})
"""
FIX = (
    '    execute("UPDATE account SET balance = ?", balance - 30)\n'
    '    execute("INSERT INTO ledger VALUES (?)", balance - 30)\n',
    '    execute("UPDATE account SET balance = balance - 30")\n',
)


class Bank:
    def __init__(self, folder, source):
        pytest.importorskip("flask")
        self.folder, self.paths = folder, "/pay"
        (folder / "app.py").write_text(source)
        (folder / "test_app.py").write_text(TESTS)

    def run(self, command):
        variables = {
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_ADDOPTS": "-p demi.pytest_plugin -p xdist.plugin --demi-races-without faults",
            "PYTHONDONTWRITEBYTECODE": "1",
            "PATHS": self.paths,
        }
        return run_python(["-m", *command.split()], self.folder, os.environ | variables)

    def findings(self):
        """Return the saved violations by their headline without its digest."""
        violations = (load(path).violation for path in self.folder.glob("traces/*.jsonl"))
        return {
            entry.group.partition(": table ")[2].rpartition(":")[0]: entry for entry in violations
        }

    def edit(self, old, new):
        path = self.folder / "app.py"
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def again(self, numbers=""):
        """Return the exit code of `demi again`, and its verdicts."""
        done = self.run(f"demi --json again {numbers}")
        lines = map(json.loads, done.stdout.splitlines())
        return done.returncode, [line["outcome"] for line in lines if line["type"] == "again"]


@pytest.mark.slow
def test_a_helper_neither_merges_two_races_nor_names_them(tmp_path):
    bank = Bank(tmp_path, BANK + VIEW)
    bank.paths = "/view /pay"
    output = bank.run("pytest --demi-races").stdout
    findings = bank.findings()
    assert sorted(findings) == ["account in pay", "account in view"]
    statements = [
        sql for label, _, sql in findings["account in pay"].detail.rows if label == "race"
    ]
    assert {sql.split()[0] for sql in statements} == {"SELECT", "UPDATE", "INSERT"}
    commands = [
        shlex.split(line)[1:] for line in output.splitlines() if line.startswith("request ")
    ]
    assert [words[:4] for words in commands] == [
        ["curl", "-X", "POST", f"http://localhost:8000/{name}"] for name in ("pay", "view")
    ]
    assert json.loads(commands[0][-1]) == {"password": "***", "note": "it's"}
    stored = "".join(path.read_text() for path in tmp_path.glob("traces/*"))
    assert "k3y" not in output and "it's" not in stored


@pytest.mark.slow
def test_pytest_and_fuzz_print_the_same_headline(tmp_path):
    bank = Bank(tmp_path, BANK)
    outputs = (
        bank.run("pytest --demi-races"),
        bank.run("demi fuzz app:app --seed 1 -j 1"),
    )
    (headline,) = {
        line.partition("  (")[0]
        for done in outputs
        for line in done.stdout.splitlines()
        if line.startswith("VIOLATED")
    }
    assert headline.startswith("VIOLATED Serial/wrong state: table account in pay:")
    assert all("curl -X POST http://localhost:8000/pay" in done.stdout for done in outputs)
    # The line changes and the defect stays. Then the request stops short of it.
    bank.edit('balance = ?", balance - 30)', 'balance = ?", balance - 31)')
    assert bank.again() == (1, ["still"])
    bank.edit("def pay():\n", "def pay():\n    return {}\n")
    assert bank.again() == (5, ["unclear"])


@pytest.mark.slow
def test_a_counter_around_a_race_is_a_finding_of_its_own_and_outlives_the_fix(tmp_path):
    bank = Bank(tmp_path, BANK + COUNTER)
    bank.run("pytest --demi-races")
    findings = bank.findings()
    assert sorted(findings) == ["account in pay", "stats in store_counter"]
    assert "account" not in findings["stats in store_counter"].detail.advice
    assert "stats" not in findings["account in pay"].detail.advice
    assert [bank.run(f"demi replay {number}").returncode for number in (1, 2)] == [1, 1]
    bank.edit(*FIX)
    assert sorted(bank.again()[1]) == ["gone", "still"]


@pytest.mark.slow
def test_again_follows_the_operation_when_its_test_changes(tmp_path):
    bank = Bank(
        tmp_path, BANK + VIEW.replace('?", query("SELECT views FROM account") + 1', 'views + 1"')
    )
    bank.run("pytest --demi-races")
    bank.paths = "/view /pay"
    assert bank.again() == (1, ["still"])
    bank.edit(*FIX)
    assert bank.again() == (0, ["gone"])
    bank.paths = "/view"
    assert bank.again() == (5, ["unclear"])


def test_a_command_is_quoted_and_holds_no_credentials():
    headers = [
        ("Authorization", "Bearer abc"),
        ("content-type", "text/plain"),
        ("host", "testserver"),
    ]
    command = curl_command("PUT", "/a/$(id)?api_key=abc&tag[]=1", headers, "user=`id`&password=abc")
    assert shlex.split(command) == [
        *("curl", "-g", "-X", "PUT", "http://localhost:8000/a/$(id)?api_key=***&tag[]=1"),
        *("-H", "Authorization: ***", "-H", "content-type: text/plain"),
        *("--data-raw", "user=`id`&password=***"),
    ]
    assert "-H" not in curl_command("GET", "/", [("sec-fetch-mode", "cors")], "")
    assert curl_command("POST", "/", [], "a\0b").endswith("--data-binary @FILE_WITH_THE_BODY")


@pytest.mark.parametrize(
    ("file", "text", "place"),
    [
        (
            "shop/settings.py",
            '\nDATABASES = {"default": {"ATOMIC_REQUESTS": True}}',
            "shop/settings.py:2",
        ),
        ("config/settings/base.py", 'DB["ATOMIC_REQUESTS"] = True', "config/settings/base.py:1"),
        ("shop/settings.py", '# DB["ATOMIC_REQUESTS"] = True\nDB["ATOMIC_REQUESTS"] = False', ""),
        ("tests/settings.py", 'DB["ATOMIC_REQUESTS"] = True', ""),
    ],
)
def test_the_settings_that_turn_on_atomic_requests(tmp_path, file, text, place):
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text(text)
    assert find_atomic_requests(tmp_path) == place


def test_the_cause_shows_where_the_requests_interleave():
    read, write = "SELECT name FROM projects", "UPDATE projects SET name = ?"
    logged = "SELECT max(id) FROM versions", "INSERT INTO versions (name) VALUES (?)"
    steps = [(1, read), *((0, sql) for sql in (read, write, *logged))]
    steps += [(1, sql) for sql in (write, *logged)]
    run = ServiceRun((), (None, None), (), tuple(Statement(*step) for step in steps))
    scenario = Scenario((), ({"operation": "PUT /project"},) * 2)
    difference = Difference(Grade.STATE, "table versions", "It has a row too many.")
    (cause,) = find_causes(Anomaly(scenario, run, (0, 1), run, (difference,)))
    assert [(one.request, one.sql) for one in cause.statements] == steps


def test_two_lines_of_one_function_are_one_defect(tmp_path):
    source = tmp_path / "views.py"
    source.write_text(
        "def add():\n    create()\n    update()\nclass B:\n  def add():\n    update()\n"
    )

    def defect(line, digest):
        rows = ((RACE, f"A: {source}:{line} add", "UPDATE lines SET n = ?"),)
        return defect_names(Detail((), "", f"wrong state: table lines in add:{digest}", rows=rows))

    assert defect(2, "2f65") & defect(3, "ebc2")
    assert not defect(3, "ebc2") & defect(6, "77aa")


def test_one_line_is_one_defect_whether_or_not_the_headline_has_its_table():
    def defect(key, file="users.js"):
        return defect_names(Detail((), "", key, rows=((RACE, f"A: {file}:351 logOut", "DELETE"),)))

    plain = defect("extra success: logOut:ab5c")
    assert plain & defect("extra success: table sessions in logOut:ab5c")
    assert not plain & defect("extra success: table sessions in logOut:ab5c", "admins.js")
    assert not plain & defect("extra success: logOut:0001")
    assert not plain & defect("wrong state: table sessions in logOut:ab5c")


@pytest.mark.parametrize(
    ("source", "migrates"), [("import flask", False), ("DJANGO_SETTINGS_MODULE", True)]
)
def test_only_the_manage_py_of_django_is_asked_to_migrate(tmp_path, monkeypatch, source, migrates):
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    (tmp_path / "manage.py").write_text(source)
    assert (with_preparation(["serve"], tmp_path) != ["serve"]) is migrates


ONLY_NOTES = """
import sqlite3
from flask import Flask

app = Flask(__name__)
connect = lambda: sqlite3.connect("shop.db", isolation_level=None)
connect().execute("CREATE TABLE IF NOT EXISTS flask_sessions AS SELECT 0 AS n")


class Shelf:
    cache = None


shelves = [Shelf()]


@app.post("/visit")
def visit():
    db = connect()
    db.execute("UPDATE flask_sessions SET n = n + 1")
    [(n,)] = db.execute("SELECT n FROM flask_sessions")
    %s
    return {}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "part"),
    [
        ("pass", None),
        ("print(n, file=open('visits.log', 'a', buffering=1))", "files (logs and locks)"),
        ("shelves[0].cache = (shelves[0].cache or 0) + n", "app.shelves (caches and locks)"),
    ],
)
def test_sessions_logs_and_nested_caches_are_searched_and_give_no_more_than_a_note(
    tmp_path, line, part
):
    pytest.importorskip("flask")
    (tmp_path / "app.py").write_text(ONLY_NOTES % line)
    search = "fuzz app:app -n 16 -j 1 --seed 1 --no-minimize"
    done = run_python(["-m", "demi", "--json", *search.split()], tmp_path)
    notes = [
        entry["group"] for entry in map(json.loads, done.stdout.splitlines()) if "group" in entry
    ]
    assert done.returncode == 0, done.stdout
    assert [part in note for note in notes] == [True] * bool(part)


FALCON = """
import falcon.testing
from bank import execute, query


class Account:
    def on_post(self, request, response, number):
        execute("UPDATE account SET balance = ?", query("SELECT balance FROM account") - 1)


def test_pay():
    app = falcon.App()
    app.add_route("/accounts/{number}", Account())
    assert falcon.testing.TestClient(app).simulate_post("/accounts/main").status_code == 200
"""


@pytest.mark.needs("install")
def test_the_requests_of_falcons_client_are_raced(tmp_path):
    install_libraries(tmp_path / "libraries", "falcon")
    (tmp_path / "bank.py").write_text(BANK)
    (tmp_path / "test_bank.py").write_text(FALCON)
    command = [sys.executable, "-m", "pytest", "--demi-races", "test_bank.py"]
    done = subprocess.run(
        command,
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": "libraries"},
        timeout=900,
        check=False,
    )
    [trace] = map(load, tmp_path.glob("traces/*.jsonl"))
    assert done.returncode == 1 and "A: POST /accounts/{number}" in [
        row[1] for row in trace.violation.detail.rows
    ]
