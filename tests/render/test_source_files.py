"""The source of an installed application is found, and nothing beside the packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.render.source import find_file
from demi.trace.locations import SourceLine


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
