"""A library's file is not taken for the project's file of the same name."""

from types import SimpleNamespace

import pytest

from demi.core.locations import CodePoint

pytestmark = pytest.mark.needs("ptrace")
OWN = "package main\n\nfunc put() {\n\tgo func() {}()\n}\n"


@pytest.fixture
def sources(tmp_path, monkeypatch):
    from demi.engine.clusters.source_files import SourceFiles

    library = OWN.replace("package main", "package bolt")
    for folder, text in ("project", OWN), ("copy", OWN), ("bolt", library):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "node.go").write_text(text)
    monkeypatch.chdir(tmp_path / "project")
    sources = SourceFiles(SimpleNamespace(world=None))
    sources.used = [tmp_path / "project/node.go"]
    return sources


@pytest.mark.parametrize(
    ("folder", "function", "is_own"),
    [
        ("project", "main.put", True),
        ("copy", "main.put", True),
        ("bolt", "bolt.(*node).put", False),
        ("elsewhere", "main.put.func1", True),
        ("elsewhere", "main.put[...]", True),
        ("elsewhere", "bolt.(*node).spill", False),
    ],
)
def test_a_line_counts_only_for_its_own_file(sources, tmp_path, folder, function, is_own):
    landmark = "spill" if "spill" in function else "put", 3
    line = CodePoint(str(tmp_path / folder / "node.go"), 4, function, landmark)
    assert sources.list_own([line]) == [line] * is_own
