"""Every form of target name means the same to the command line, `demi.fuzz` and `@demi.test`."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

import demi
from demi.core.errors import UnknownTargetError
from demi.testing import FailedTest, HuntRequest, PytestOptions, hunt_for
from demi.trace.codec import digest, load

from .front_ends import run_json

RUNS = 400
BUG = {"forgetful": True}


def smallest_in(folder: Path) -> Path:
    """Return the minimized trace in a directory, or the original if it was not minimized."""
    return max(folder.iterdir(), key=lambda file: len(file.name))


def assert_same_result(folder: Path, name: str, settings: dict[str, object], bug: str = "") -> None:
    """Search with each front end, and compare the minimized traces byte for byte."""
    options = [f"--set={key}={value}" for key, value in settings.items()]
    done = run_json("fuzz", name, "--seed", 0, "-n", RUNS, "-j", 1, "--bug", bug, *options)
    assert done.code == 1, done.text
    (violation,) = done.all("violation")
    from_command = load(Path((violation["minimized"] or violation)["saved"]))

    (found,) = demi.fuzz(name, seed=0, runs=RUNS, settings=settings, bug=bug).violations

    given = {"seed": 0, "runs": RUNS, "out": "from-test"}
    failed = hunt_for(HuntRequest(name, bug, settings, given=given), PytestOptions(folder))
    assert isinstance(failed, FailedTest)
    from_test = load(smallest_in(folder / "from-test"))

    assert digest(from_command) == digest(found.best.trace) == digest(from_test)


@pytest.mark.parametrize("name", ["toy.py", "toy.py:TARGET", "toy:TARGET", "locks", "sub/toy.py"])
def test_a_file_a_module_or_a_package(project_folder: Path, name: str) -> None:
    for folder, file in (("locks", "__init__.py"), ("sub", "toy.py")):
        (project_folder / folder).mkdir()
        shutil.copy("toy.py", project_folder / folder / file)
    assert_same_result(project_folder, name, BUG)


def test_a_configured_name_with_its_settings(project_folder: Path) -> None:
    table = '[tool.demi.targets.mine]\npath = "toy.py"\nset = { forgetful = true }\n'
    (project_folder / "pyproject.toml").write_text(table, "utf-8")
    assert_same_result(project_folder, "mine", {})


@pytest.mark.slow
def test_an_installed_name(project_folder: Path) -> None:
    assert_same_result(project_folder, "raft", {}, bug="45")


def test_an_unknown_name_is_the_same_error(project_folder: Path) -> None:
    with pytest.raises(UnknownTargetError) as from_api:
        demi.fuzz("toi")
    with pytest.raises(UnknownTargetError) as from_test:
        hunt_for(HuntRequest("toi"), PytestOptions(project_folder))
    (error,) = run_json("fuzz", "toi").all("error")
    assert error["what"] == from_api.value.what == from_test.value.what


def test_an_optional_setting_can_be_repeated_as_an_option(project_folder: Path) -> None:
    source = "from dataclasses import replace\nimport toy\nTARGET = replace(toy.TARGET, unlisted=('worker',))"
    (project_folder / "optional.py").write_text(source, "utf-8")
    done = run_json("run", "optional.py", "--worker", "a b", "--worker=c", "--seed", 1)
    assert load(Path(done.summary["saved"])).header.config["worker"] == "a b\nc"
    (command, *_) = run_json(
        "fuzz", "optional.py", "--worker=a b", "--worker=c", "-n1", "-j1"
    ).summary["next"]
    assert "--worker 'a b' --worker c" in command
