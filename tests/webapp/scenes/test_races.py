"""`pytest --demi-races` from the outside, on the small projects in `projects/`."""

import json
import os
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from inspect import isfunction
from pathlib import Path

import psutil
import pytest
from imitations import like_docker, macos_environment
from scratch_servers import run_client, scratch_server
from starter import run_python

from demi import pytest_plugin
from demi.core.errors import ExitCode
from demi.core.invariant import Severity
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.pytest_races import RacePlugin
from demi.trace.codec import load

PROJECTS = Path(__file__).parent / "projects"


class Project:
    def __init__(self, name, folder, plugins="", **variables):
        self.folder = Path(shutil.copytree(PROJECTS / name, folder / name))
        (self.folder / "pytest.ini").write_text("[pytest]\npython_files = check_*.py\n")
        (folder / "tmp").mkdir()
        self.environment = {
            **os.environ,
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_ADDOPTS": f"-p demi.pytest_plugin -p xdist.plugin {plugins}",
            "TMPDIR": str(folder / "tmp"),
            **variables,
        }

    def run(self, *arguments, wrap=list):
        program, *words = wrap([sys.executable, *arguments])
        return run_python(words, self.folder, self.environment, program)

    def race(self, *arguments, wrap=list):
        return self.run("-m", "pytest", "-q", "--demi-races", *arguments, wrap=wrap)

    def demi(self, *arguments):
        return self.run("-m", "demi", *arguments)

    def traces(self):
        """Return the saved findings above a note, by their key without its digest."""
        traces = [load(path) for path in sorted(self.folder.glob("traces/*.jsonl"))]
        return {
            trace.violation.detail.key.rpartition(":")[0].replace("wrong state: table ", ""): trace
            for trace in traces
            if trace.violation.severity is Severity.FAILURE
        }

    def edit(self, file, old, new):
        path = self.folder / file
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))


def rows(trace, label):
    return [left for name, left, _ in trace.violation.detail.rows if name == label]


def wallet(folder, url=""):
    pytest.importorskip("aiosqlite")
    return Project(
        "wallet", folder, "-p anyio.pytest_plugin", **({"WALLET_DB": url} if url else {})
    )


def library(folder, **variables):
    pytest.importorskip("rest_framework")
    plugins = "-p pytest_django.plugin --ds=library.settings"
    return Project("library", folder, plugins, **variables)


@pytest.fixture(scope="module")
def postgres():
    with scratch_server("postgres") as client:
        assert not run_client(
            client, "create role app login createdb; alter database shop owner to app;"
        )
        yield client


@pytest.fixture(scope="module")
def mariadb():
    with scratch_server("mariadb") as client:
        yield client


def postgres_folder(client):
    return client[client.index("-h") + 1]


def postgres_url(client):
    return f"postgresql+asyncpg://app@/shop?host={postgres_folder(client)}"


def copies_on(client):
    return int(
        run_client(client, "select count(*) from pg_database where datname ~ '^demi_scene';")
    )


