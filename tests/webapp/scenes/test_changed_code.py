"""`--since` leaves out only the requests that a change cannot affect, and no table's name leaves one out."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from contract.columns import COLUMNS, Project

from demi.webapp.scenes.capture.changes import changed_functions

MODULE = b"""
LIMIT = 3

class User:
    name = column(unique=True)

    def greet(self):
        return 1

@route("/a")
def view(lock=True):
    return 2
"""


@pytest.mark.parametrize(
    ("old", "new", "positions"),
    [
        (b"return 2", b"return 3", {1}),
        (b"return 1", b"return 1  # a comment", set()),
        (b"unique=True", b"", None),
        (b"LIMIT = 3", b"LIMIT = 4", None),
        (b'@route("/a")', b"", None),
        (b"lock=True", b"lock=False", None),
        (b"return 2", b"return (", None),
    ],
)
def test_only_a_change_of_bodies_is_confined_to_functions(old, new, positions) -> None:
    assert changed_functions(MODULE, MODULE.replace(old, new)) == positions


@pytest.mark.slow
def test_a_helper_that_sends_no_statement_selects_the_requests_that_call_it(tmp_path: Path) -> None:
    project = Project(COLUMNS["races-pytest"], tmp_path)
    (tmp_path / "rules.py").write_text("def bonus():\n    return 1\n")
    project.edit(("[0] + 1", '[0] + __import__("rules").bonus()'))
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for command in ("init", "add .", "commit -m first"):
        subprocess.run([*git, *command.split()], cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "rules.py").write_text("def bonus():\n    return 2\n")
    answer = project.search("--since HEAD")
    assert (answer.code, answer.of("summary")[0]["raced"]) == (1, ["POST /points"])


@pytest.mark.slow
def test_a_table_that_is_named_like_sessions_is_raced(tmp_path: Path) -> None:
    project = Project(COLUMNS["races-pytest"], tmp_path)
    project.edit(project.column.fix)
    project.edit(project.column.second)
    project.edit(("accounts", "class_sessions"))
    answer = project.search("--strict")
    assert (answer.code, answer.of("summary")[0]["skipped"]) == (1, {})
