"""Correct tests pass on the machine of `demi test`, and its differences are not blamed on them."""

from __future__ import annotations

import os
import resource
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from needs import require

from demi.confinement.apart import run_apart
from demi.interpose.processes.kernel.file_times import FileTimes

from .conftest import Project

PYTEST = sys.executable, "-m", "pytest"
CORRECT = """
import os, pathlib, tempfile, time
from datetime import datetime

def test_clock():
    assert datetime.now() < datetime.now()

def test_files_age(tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    old.write_text("1")
    time.sleep(300)
    new.write_text("1")
    assert round(new.stat().st_mtime - old.stat().st_mtime) == 300
    assert round(time.time() - tmp_path.stat().st_mtime) == 0
    old.rename(tmp_path / "moved")
    assert round(time.time() - os.path.getmtime(tmp_path / "moved")) == 300
    assert new.stat().st_mtime > os.path.getmtime(__file__)

def test_a_time_that_was_set_stays(tmp_path):
    (tmp_path / "file").touch()
    wanted = int(time.time()) + 50
    os.utime(tmp_path / "file", (wanted, wanted))
    assert os.path.getmtime(tmp_path / "file") == wanted

def test_atomic_save():
    os.replace(tempfile.mkstemp()[1], "saved.txt")

def test_processors():
    assert os.cpu_count() == len(os.sched_getaffinity(0)) == 4
"""
DEPENDENT = """
import pathlib
items = []

def test_create():
    items.append(1)
    pathlib.Path("written").write_text("")

def test_read():
    assert items == [1]

def test_wrong():
    assert items == [2]
"""


def apart(folder: Path, code: str) -> int | None:
    """Run Python code apart, with `project` as its folder."""
    scratch = folder / "scratch"
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir()
    project = folder / "project"
    project.mkdir(exist_ok=True)
    words = sys.executable, "-c", code
    return run_apart(words, str(project), {}, project=str(project), scratch=scratch, seconds=120)


@pytest.fixture
def namespaces(tmp_path_factory: pytest.TempPathFactory) -> None:
    if apart(tmp_path_factory.mktemp("probe"), "") != 0:
        pytest.skip("this machine allows no user namespaces with Landlock")


def test_a_file_that_stays_open_ages_when_it_grows() -> None:
    times = FileTimes()
    times.note_write("log", 5)
    assert [
        times.time_of("log", size, now, lambda: True) for size, now in ((3, 7), (3, 9), (4, 11))
    ] == [
        5,
        5,
        11,
    ]


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_clocks_files_and_processors_are_as_tests_expect(project: Project) -> None:
    project.add("test_it.py", CORRECT)
    answer = project.search(*PYTEST, options="-n 1")
    assert [*answer.statuses.values()] == ["passed"] * 5
    assert not (project.folder / "saved.txt").exists()


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.usefixtures("namespaces")
def test_what_passes_on_the_real_kernel_is_untested(project: Project) -> None:
    project.add("test_it.py", DEPENDENT)
    answer = project.search(*PYTEST, options="-n 2")
    assert [*answer.statuses.values()] == ["passed", "untested", "fails"]
    assert "real kernel" in answer.of("test")[1]["reason"]
    assert not (project.folder / "written").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("namespaces")
def test_a_command_that_runs_apart_changes_and_reaches_nothing(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    kept.write_text("before")
    mode = kept.stat().st_mode
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket(socket.AF_UNIX) as unix:
        unix.bind(str(tmp_path / "socket"))
        unix.listen()
        attempts = [
            f"open({str(kept)!r}, 'w')",
            f"os.chmod({str(kept)!r}, 0o600)",
            f"os.kill({os.getpid()}, 0)",
            f"socket.create_connection({server.getsockname()!r})",
            f"socket.socket(socket.AF_UNIX).connect({str(tmp_path / 'socket')!r})",
        ]
        checks = [f"try: {one}\nexcept OSError: pass\nelse: sys.exit(9)" for one in attempts]
        allowed = "open('own', 'w'); socket.create_server(('127.0.0.1', 0)); sys.exit(7)"
        assert apart(tmp_path, "\n".join(["import os, socket, sys", *checks, allowed])) == 7
    assert (kept.read_text(), kept.stat().st_mode) == ("before", mode)
    assert not (tmp_path / "project/own").exists()


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_hard_limit_is_named(project: Project) -> None:
    project.add("test_it.py", "def test_nothing(): pass\n")
    done = subprocess.run(
        [sys.executable, "-m", "demi", "test", "--", *PYTEST],
        cwd=project.folder,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (600, 600)),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, "`ulimit -n` is 600" in done.stderr) == (2, True)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_jvm_exits_while_a_thread_waits_for_a_connection(project: Project) -> None:
    require("java")
    project.add(
        "Leave.java",
        "class Leave { public static void main(String[] words) throws Exception {"
        " var server = new java.net.ServerSocket(0);"
        " new Thread(() -> { try { server.accept(); } catch (Exception error) {} }).start();"
        " Thread.sleep(100); System.exit(0); } }",
    )
    project.natively("javac", "Leave.java")
    assert project.search("java", "-Xint", "Leave", options="-n 1").code == 0


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_more_time_is_not_advised_for_a_test_that_never_waits(project: Project) -> None:
    project.add("busy.py", "import os\nwhile True: os.getppid()\n")
    (test,) = project.search(sys.executable, "busy.py", options="--max-time 1h").of("test")
    assert (test["status"], "system calls in one step" in test["reason"]) == ("untested", True)
    assert "--max-time" not in test["reason"]
