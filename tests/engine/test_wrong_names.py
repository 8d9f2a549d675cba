"""No name that a user can type imports their application or script where it can change their data."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
import typer
from imitations import macos_environment
from starter import run_demi

import demi
from demi.cli.app import make_app
from demi.core.errors import ExitCode, TargetError
from demi.engine.loading.module_source import ModuleSource

from .conftest import TESTS
from .front_ends import Output

RESET = """
import pathlib, shutil, sqlite3
pathlib.Path("data/uploads/photo").write_text("")
shutil.rmtree("data/uploads")
with sqlite3.connect("data/dev.db") as db:
    db.executescript("DROP TABLE IF EXISTS notes; CREATE TABLE notes AS SELECT 0 AS n")
"""
BARE_APPLICATION = f"""{RESET}
def serve(environ, start_response):
    start_response("404 Not Found", [])
    return []
app: object = serve
def main():
    pass
"""
RACY_APPLICATION = f"""{RESET}
from flask import Flask
NAME: Flask = Flask(__name__)
@NAME.post("/notes")
def add():
    with sqlite3.connect("data/dev.db") as db:
        (n,) = db.execute("SELECT n FROM notes").fetchone()
        db.execute("UPDATE notes SET n = ?", (n + 1,))
    return {{}}
"""
FILES = {
    "app.py": BARE_APPLICATION,
    "wsgi.py": "from app import app",
    "store/__init__.py": RESET,
    "reset.py": RESET,
    "checked.py": f"import demi\n{BARE_APPLICATION}",
}
WRONG_NAMES = [
    "app.py",
    "wsgi.py",
    "store",
    "reset.py",
    "app:main",
    "checked:app",
    "store.absent:app",
]
TRACE = TESTS.parent / "traces/raft/raft-45.min.jsonl"
ARGUMENTS = {
    "trace": [TRACE],
    "traces": [TRACE],
    "expressions": ["1"],
    "event": ["n1:timer"],
    "action": ["check"],
    "address": ["unknown-protocol://"],
    "runs": ["--runs", "1"],
    "jobs": ["--jobs", "1"],
    "commits": ["--commits"],
}
"""What to pass for these parameters, so that a command gets as far as its target and no further."""


def write_project(folder: Path, files: dict[str, str]) -> dict[Path, bytes]:
    """Write a project with a database and an upload, and return their contents."""
    for name, text in {**files, "data/uploads/photo": "the only copy"}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, "utf-8")
    with closing(sqlite3.connect(folder / "data/dev.db")) as db:
        db.executescript("CREATE TABLE notes AS SELECT 41 AS n")
    return read_data(folder)


def read_data(folder: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in (folder / "data").rglob("*") if file.is_file()}


def list_ways_to_name_a_target() -> list[list[str]]:
    """Return a command line, with NAME in it, for each parameter of each command that takes a target."""
    lines = []
    for name, command in typer.main.get_command(make_app([])).commands.items():
        for taking in command.params:
            is_named = taking.name in ("target", "name", "check")
            if not is_named and "TARGET" not in str(taking.metavar):
                continue
            words = [name]
            for parameter in command.params:
                is_option = parameter.opts[0].startswith("-")
                if parameter is taking:
                    words += [parameter.opts[0]] * is_option + ["NAME"]
                elif parameter.name in ARGUMENTS and (name, parameter.name) != (
                    "findings",
                    "action",
                ):
                    words += map(str, ARGUMENTS[parameter.name])
                elif parameter.required:
                    words += [
                        str(TESTS.parent / "examples/spans.json" if name == "import" else TRACE)
                    ]
            lines.append(words)
    return lines


WAYS = list_ways_to_name_a_target()


def test_the_commands_that_take_a_target_are_discovered():
    commands = {words[0] for words in WAYS}
    assert {"fuzz", "explore", "targets", "replay", "import", "cluster", "check"} <= commands


def test_an_ordinary_import_would_destroy_the_data(tmp_path):
    before = write_project(tmp_path, FILES)
    subprocess.run([sys.executable, "-c", "import wsgi"], cwd=tmp_path, check=True)
    assert not set(read_data(tmp_path).items()) & set(before.items())


@pytest.mark.slow
@pytest.mark.parametrize("words", WAYS, ids=lambda words: f"{words[0]}-{words.index('NAME')}")
def test_no_command_changes_data(tmp_path, words):
    before = write_project(tmp_path, FILES)
    for name in WRONG_NAMES:
        done = run_demi([name if word == "NAME" else word for word in words], tmp_path, os.environ)
        assert read_data(tmp_path) == before, name
        assert done.returncode != ExitCode.INTERNAL, done.stderr


@pytest.mark.slow
def test_no_function_changes_data(tmp_path):
    before = write_project(tmp_path, FILES)
    program = f"""
