"""A large line table is decoded once for all commands, and a bad cache changes no result."""

import subprocess

import pytest

from demi.interpose.processes.holds import line_cache
from demi.interpose.processes.holds.line_cache import MAX_TABLES, MIN_ROWS, load_line_rows
from demi.interpose.processes.holds.program_lines import ProgramLines

ROWS = [(number, "store.c", number, True) for number in range(MIN_ROWS)]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "demi" / "lines"


def test_a_stored_table_is_not_decoded_again():
    assert load_line_rows("one", lambda: ROWS) == load_line_rows("one", list) == ROWS
    assert load_line_rows("another", list) == []


def test_a_damaged_entry_is_replaced(folder):
    load_line_rows("one", lambda: ROWS)
    (entry,) = folder.iterdir()
    entry.write_bytes(entry.read_bytes()[:-9])
    assert load_line_rows("one", lambda: ROWS) == load_line_rows("one", list) == ROWS


def test_a_cache_that_cannot_be_written_is_no_error(folder):
    folder.parent.write_text("a file")
    assert load_line_rows("one", lambda: ROWS) == ROWS


def test_only_some_tables_are_kept(folder):
    for number in range(MAX_TABLES + 2):
        load_line_rows(str(number), lambda: ROWS)
    assert len([*folder.iterdir()]) == MAX_TABLES


@pytest.mark.slow
@pytest.mark.needs("cc")
def test_each_build_has_its_own_lines(tmp_path, folder, monkeypatch):
    monkeypatch.setattr(line_cache, "MIN_ROWS", 1)
    monkeypatch.chdir(tmp_path)
    for blank_lines in 0, 5:
        (tmp_path / "main.c").write_text("\n" * blank_lines + "int main() {\nreturn 0;\n}\n")
        subprocess.run(["cc", "-g", "main.c"], check=True)
        decoded, stored = ProgramLines("a.out", "."), ProgramLines("a.out", ".")
        assert decoded.sites == stored.sites
        assert min(site.place.line for site in stored.sites.values()) == blank_lines + 2
    assert len([*folder.iterdir()]) == 2
