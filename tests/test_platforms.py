"""The first commands work on imitations of macOS and of Docker's default seccomp profile."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from imitations import like_docker, macos_environment

DEMI = [sys.executable, "-m", "demi"]
SEATS = Path(__file__).parent.parent / "examples" / "seats_app.py"


def run(command, folder, environment=os.environ):
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


@pytest.mark.slow
def test_the_python_runtimes_import_on_macos(tmp_path):
    code = "import demi.interpose.asyncio.world, demi.interpose.threads.world"
    result = run([sys.executable, "-c", code], tmp_path, macos_environment())
    assert result.returncode == 0, result.stderr


def traces(folder):
    return sorted(path.name for path in folder.glob("traces/*"))


def start_project(kind, folder):
    """Write a template or the example application, and return the name of its target."""
    folder.mkdir()
    if kind == "web":
        pytest.importorskip("fastapi")
        shutil.copy(SEATS, folder)
        return "seats_app:app"
    assert run([*DEMI, "init", kind], folder).returncode == 0
    return f"my_{kind}.py"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["actor", "asyncio", "threads", "web"])
def test_macos_finds_what_linux_finds(kind, tmp_path):
    found = []
    for name, environment in (("linux", os.environ), ("macos", macos_environment())):
        folder = tmp_path / name
        target = start_project(kind, folder)
        result = run([*DEMI, "fuzz", target, "--seed", "1", "-j", "1"], folder, environment)
        assert result.returncode == 1, result.stdout + result.stderr
        found.append(traces(folder))
    assert found[0] == found[1] != []


@pytest.mark.slow
def test_processes_fall_back_to_a_black_box_without_privileged_ports(tmp_path):
    folder = tmp_path / "project"
    target = start_project("process", folder)
    command = [*DEMI, "fuzz", target, "--seed", "1", "-j", "1", "--no-minimize"]
    result = run(command, folder, macos_environment())
    assert result.returncode == 1, result.stdout + result.stderr
    assert "T2, black box" in result.stdout + result.stderr
    footer = json.loads(next(folder.glob("traces/*")).read_text().splitlines()[-1])
    assert footer["violation"]["invariant"] == "every_addition_counts"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_processes_run_under_dockers_profile_and_replay_leniently(tmp_path):
    folder = tmp_path / "project"
    target = start_project("process", folder)
    result = run(
        like_docker([*DEMI, "fuzz", target, "--seed", "1", "-j", "1", "--no-minimize"]), folder
    )
    assert result.returncode == 1, result.stdout + result.stderr
    assert "personality" in result.stdout + result.stderr
    replay = [*DEMI, "replay", f"traces/{traces(folder)[0]}", "--target", target, "--lenient"]
    assert run(like_docker(replay), folder).returncode == 1
