"""Saved progress ends with an edit of any file that the program has read."""

import os

import pytest
from starter import run_demi

from demi.engine.loading.project import Project
from demi.engine.program_digest import ProgramWatch
from demi.remote.files import pack_project
from demi.scheduler.execute import Subject

pytestmark = pytest.mark.slow

TARGET = """
from pathlib import Path
import demi

LIMIT = int(Path("limit" + ".txt").read_text())
with open("started.log", "a") as log:
    log.write("again")

class Counter(demi.Node):
    def __init__(self):
        self.count = 0

    def on_message(self, ctx, sender, message):
        self.count += 1

    def read_later(self):
        return Path("later.txt").read_text()

target = demi.actors("counts", {"a": Counter, "b": Counter})

@target.input("a", number=[1, 2, 3])
def add(number):
    return number

@target.invariant
def stays_low(view):
    return "too many" if view["a"].count > LIMIT else None
"""


@pytest.fixture
def folder(tmp_path):
    files = {"counts.py": TARGET, "limit.txt": "9", "later.txt": "", "other.txt": ""}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(("edited", "starts_over"), [("limit.txt", True), ("other.txt", False)])
def test_a_file_that_is_read_at_import_is_part_of_the_program(folder, edited, starts_over):
    command = "explore counts.py --items 3 --algorithm source --max-executions 1 --resume rest.json"
    run_demi(command.split(), folder, dict(os.environ))
    assert (folder / "rest.json").exists()
    (folder / edited).write_text("8")
    said = " ".join(run_demi(command.split(), folder, dict(os.environ)).stdout.split())
    assert ("have changed" in said, edited in said) == (starts_over, starts_over)


def test_a_file_that_is_sent_to_other_machines_is_part_of_the_program(folder, monkeypatch):
    monkeypatch.chdir(folder)
    loaded = Project().load("counts.py")
    with Subject(loaded.target, dict(loaded.target.defaults)) as subject:
        program = ProgramWatch(subject, loaded.file)
        assert "later.txt" not in program.digest().files
        pack_project(loaded, subject.config)
        assert {"later.txt", "other.txt"} & {*program.digest().files} == {"later.txt"}
