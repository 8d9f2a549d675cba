"""Installed as a tool, demi imports from the project's environment, or says how to get there."""

import sys
import sysconfig
from pathlib import Path

import pytest

from demi.core import project_environment
from demi.core.errors import TargetImportError
from demi.core.project_environment import find_project_environment
from demi.engine.loading.project import Project

OWN_VERSION = Path(sysconfig.get_path("purelib")).parent.name
TARGET = "import demi, only_in_the_project\nTARGET = demi.actors('x', {'a': demi.Node})\n"


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(project_environment, "is_installed_as_tool", lambda: True)
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "target.py").write_text(TARGET)
    yield tmp_path
    sys.modules.pop("only_in_the_project", None)


def make_environment(folder: Path, version: str = OWN_VERSION) -> Path:
    packages = folder / "lib" / version / "site-packages"
    packages.mkdir(parents=True)
    (packages / "only_in_the_project.py").touch()
    (folder / "bin").mkdir()
    (folder / "bin/python").touch()
    return packages


def test_the_packages_of_the_project_come_first(project):
    packages = make_environment(project / ".venv")
    assert Project().load("target.py").target.name == "x"
    assert sys.path.index(str(packages)) < sys.path.index(sysconfig.get_path("purelib"))


def test_an_activated_environment_wins(project, monkeypatch):
    make_environment(project / ".venv")
    packages = make_environment(project / "elsewhere")
    monkeypatch.setenv("VIRTUAL_ENV", str(project / "elsewhere"))
    assert find_project_environment(project).packages == packages
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)
    assert find_project_environment(project) is None


def test_another_python_gets_the_command_that_installs_demi(project):
    make_environment(project / ".venv", "python3.99")
    with pytest.raises(TargetImportError) as caught:
        Project().load("target.py")
    assert "uv pip install --python .venv/bin/python " in caught.value.remedy
    assert ".venv/bin/demi" in caught.value.remedy
