"""A file says the same however it was saved, or what is odd about it."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from demi.core.errors import TargetError, TraceError
from demi.core.text_files import BYTES_MAX, decode_text, lines_of, read_loosely, read_text
from demi.core.yaml_files import read_yaml

TEXT = "Zürich 東京\n\u2028 and \x0b stay\n"


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"]
)
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_every_encoding_and_line_end_gives_the_same_text(encoding: str, end: str) -> None:
    text = TEXT + "plain ASCII for the rest of it\n" * 9
    assert decode_text(text.replace("\n", end).encode(encoding)) == (text, "")


def test_what_is_no_utf_8_is_read_and_said(tmp_path: Path) -> None:
    path = tmp_path / "a.env"
    path.write_bytes("one\nK\xf6ln – 5 €\n".encode("windows-1252"))
    assert read_loosely(path) == (
        "one\nKöln – 5 €\n",
        "the file is not valid UTF-8: line 2 contains the byte 0xf6",
    )
    with pytest.raises(
        TargetError, match=r"a\.env: the file is not valid UTF-8: line 2.*save the file as UTF-8"
    ):
        read_text(path, TargetError)


def test_packed_and_missing_files(tmp_path: Path) -> None:
    (tmp_path / "a.gz").write_bytes(gzip.compress(TEXT.encode("utf-16")))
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