@pytest.mark.slow
def test_a_function_races_and_the_database_and_files_stay_as_without_demi(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = str(server.getsockname()[1])
        plain, raced = (Project("tasks", tmp_path / name, REPORT_PORT=port) for name in "ab")
        selection = "-k", "racy or atomic or effects"
        assert plain.run("-m", "pytest", *selection).returncode == ExitCode.OK
        done = raced.race(*selection)
        server.setblocking(False)
        for _ in (plain, raced):  # Each test connects once by itself, and no worker does.
            server.accept()[0].close()
        with pytest.raises(BlockingIOError):
            server.accept()
    assert done.returncode == ExitCode.VIOLATION and "3 passed" in done.stdout
    for name in ("tasks.db", "report.txt"):
        assert (plain.folder / name).read_bytes() == (raced.folder / name).read_bytes()
    ((key, trace),) = raced.traces().items()
    assert key == "jobs in count_run"
    assert [entry.id for entry in trace.entries] == [
        *("A>db:SELECT jobs#1", "B>db:SELECT jobs#1", "B>db:UPDATE jobs#1", "B>db:COMMIT#1"),
        *("A>db:UPDATE jobs#1", "A>db:COMMIT#1"),
    ]
    assert {row.split()[1] for row in rows(trace, "race")} == {"tasks.py:18", "tasks.py:19"}
    assert "(lock)" in rows(trace, "caveat")[0]
    assert not list((tmp_path / "b/tmp").glob("demi-*"))


@pytest.mark.parametrize(
    ("test", "code"),
    [
        ("test_without_requests", ExitCode.NOTHING),
        ("test_atomic", ExitCode.OK),
        ("keyed", ExitCode.OK),
        ("test_failing", pytest.ExitCode.TESTS_FAILED),
    ],
)
@pytest.mark.slow
def test_only_a_session_that_raced_something_passes(tmp_path, test, code):
    project = Project("tasks", tmp_path)
    assert project.race("-k", test).returncode == code
    assert not project.traces()


@pytest.mark.slow
def test_the_last_place_below_a_limit_is_found_replayed_debugged_and_gone_after_the_fix(tmp_path):
    project = Project("quota", tmp_path)
    assert project.race().returncode == ExitCode.VIOLATION
    (trace,) = project.traces().values()
    assert trace.header.config["repeats"] == 2
    assert project.demi("replay", "1", "--times", "3").returncode == ExitCode.VIOLATION
    debugged = project.demi("debug", "1", "--do", "p 'account', account")
    assert debugged.returncode == ExitCode.OK and "('account', 1)" in debugged.stdout
    assert project.demi("again", "1").returncode == ExitCode.VIOLATION
    project.edit(
        "app.py", "        key = {", '        db.execute(text("begin immediate"))\n        key = {'
    )
    assert project.demi("again", "1").returncode == ExitCode.OK
    assert project.race().returncode == ExitCode.OK


@pytest.mark.slow
def test_what_a_worker_remembers_neither_hides_a_race_nor_makes_one(tmp_path):
    project = Project("tasks", tmp_path)
    done = project.race("--demi-strict", "-k", "remembering or rate_limit")
    assert "2 of 2" in done.stdout and "skipped" not in done.stdout
    assert len(list(project.folder.glob("traces/*"))) == 1
    assert list(project.traces()) == ["jobs in count_run"]


@pytest.mark.slow
def test_a_payment_that_is_sent_twice(tmp_path):
    project = Project("tasks", tmp_path)
    assert project.race("-k", "bare").returncode == ExitCode.VIOLATION
    (trace,) = project.traces().values()
    assert "payments.invalid" in trace.violation.detail.text


@pytest.mark.slow
def test_the_printed_entry_accepts_a_race(tmp_path):
    project = Project("tasks", tmp_path)
    project.race("-k", "racy")
    (trace,) = project.traces().values()
    entry = trace.violation.detail.advice.partition("\n")[2]
    (project.folder / "pyproject.toml").write_text(entry.replace("say here why", "we know why"))
    assert project.race("-k", "racy").returncode == ExitCode.OK
    (project.folder / "pyproject.toml").write_text(entry.replace('"state"', '"stale"'))
    assert project.race("-k", "racy").returncode == pytest.ExitCode.USAGE_ERROR


@pytest.mark.slow
def test_xdist_reports_a_race_once(tmp_path):
    project = Project("tasks", tmp_path)
    project.edit("tasks.py", '"tasks.db"', '":memory:"')
    project.edit("check_tasks.py", "    raise AssertionError\n", "")
    assert project.race("-n2", "-k", "racy or failing").returncode == ExitCode.VIOLATION
    assert len(list(project.folder.glob("traces/*"))) == 1


@pytest.mark.parametrize("platform", ["docker", "macos"])
@pytest.mark.slow
def test_other_platforms(tmp_path, platform):
    project = wallet(tmp_path)
    if platform == "macos":
        project.environment["PYTHONPATH"] = macos_environment()["PYTHONPATH"]
    project.race("-k", "locked", wrap=like_docker if platform == "docker" else list)
    ((key, trace),) = project.traces().items()
    assert key == "account in charge" and "FOR UPDATE" in rows(trace, "caveat")[0]


@pytest.mark.slow
def test_httpx_with_a_rolled_back_fixture_under_pytest_asyncio(tmp_path):
    pytest.importorskip("pytest_asyncio")
    project = Project("wallet", tmp_path, "-p pytest_asyncio.plugin -o asyncio_mode=auto")
    project.edit("check_wallet.py", "pytestmark = pytest.mark.anyio", "")
    done = project.race("-k", "deposit or locked")
    assert done.returncode == ExitCode.VIOLATION and "2 of 2" in done.stdout
    assert list(project.traces()) == ["account in charge"]


@pytest.mark.slow
def test_exhaustive_exploration_tries_more_orders_and_reports_the_same_race(tmp_path):
    project = Project("tasks", tmp_path)
    done = project.race("--demi-races-exhaustive", "-k", "racy")
    assert int(re.search(r"(\d+) runs", done.stdout)[1]) > 6 and "skipped" not in done.stdout
    assert list(project.traces()) == ["jobs in count_run"]


@pytest.mark.slow
def test_postgres_with_a_rolled_back_async_fixture(tmp_path, postgres):
    pytest.importorskip("asyncpg")
    project = wallet(tmp_path, postgres_url(postgres))
    assert project.race("-k", "locked or deposit or move").returncode == ExitCode.VIOLATION
    ((key, trace),) = project.traces().items()
    assert key.startswith("error: ") and "deadlock" in rows(trace, "raised")[0]
    assert "read committed" in rows(trace, "database")[0]
    assert any("resume" in entry.id for entry in trace.entries)
    assert project.demi("replay", "1", "--times", "3").returncode == ExitCode.VIOLATION
    assert copies_on(postgres) == 0
    assert run_client(postgres, "select count(*) from account;") == "0"


@pytest.mark.slow
def test_copies_are_removed_after_everything_is_killed(tmp_path, postgres):
    project = wallet(tmp_path, postgres_url(postgres))
    command = [sys.executable, "-m", "pytest", "--demi-races"]
    with subprocess.Popen(
        command, cwd=project.folder, env=project.environment, process_group=0
    ) as tests:
        while not copies_on(postgres):
            assert tests.poll() is None
        family = psutil.Process(tests.pid).children(recursive=True)
        os.killpg(tests.pid, signal.SIGKILL)
    for _ in range(600):
        if not copies_on(postgres) and not list(tmp_path.glob("tmp/demi-*")):
            break
        time.sleep(0.1)
    assert copies_on(postgres) == 0 and not list(tmp_path.glob("tmp/demi-*"))
    _, alive = psutil.wait_procs(family, timeout=60)
    assert all(process.status() == psutil.STATUS_ZOMBIE for process in alive)


@pytest.mark.slow
def test_mariadb_with_an_async_driver(tmp_path, mariadb):
    pytest.importorskip("aiomysql")
    path = next(word for word in mariadb if word.startswith("--socket=")).partition("=")[2]
    project = wallet(tmp_path, f"mysql+aiomysql://root@localhost/shop?unix_socket={path}")
    project.race("-k", "move")
    ((key, trace),) = project.traces().items()
    assert key.startswith("error: ") and "Deadlock" in rows(trace, "raised")[0]
    assert "repeatable read" in rows(trace, "database")[0]
    assert "demi_scene" not in run_client(mariadb, "show databases //")


@pytest.mark.slow
def test_redis(tmp_path):
    with scratch_server("redis") as client:
        project = Project("counter", tmp_path, REDIS_SOCKET=client[-1])
        done = project.race()
        assert run_client(client, "mget racy:1 locked:1 hits").split() == ["1", "1", "1"]
    assert list(project.traces()) == ["racy:n in racy"]
    assert "3 of 3" in done.stdout


@pytest.mark.slow
def test_django_warms_up_and_races_other_users_and_other_tests(tmp_path):
    project = library(tmp_path)
    (project.folder / "library/settings_live.py").write_text('OPTIONS = {"ATOMIC_REQUESTS": True}')
    assert "5 passed" in project.race().stdout
    traces = project.traces()
    assert "library/settings_live.py:1" in rows(traces["library_book in rename"], "caveat")[-1]
    assert {"library_site in middleware", "library_book in rename", "error"} <= traces.keys()
    configs = {path: load(path).header.config for path in project.folder.glob("traces/*")}
    path = next(path for path in configs if configs[path]["test"].endswith("test_shelve"))
    config = configs[path]
    assert config["partner_test"] != config["test"] and config["warm_tables"] == ["library_site"]
    assert project.demi("replay", str(path)).returncode == ExitCode.VIOLATION
    assert len(list(project.folder.glob("media/*"))) == 1


@pytest.mark.slow
def test_manage_py_on_postgres(tmp_path, postgres):
    pytest.importorskip("psycopg")
    host = postgres_folder(postgres)
    settings = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "shop",
        "USER": "app",
        "HOST": host,
    }
    project = library(tmp_path, LIBRARY_DB=json.dumps(settings))
    labels = "library.check_views.Lending", "library.check_views.Stock"
    done = project.run(
        "manage.py", "test", "--testrunner", "demi.django_runner.RaceRunner", *labels
    )
    assert done.returncode == ExitCode.VIOLATION and "2 of 2" in done.stdout
    traces = project.traces()
    assert any(key.endswith("in borrow") for key in traces)
    assert not any("Stock" in trace.header.config["test"] for trace in traces.values())
    assert project.demi("replay", "1").returncode == ExitCode.VIOLATION


