"""The plain command on applications as projects really arrange them."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest
from starter import run_python

from demi.render.outline import outline
from demi.trace.codec import load

pytestmark = pytest.mark.slow
needs_processes = pytest.mark.needs("ptrace")
needs_redis = pytest.mark.needs("redis")


def demi(folder: Path, *arguments: str, python: str = sys.executable, **variables: str):
    """Run a command, and return its exit code and its records."""
    words = ["-m", "demi", *arguments, "--json"]
    done = run_python(words, folder, os.environ | variables, python)
    return done.returncode, [json.loads(line) for line in done.stdout.splitlines()]


def fuzz(folder: Path, files: dict[str, str], target: str, *options: str):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, "utf-8")
    return demi(folder, "fuzz", target, "--seed", "0", "-j", "1", "--no-minimize", *options)


def assert_found_and_replays(folder: Path, result, target: str) -> None:
    code, records = result
    assert code == 1, records
    (trace,) = folder.glob("traces/*.jsonl*")
    code, records = demi(folder, "replay", str(trace), "--target", target)
    assert code == 1, records
    assert any(record.get("lenient") is False for record in records), records


KIOSK = """
import sqlite3
import redis  # imported, but never used
from flask import Flask

def query(sql):
    with sqlite3.connect("kiosk.db", isolation_level=None) as db:
        return db.execute(sql).fetchone()

def create_app():
    query("CREATE TABLE IF NOT EXISTS stock (n)")
    app = Flask(__name__)
    for number in range(ROUTES):
        app.add_url_rule(f"/page{number}", f"page{number}", lambda: "")

    @app.post("/buy")
    def buy():
        (left,) = query("SELECT n FROM stock")
        query(f"UPDATE stock SET n = {left - 1}")
        return {}

    return lambda env, respond: app(env, respond)
"""


@pytest.mark.parametrize("routes", [0, 30], ids=["imported for each run", "forked"])
def test_a_wrapped_factory_in_a_src_layout_with_data_from_a_file(routes, tmp_path):
    files = {
        "src/kiosk/web.py": KIOSK.replace("ROUTES", str(routes)),
        "seed.sql": "INSERT INTO stock VALUES (5);",
    }
    result = fuzz(tmp_path, files, "kiosk.web:create_app", "--setup", "seed.sql", "-n", "30")
    assert_found_and_replays(tmp_path, result, "kiosk.web:create_app")
    assert not list(tmp_path.glob("*.db"))


def test_an_operation_that_always_fails_is_shown_with_its_exception_and_line(tmp_path):
    code, records = fuzz(tmp_path, {"kiosk.py": KIOSK.replace("ROUTES", "0")}, "kiosk:create_app()")
    assert code == 2
    assert "TypeError" in json.dumps(records) and "kiosk.py:18" in json.dumps(records)


JOBS = {
    "shop.py": """
import redis
from flask import Flask
app, store = Flask(__name__), redis.Redis.from_url("redis://localhost")

@app.post("/orders")
def order():
    store.incr("ordered")
    store.rpush("jobs", "ship")
    return {}
""",
    "worker.py": """
import redis
store = redis.Redis.from_url("redis://localhost", socket_timeout=None)
while store.blpop(["jobs"]):
    store.incr("shipped")
""",
    "target.py": """
import json
import demi
target = demi.application("shop:app", servers=["redis"], workers=["python worker.py"])
FAULT

@target.invariant
def every_order_is_shipped(view):
    stored = json.dumps(view.tables)
    return "an order was not shipped" if "ordered" in stored and "shipped" not in stored else None
""",
}


@needs_processes
@needs_redis
@pytest.mark.parametrize(("fault", "exit_code"), [("", 0), ('target.fault("crash", "api")', 1)])
def test_a_worker_runs_and_a_crash_between_two_writes_loses_its_job(fault, exit_code, tmp_path):
    result = fuzz(
        tmp_path,
        {**JOBS, "target.py": JOBS["target.py"].replace("FAULT", fault)},
        "target.py",
        "-n",
        "1",
    )
    assert result[0] == exit_code, result
    if exit_code:
        assert_found_and_replays(tmp_path, result, "target.py")
        trace = load(next(tmp_path.glob("traces/*.jsonl")))
        story = "api crashed after INCRBY ordered at shop.py:8, before RPUSH jobs at shop.py:9"
        assert story in trace.violation.detail.text
        shown = [trace.entries[step - 1].id for step in sorted(outline(trace).steps)]
        assert shown[0].startswith("ext:ask") and "ext:crash(api)#1" in shown and len(shown) < 10


SERVER = """
import json, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
claims = []

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        is_free = not claims
        time.sleep(0.01)
        claims.append(1)
        self.send_response(200 if is_free else 410)
        self.end_headers()

ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""