import demi, contextlib
for name in {WRONG_NAMES}:
    for call in (
        lambda: demi.fuzz(name, runs=1),
        lambda: demi.explore(name),
        lambda: demi.replay({str(TRACE)!r}, name),
        lambda: demi.minimize({str(TRACE)!r}, name),
        lambda: demi.load({str(TRACE)!r}, name),
    ):
        with contextlib.suppress(demi.DemiError):
            call()
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)
    tests = "@demi.test(target={1!r}, runs=1)\ndef test_{0}(): pass\n"
    source = "".join(tests.format(i, name) for i, name in enumerate(WRONG_NAMES))
    (tmp_path / "test_names.py").write_text(f"import demi\n{source}", "utf-8")
    done = run_demi(["-q", "-p", "no:asyncio"], tmp_path, os.environ, module="pytest")
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout
    assert read_data(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("name", ["reset.py", "store", "checked:main"])
def test_data_stays_without_help_from_the_kernel(tmp_path, name):
    before = write_project(tmp_path, FILES)
    done = run_demi(["fuzz", name], tmp_path, macos_environment())
    assert (done.returncode, read_data(tmp_path)) == (ExitCode.USAGE, before)


def fuzz(folder: Path, *words: str) -> Output:
    options = "--seed", "1", "-j", "1", "--no-minimize"
    done = run_demi(["--json", "fuzz", *words, *options], folder, os.environ)
    return Output(done.returncode, done.stdout)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "files"),
    [
        ("main.py", {"main.py": RACY_APPLICATION.replace("NAME", "app")}),
        ("main.py", {"main.py": RACY_APPLICATION.replace("NAME", "server")}),
        ("main.py", {"main.py": "import demi\n" + RACY_APPLICATION.replace("NAME", "app")}),
        (
            "wsgi.py",
            {"main.py": RACY_APPLICATION.replace("NAME", "app"), "wsgi.py": "from main import app"},
        ),
        (
            "site_/wsgi.py",
            {
                "site_/__init__.py": "",
                "site_/views.py": RACY_APPLICATION.replace("NAME", "app"),
                "site_/wsgi.py": "from .views import app",
            },
        ),
        ("./shop", {"shop/__init__.py": RACY_APPLICATION.replace("NAME", "app")}),
        (
            "made.py",
            {
                "main.py": RACY_APPLICATION.replace("NAME", "app"),
                "made.py": "def create_app():\n    import main\n    return main.app",
            },
        ),
    ],
    ids=[
        "annotated",
        "unusual name",
        "imports demi",
        "imported",
        "in a package",
        "package",
        "factory",
    ],
)
def test_the_application_in_a_file_is_found(tmp_path, name, files):
    before = write_project(tmp_path, files)
    done = fuzz(tmp_path, name)
    assert (done.code, read_data(tmp_path)) == (ExitCode.VIOLATION, before), done.text


@pytest.mark.slow
def test_a_race_in_a_web_application_is_found_and_replays(tmp_path):
    write_project(tmp_path, {"main.py": RACY_APPLICATION.replace("NAME", "app")})
    assert fuzz(tmp_path, "main:app").code == ExitCode.VIOLATION
    (trace,) = (tmp_path / "traces").iterdir()
    replayed = run_demi(["replay", str(trace), "--target", "main:app"], tmp_path, os.environ)
    assert replayed.returncode == ExitCode.VIOLATION


@pytest.mark.slow
def test_a_wrong_attribute_leads_to_the_right_one(tmp_path):
    before = write_project(tmp_path, FILES)
    (error,) = fuzz(tmp_path, "app:main").all("error")
    assert "app:app" in error["remedy"] and read_data(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize(
    "files",
    [
        {"mine.py": "from flask import g\nfrom toy import TARGET as mine"},
        {
            "mine.py": "import builder\nTARGET = builder.build()",
            "builder.py": "import subprocess, dataclasses\nsubprocess.run(['touch', 'built'])\n"
            "def build():\n    import toy\n    return toy.TARGET",
        },
    ],
    ids=["imported", "needs a child process"],
)
def test_a_target_that_the_source_does_not_show_is_loaded(tmp_path, files):
    write_project(tmp_path, {**files, "toy.py": (TESTS / "cli/toy.py").read_text("utf-8")})
    assert fuzz(tmp_path, "mine.py", "--set", "forgetful=true").code == ExitCode.VIOLATION
    assert (tmp_path / "built").exists() == ("builder.py" in files)


@pytest.mark.parametrize(
    ("source", "attribute", "is_target"),
    [
        ("import demi\nt = demi.actors({})", "", True),
        ("from demi import processes as p\nt: object = p({})", "t", True),
        (
            "import demi\ndef make():\n  return demi.services({})\ntry: t = make()\nexcept E: pass",
            "t",
            True,
        ),
        ("from demi.targets.raft import TARGET as T\nt = replace(T)", "t", True),
        ("import demi\nt = demi.actors({})\napp = Flask()", "app", False),
        ("import demi\ndef make():\n  return demi.services({})", "", False),
        ("import demi\nif __name__ == '__main__':\n  t = demi.actors({})", "", False),
        ("import other\nt = other.actors({})", "", False),
        ("import demi\ncode = demi.ExitCode.OK", "", False),
    ],
)
def test_what_the_source_shows(tmp_path, source, attribute, is_target):
    (tmp_path / "file.py").write_text(source, "utf-8")
    assert ModuleSource(tmp_path / "file.py").assigns_target(attribute) == is_target


@pytest.mark.parametrize(
    "file", ["raft/__init__.py", "src/raft/__init__.py", "raft/node.py", "raft.py"]
)
def test_a_name_of_both_a_built_in_target_and_the_users_code_is_refused(project_folder, file):
    before = write_project(project_folder, {file: RESET})
    with pytest.raises(TargetError) as refused:
        demi.fuzz("raft", runs=1)
    assert "demi.targets.raft:TARGET" in refused.value.remedy
    assert demi.replay(TRACE).divergence == ""  # The trace of the built-in target is not ambiguous.
    assert demi.fuzz("demi.targets.raft:TARGET", runs=1).runs == 1
    assert read_data(project_folder) == before


def test_a_folder_without_code_leaves_the_built_in_name_usable(project_folder):
    write_project(project_folder, {"raft/raft.conf": ""})
    assert demi.fuzz("raft", runs=1).runs == 1