@pytest.mark.slow
@pytest.mark.parametrize("start", [".", "checks"])
def test_a_test_replays_that_django_has_discovered_from_another_root(tmp_path, start):
    project = library(tmp_path)
    (project.folder / "checks").mkdir()
    shutil.copy(project.folder / "library/check_views.py", project.folder / start / "test_it.py")
    if start == ".":  # Discovery then begins above manage.py, and names tests after its folder.
        project.folder = project.folder.rename(tmp_path / "site_tests")
        (project.folder / "__init__.py").touch()
    runner = "--testrunner", "demi.django_runner.RaceRunner"
    done = project.run("manage.py", "test", *runner, "-k", "Lending", start)
    assert done.returncode == ExitCode.VIOLATION
    assert project.demi("replay", "1").returncode == ExitCode.VIOLATION


@pytest.mark.slow
def test_a_replay_keeps_the_test_database_and_the_settings(tmp_path):
    project = library(tmp_path)
    kept = tmp_path / "kept.sqlite3"
    (project.folder / "library" / "kept_settings.py").write_text(
        f"from library.settings import *\nDATABASES['default']['TEST'] = {{'NAME': {str(kept)!r}}}\n"
    )
    runner = "--testrunner", "demi.django_runner.RaceRunner"
    options = "--keepdb", "--settings", "library.kept_settings"
    done = project.run("manage.py", "test", *runner, *options, "library.check_views.Lending")
    assert done.returncode == ExitCode.VIOLATION
    settings = {trace.header.config["django_settings"] for trace in project.traces().values()}
    assert settings == {"library.kept_settings"}
    with closing(sqlite3.connect(kept)) as database:
        database.execute("create table precious (id integer)")
    assert project.demi("replay", "1").returncode == ExitCode.VIOLATION
    with closing(sqlite3.connect(kept)) as database:
        assert database.execute("select count(*) from precious").fetchone() == (0,)
    kept.unlink()
    assert project.demi("replay", "1").returncode == ExitCode.VIOLATION
    assert not kept.exists()


