"""The parts of `pytest --demi-races` that work without a test process."""

import asyncio
import sqlite3
import sys
from types import SimpleNamespace

import pytest

from demi.core.errors import TargetError
from demi.core.exercise import Gap
from demi.databases.model import POSTGRES, SQLITE, Address, Snapshot
from demi.databases.sqlite import WHOLE_FILE, SqliteCopy
from demi.engine.suites.races import exercise_of
from demi.webapp.exceptions import describe_exception, raised_as
from demi.webapp.scenes import replay
from demi.webapp.scenes.capture.call_sites import describe_frames, is_project_file, select_frames
from demi.webapp.scenes.capture.clients import ClientHooks
from demi.webapp.scenes.capture.recorder import Recorder
from demi.webapp.scenes.capture.routes import RouteNames
from demi.webapp.scenes.capture.tracking import TRACKER, is_local
from demi.webapp.scenes.messages import RaceOptions, SceneReport, Skip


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
    assert copy.changed_tables() == ["a", "b"] and not copy.is_locked()
    copy.restore(copy.capture(start, ["a"]))
    assert copy.read(copy.tables) == {"a": [{"id": 1}], "b": []}
    copy.close()
    assert not list(tmp_path.iterdir())


RACED = {"raced": {"POST /a"}, "pair_names": {("POST /a", "POST /a")}}


@pytest.mark.parametrize(
    ("report", "gap"),
    [
        ({"skips": {Skip("the copy cannot be restored", "POST /a")}}, Gap.NO_PAIR),
        ({**RACED, "skips": {Skip("the test did not pass", "POST /b")}}, None),
        ({**RACED, "skips": {Skip("demi failed", "POST /b", True, True)}}, Gap.UNCHECKED),
        ({**RACED, "unconfirmed": {"Serial/wrong state"}}, Gap.UNCONFIRMED),
    ],
)
def test_when_a_session_without_a_finding_is_inconclusive(report, gap):
    record = exercise_of(
        SceneReport(requests=2, database_requests=2, writing={"POST /a"}, **report)
    )
    assert (record.inconclusive and record.inconclusive.gap) == gap


def test_a_frame_of_cython_is_not_the_applications():
    assert not is_project_file("psycopg_binary/_psycopg/waiting.pyx", ".")
    assert is_project_file("shop/views.py", ".")


@pytest.mark.parametrize("target", ["libs", "."])
def test_a_package_in_a_folder_of_pip_target_is_not_the_project(tmp_path, monkeypatch, target):
    monkeypatch.chdir(tmp_path)
    library = tmp_path / target / "django/db/query.py"
    record = tmp_path / target / "django-5.2.dist-info/RECORD"
    files = {
        record: "django/db/query.py,sha256=x,1\n",
        library: "def save(then):\n    return then()\n",
        tmp_path / "views.py": "def book(then):\n    return save(then)\n",
    }
    names = {}
    for file, text in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        if file != record:
            exec(compile(text, str(file), "exec"), names)
    stack = names["book"](lambda: [sys._getframe(1), sys._getframe(2)])
    root = str(tmp_path)
    assert describe_frames(select_frames(stack, root), root) == ["views.py:2 book"]
    with pytest.raises(TypeError) as raised:
        names["book"](None)
    assert describe_exception(raised.value).endswith("(views.py:2)")
    assert raised_as(raised.value).frames[0] == "views.py:2 book"


def test_the_client_of_an_old_starlette_is_observed():
    class Adapter:
        def __getstate__(self):  # An adapter of requests copies only the attributes that it knows.
            return {}

        def send(self, request, **options):
            scope = {
                "type": "http",
                "method": "POST",
                "path": request,
                "query_string": b"",
                "headers": [],
            }
            asyncio.run(self.app(scope, receive, lambda message: asyncio.sleep(0)))
            return self.root_path, options

    async def receive():
        return {"body": b"ann"}

    async def app(scope, receive, send):
        seen.append(TRACKER.observation.request)
        await send({"type": "http.response.start", "status": 201})

    seen, recorder, adapter = [], Recorder(RaceOptions()), Adapter()
    recorder.wanted = []
    recorder.begin_test("test", "")
    adapter.app, adapter.root_path = app, "/api"
    hooks = ClientHooks(recorder).by_module()
    TRACKER.worker_setups.pop()
    hooks["starlette.testclient"](SimpleNamespace(_ASGIAdapter=Adapter, TestClient=object))
    assert adapter.send("/seats", timeout=3) == ("/api", {"timeout": 3})
    assert [(request.operation, request.body) for request in seen] == [("POST /seats", b"ann")]
    assert adapter.app is app
