"""Every form of target name means the same to the command line, `demi.fuzz` and `@demi.test`."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from needs import require

import demi
from demi.core.errors import UnknownTargetError
from demi.testing import FailedTest, HuntRequest, PytestOptions, hunt_for
from demi.trace.codec import digest, load

from .conftest import TESTS
from .front_ends import Output, run_json

needs_processes = pytest.mark.needs("ptrace")

RUNS = 400
BUG = {"forgetful": True}


def smallest_in(folder: Path) -> Path:
    """Return the minimized trace in a directory, or the original if it was not minimized."""
    return max(folder.iterdir(), key=lambda file: len(file.name))


def assert_same_result(folder: Path, name: str, settings: dict[str, object], bug: str = "") -> None:
    """Search with each front end, and compare the minimized traces byte for byte."""
    options = [f"--set={key}={value}" for key, value in settings.items()]
    words = ["fuzz", name, "--seed", "0", "-n", str(RUNS), "-j", "1", "--bug", bug, *options]
    ended = subprocess.run(
        [sys.executable, "-m", "demi", "--json", *words],
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    done = Output(ended.returncode, ended.stdout)
    assert done.code == 1, done.text
    (violation,) = done.all("violation")
    from_command = load(Path((violation["minimized"] or violation)["saved"]))

    (found,) = demi.fuzz(name, seed=0, runs=RUNS, settings=settings, bug=bug).violations

    given = {"seed": 0, "runs": RUNS, "out": "from-test"}
    failed = hunt_for(HuntRequest(name, bug, settings, given=given), PytestOptions(folder))
    assert isinstance(failed, FailedTest)
    from_test = load(smallest_in(folder / "from-test"))

    assert digest(from_command) == digest(found.best.trace) == digest(from_test)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["toy.py", "toy.py:TARGET", "toy:TARGET", "locks", "sub/toy.py"])
def test_a_file_a_module_or_a_package(project_folder: Path, name: str) -> None:
    for folder, file in (("locks", "__init__.py"), ("sub", "toy.py")):
        (project_folder / folder).mkdir()
        shutil.copy("toy.py", project_folder / folder / file)
    assert_same_result(project_folder, name, BUG)


@pytest.mark.slow
def test_a_configured_name_with_its_settings(project_folder: Path) -> None:
    table = '[tool.demi.targets.mine]\npath = "toy.py"\nset = { forgetful = true }\n'
    (project_folder / "pyproject.toml").write_text(table, "utf-8")
    assert_same_result(project_folder, "mine", {})


@pytest.mark.slow
def test_an_installed_name(project_folder: Path) -> None:
    assert_same_result(project_folder, "raft", {}, bug="45")


@pytest.mark.slow
def test_a_trace_leads_to_its_own_file_although_an_installed_target_has_that_name(
    project_folder: Path,
) -> None:
    source = (project_folder / "toy.py").read_text("utf-8")
    (project_folder / "mine.py").write_text(source.replace('name="toy"', 'name="raft"'), "utf-8")
    options = "--set=forgetful=true", "--seed=7000", "-j1", "--no-minimize"
    (violation,) = run_json("fuzz", "mine.py", *options).all("violation")
    assert run_json("replay", violation["saved"]).code == 1
    assert run_json("replay", TESTS.parent / "traces/raft/raft-45.min.jsonl").code == 1


PROGRAM = "read line; echo got; read line; echo got again; read line"
TOML = f"""
[servers.a]
command = ["sh", "-c", "{PROGRAM}"]
fatal = "again"
[inputs.poke]
run = "poke"
"""
COMPOSE = f"""
services:
  a: {{ command: [sh, -c, "{PROGRAM}"] }}
x-demi:
  servers: {{ a: {{ fatal: again }} }}
  inputs: {{ poke: {{ run: poke }} }}
"""


@pytest.mark.slow
@needs_processes
@pytest.mark.parametrize(
    ("name", "file", "text"),
    [
        ("servers.toml", "servers.toml", TOML),
        ("compose.yaml", "compose.yaml", COMPOSE),
        ("checks", "checks/serial_driver_a", "#!/bin/sh\nexit 1\n"),
    ],
    ids=["toml", "compose", "test commands"],
)
def test_a_description_of_processes(project_folder: Path, name: str, file: str, text: str) -> None:
    pytest.importorskip("yaml")
    (project_folder / file).parent.mkdir(exist_ok=True)
    (project_folder / file).write_text(text, "utf-8")
    (project_folder / file).chmod(0o755)
    assert_same_result(project_folder, name, {})


SERVED = """
import redis, os
from fastapi import FastAPI
app, store = FastAPI(), redis.Redis.from_url(os.environ["REDIS_URL"])
@app.post("/hits")
def hit():
    store.set("hits", int(store.get("hits") or 0) + 1)
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["seats_app.py", "seats_app:app", "uvicorn served:app"])
def test_a_web_application(project_folder: Path, name: str) -> None:
    if " " in name:
        require("ptrace", "redis")
    shutil.copy(TESTS.parent / "examples" / "seats_app.py", project_folder)
    (project_folder / "served.py").write_text(SERVED, "utf-8")
    (project_folder / ".env").write_text("REDIS_URL=redis://localhost/0\n" * (" " in name), "utf-8")
    assert_same_result(project_folder, name, {})


def test_an_unknown_name_is_the_same_error(project_folder: Path) -> None:
    with pytest.raises(UnknownTargetError) as from_api:
        demi.fuzz("toi")
    with pytest.raises(UnknownTargetError) as from_test:
        hunt_for(HuntRequest("toi"), PytestOptions(project_folder))
    (error,) = run_json("fuzz", "toi").all("error")
    assert error["what"] == from_api.value.what == from_test.value.what


@pytest.mark.slow
def test_an_optional_setting_can_be_repeated_as_an_option(project_folder: Path) -> None:
    source = "from dataclasses import replace\nimport toy\nTARGET = replace(toy.TARGET, unlisted=('worker',))"
    (project_folder / "optional.py").write_text(source, "utf-8")
    done = run_json("run", "optional.py", "--worker", "a b", "--worker=c", "--seed", 1)
    assert load(Path(done.summary["saved"])).header.config["worker"] == "a b\nc"
    (command, *_) = run_json(
        "fuzz", "optional.py", "--worker=a b", "--worker=c", "-n1", "-j1"
    ).summary["next"]
    assert "--worker 'a b' --worker c" in command
