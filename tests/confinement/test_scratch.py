"""A scratch folder goes with its process, at whatever moment that is killed."""

import os
import secrets
import signal
import subprocess
import sys

import pytest

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import EnvironmentFailure

KILLED_AFTER_MKDIR = """
import os, signal
from demi.confinement.scratch import ScratchFolder

mkdir = os.mkdir

def make_and_die(path, mode):
    mkdir(path, mode)
    print(path, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)

os.mkdir = make_and_die
ScratchFolder()
"""

TAKEN_NAME = """
import secrets
from demi.confinement.scratch import ScratchFolder

names = iter(["taken", "free"])
secrets.token_hex = lambda size: next(names)
print(ScratchFolder().path.name)
"""


def run_until_the_watchers_end(program, folder):
    # The watchers inherit this pipe, so its end is theirs.
    reader, writer = os.pipe()
    done = subprocess.run(
        [sys.executable, "-c", program],
        env={**os.environ, "TMPDIR": str(folder)},
        pass_fds=[writer],
        capture_output=True,
        text=True,
        check=False,
    )
    os.close(writer)
    with open(reader, "rb") as pipe:
        pipe.read()
    return done


def test_a_kill_right_after_the_folder_is_made_leaves_nothing(tmp_path):
    done = run_until_the_watchers_end(KILLED_AFTER_MKDIR, tmp_path)
    assert done.returncode == -signal.SIGKILL and done.stdout.startswith(f"{tmp_path}/demi-")
    assert list(tmp_path.iterdir()) == []


def test_a_folder_that_had_the_name_already_is_left_alone(tmp_path):
    (tmp_path / "demi-taken").mkdir()
    (tmp_path / "demi-taken" / "file").write_text("kept")
    assert run_until_the_watchers_end(TAKEN_NAME, tmp_path).stdout == "demi-free\n"
    assert [path.name for path in tmp_path.iterdir()] == ["demi-taken"]
    assert (tmp_path / "demi-taken" / "file").read_text() == "kept"


def test_only_the_owner_can_enter_it():
    with ScratchFolder() as folder:
        assert folder.stat().st_mode & 0o777 == 0o700
    assert not folder.exists()


def test_a_folder_that_cannot_be_made_is_an_error(monkeypatch):
    monkeypatch.setattr(secrets, "token_hex", lambda size: "missing/folder")
    with pytest.raises(EnvironmentFailure, match="make a temporary folder"):
        ScratchFolder()
