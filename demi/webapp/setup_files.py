"""Read the SQL files of `--setup`."""

from __future__ import annotations

from pathlib import Path

from demi.core.errors import TargetError
from demi.core.text_files import read_text


def read_sql_file(folder: Path, file: str) -> str:
    """Return the text of an SQL file. Raises TargetError if it cannot be read or is no text."""
    script = read_text(folder / file, TargetError)
    if "\0" in script:  # SQLite refuses it, and the clients of servers drop the rest of the line.
        line = script.count("\n", 0, script.index("\0")) + 1
        raise TargetError(
            "the SQL file contains a NUL character",
            where=f"--setup {file}, line {line}",
            remedy="remove it, and write binary values in hexadecimal, as in X'00'",
        )
    return script