@needs_processes
def test_a_command_needs_no_database_server(tmp_path):
    files = {"server.py": SERVER, "api.json": '{"paths": {"/claim": {"post": {}}}}'}
    code, records = fuzz(tmp_path, files, "python -S server.py", "--api", "api.json", "-n", "1")
    assert code == 1, records


@needs_processes
def test_a_process_is_preempted_between_its_sqlite_statements(tmp_path):
    outside = tmp_path / "data" / "kiosk.db"
    outside.parent.mkdir()
    kiosk = KIOSK.replace("ROUTES", "0").replace('"kiosk.db"', repr(str(outside)))
    files = {
        "kiosk.py": kiosk,
        "seed.py": "import kiosk\nkiosk.query('INSERT INTO stock VALUES (5)')",
    }
    options = "--setup", "seed.py", "--with", "none", "-n", "2"
    result = fuzz(tmp_path / "project", files, "kiosk:create_app", *options)
    assert_found_and_replays(tmp_path / "project", result, "kiosk:create_app")
    assert "UPDATE stock" in json.dumps(result[1])
    assert not outside.exists()


COUNTER = """
import redis
from flask import Flask
app, store = Flask(__name__), redis.Redis()

@app.post("/count")
def count():
    BODY
    return {}
"""


@needs_processes
@needs_redis
@pytest.mark.parametrize("connects", [False, True])
def test_a_command_gets_the_server_of_its_driver_only_if_it_connects(connects, tmp_path):
    body = 'store.set("n", int(store.get("n") or 0) + 1)' if connects else "pass"
    files = {"counter.py": COUNTER.replace("BODY", body)}
    command = "python -m flask --app counter run"
    result = fuzz(tmp_path, files, command, "-n", "1")
    assert ("connects to redis" in json.dumps(result[1])) == connects
    if connects:
        assert_found_and_replays(tmp_path, result, command)
    else:
        assert result[0] == 5, result  # Its request does nothing.


def test_an_import_that_never_ends_is_ended_by_the_time_limit(tmp_path):
    files = {"endless.py": "while True:\n    pass\napp = None\n"}
    code, records = fuzz(tmp_path, files, "endless:app", "--max-time", "1s")
    assert code == 5
    assert "had not started" in json.dumps(records)


REMEMBERING_DJANGO = """
import functools
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import JsonResponse
from django.urls import path

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}
settings.configure(DEBUG=True, SECRET_KEY="secret", ROOT_URLCONF=__name__, DATABASES={"default": database})
application = get_wsgi_application()

def query(sql):
    with connection.cursor() as cursor:
        return cursor.execute(sql).fetchall()

@functools.cache
def prepare():
    query("CREATE TABLE IF NOT EXISTS claims (token UNIQUE)")

def claim(request):
    prepare()
    if request.method != "POST" or query("SELECT * FROM claims"):
        return JsonResponse({}, status=409)
    query("INSERT INTO claims VALUES (1)")
    return JsonResponse({})

urlpatterns = [path("claim", claim)]
"""


def test_neither_a_cached_function_nor_the_debug_page_keeps_a_django_run_from_replaying(tmp_path):
    result = fuzz(tmp_path, {"shop.py": REMEMBERING_DJANGO}, "shop:application", "-n", "30")
    assert_found_and_replays(tmp_path, result, "shop:application")


def test_a_search_that_ends_before_any_request_has_succeeded_is_no_pass(tmp_path):
    source = KIOSK.replace("ROUTES", "40").replace(
        'lambda: "")', 'lambda: ("", 403), methods=["POST"])'
    )
    code, records = fuzz(tmp_path, {"kiosk.py": source}, "kiosk:create_app()", "-n", "2")
    assert code == 5, records
