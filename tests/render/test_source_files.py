"""The source of an installed application is found, and nothing beside the packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.locations import CodePoint
from demi.core.secrets import Masker
from demi.render.source import SourceReader, find_file
from demi.trace.locations import CHANGED, SourceFiles, SourceLine


def test_an_installed_application_has_its_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("site-packages/votes/models.py", "other/private/keys.py", "project/app.py"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    monkeypatch.syspath_prepend(tmp_path / "other")
    monkeypatch.chdir(tmp_path / "project")
    frame = SourceLine("votes/models.py", 1, "save")
    assert find_file(frame) == tmp_path / "site-packages/votes/models.py"
    for name in ("private/keys.py", "votes/../../other/private/keys.py", "a\0/b.py"):
        assert find_file(SourceLine(name, 1, "save")) is None
    Path("votes").mkdir()  # The project's own package lacks the file.
    assert find_file(frame) is None


def install(folder: Path, source: str) -> Path:
    (folder / "pool-1.0.dist-info").mkdir(parents=True)
    (folder / "pool.py").write_text(source)
    return folder / "pool.py"


def test_the_packages_of_the_project_come_before_those_beside_demi(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(install(tmp_path / "tool/site-packages", "").parent)
    frame = SourceLine("pool.py", 1, "release", external=True)
    active = install(tmp_path / "active/lib/python3.12/site-packages", "")
    monkeypatch.setenv("VIRTUAL_ENV", str(tmp_path / "active"))
    assert find_file(frame) == active
    own = install(tmp_path / ".venv/lib/python3.12/site-packages", "")
    assert find_file(frame) == own
    target = install(tmp_path / "target", "")
    monkeypatch.setenv("PYTHONPATH", str(target.parent))
    assert find_file(frame) == target
    (target.parent / "pool-1.0.dist-info").rmdir()  # It is now just some folder.
    assert find_file(frame) == own


def test_another_version_of_a_package_is_not_shown_for_the_recorded_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = install(tmp_path, "def release():\n    lock.acquire()\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    frame = SourceLine("pool.py", 2, "release", "lock.acquire()", external=True)
    assert SourceReader(Masker()).listing(frame).lines
    file.write_text("def release():\n    pass\ndef connect():\n    lock.acquire()\n")
    assert SourceReader(Masker()).listing(frame)[1:4] == (2, (), CHANGED)


def test_a_source_in_a_folder_that_cannot_be_examined_has_a_name():
    # Root may enter any folder, but nobody can look into one with so long a name.
    point = CodePoint(f"/{'x' * 300}/library/src/codec.rs", 7, "decode")
    line = SourceFiles().source_line(point)
    assert (line.file, line.external) == ("codec.rs", True)
