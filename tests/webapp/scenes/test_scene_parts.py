"""The parts of `pytest --demi-races` that work without a test process."""

import sqlite3

import pytest

from demi.core.errors import TargetError
from demi.databases.model import POSTGRES, SQLITE, Address, Snapshot
from demi.databases.sqlite import WHOLE_FILE, SqliteCopy
from demi.webapp.scenes import replay
from demi.webapp.scenes.capture.routes import RouteNames
from demi.webapp.scenes.capture.tracking import is_local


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
