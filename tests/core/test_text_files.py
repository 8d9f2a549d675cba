"""A file in UTF-8 says the same however it was saved, and any other is refused for its encoding."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from demi.core.errors import TargetError, TraceError
from demi.core.text_files import BYTES_MAX, lines_of, read_text, skim_text
from demi.core.yaml_files import read_yaml

TEXT = "Zürich 東京\n\u2028 and \x0b stay\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_mark_and_the_line_ends_change_no_text(tmp_path: Path, encoding: str, end: str) -> None:
    (tmp_path / "a").write_bytes(TEXT.replace("\n", end).encode(encoding))
    assert read_text(tmp_path / "a") == TEXT


@pytest.mark.parametrize(
    ("encoding", "line"),
    [("windows-1252", 2), ("utf-16", 1), ("utf-16-le", 1), ("utf-16-be", 1), ("utf-32", 1)],
)
def test_another_encoding_is_named_as_the_cause(tmp_path: Path, encoding: str, line: int) -> None:
    path = tmp_path / "a.env"
    path.write_bytes("one\nKöln\n".encode(encoding))
    with pytest.raises(TargetError, match="encoding is not UTF-8") as raised:
        read_text(path, TargetError)
    assert raised.value.where.endswith(f"a.env:{line}")
    assert "save the file as UTF-8" in raised.value.remedy


def test_any_file_of_a_project_can_be_searched_for_words(tmp_path: Path) -> None:
    (tmp_path / "a.java").write_bytes("// Köln\nimport redis".encode("latin-1"))
    assert "import redis" in skim_text(tmp_path / "a.java", TargetError)


def test_packed_and_missing_files(tmp_path: Path) -> None:
    (tmp_path / "a.gz").write_bytes(gzip.compress(TEXT.encode("utf-8-sig")))
    assert read_text(tmp_path / "a.gz") == TEXT
    with pytest.raises(TraceError, match="No such file"):
        read_text(tmp_path / "b")


def test_a_file_beyond_the_limit_is_refused_unread(tmp_path: Path) -> None:
    with (tmp_path / "a").open("wb") as file:
        file.truncate(BYTES_MAX + 1)
    with pytest.raises(TraceError, match="more than 1 GiB"):
        read_text(tmp_path / "a")


def test_lines_have_their_numbers() -> None:
    assert list(lines_of("a\n\nb\u2028c")) == [(1, "a"), (2, ""), (3, "b\u2028c")]
    assert list(lines_of("a\n")) == [(1, "a")]


def test_yaml_has_the_types_of_version_1_2() -> None:
    text = "{a: yes, b: NO, c: 12:30, d: 2026-01-02, e: true, f: 0o17, g: 010, h: 1e3, i: ~, j: 0x1f, k: on}"
    assert read_yaml(text, "a.yaml")[0] == {
        "a": "yes",
        "b": "NO",
        "c": "12:30",
        "d": "2026-01-02",
        "e": True,
        "f": 15,
        "g": 10,
        "h": 1000.0,
        "i": None,
        "j": 31,
        "k": "on",
    }
    with pytest.raises(TraceError, match=r"a\.yaml:2: invalid YAML"):
        read_yaml("a: 1\n b: 2", "a.yaml")