def purse(folder, **variables):
    pytest.importorskip("flask")
    return Project("purse", folder, **variables)


@pytest.mark.slow
def test_a_token_in_a_response_is_masked_in_every_output(tmp_path):
    project = purse(tmp_path)
    outputs = [project.race("-k", "spend").stdout]
    (path,) = project.folder.glob("traces/*")
    token = "made-up-token-" + "1234567"
    assert token in path.read_text()
    commands = ["report 1", "view 1", "--json replay 1", "findings show 1"]
    outputs += [project.demi(*command.split()).stdout for command in commands]
    trace = load(path)
    outputs += [write(Source(trace, "race")) for write in (FORMATS[name].write for name in FORMATS)]
    assert all(outputs) and not [text for text in outputs if token in text]
    assert all("***" in text for text in outputs[:4])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ending", "options"), [("crash", ["-n1"]), ("interrupt", []), ("interrupt", ["-n1"])]
)
def test_no_race_is_lost_when_the_session_is_cut_short(tmp_path, ending, options):
    project = purse(tmp_path, PURSE_ENDING=ending)
    done = project.race(*options, wrap=lambda command: ["setsid", "-w", *command])
    assert done.returncode != ExitCode.OK and "wallet in spend" in done.stdout
    assert list(project.traces()) == ["wallet in spend"]
    assert not list(tmp_path.glob("tmp/demi-found-*"))


def test_the_plugin_uses_only_what_an_old_pluggy_has():
    hooks = [*vars(pytest_plugin).values(), *vars(RacePlugin).values()]
    options = [
        hook.pytest_impl for hook in hooks if isfunction(hook) and hasattr(hook, "pytest_impl")
    ]
    assert options and not any(option.get("wrapper") for option in options)


VOUCHER = """
import sqlite3
from contextlib import closing
from uuid import uuid4

from flask import Flask, redirect

app = Flask(__name__)


def sql(text):
    with closing(sqlite3.connect("vouchers.db", isolation_level=None)) as database:
        return database.execute(text).fetchall()


@app.post("/redeem")
def redeem():
    if sql("SELECT used FROM vouchers") == [(1,)]:
        return redirect("/expired")
    sql("UPDATE vouchers SET used = 1")
    return redirect(f"/thanks/{uuid4()}?at={uuid4()}")


def test_redeem():
    sql("DROP TABLE IF EXISTS vouchers")
    sql("CREATE TABLE vouchers AS SELECT 0 AS used")
    assert app.test_client().post("/redeem").status_code == 302
"""


@pytest.mark.slow
def test_a_form_that_refuses_by_another_redirect_has_an_extra_success(tmp_path):
    pytest.importorskip("flask")
    project = Project("door", tmp_path)
    (project.folder / "check_voucher.py").write_text(VOUCHER)
    done = project.race("check_voucher.py")
    (key,) = project.traces()
    assert (done.returncode, key.partition(":")[0]) == (ExitCode.VIOLATION, "extra success")
    assert "302 to /thanks/*" in done.stdout and "302 to /expired" in done.stdout
    assert project.demi("replay", "1").returncode == ExitCode.VIOLATION
