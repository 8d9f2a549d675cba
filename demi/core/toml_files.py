"""Read the parts of a project's TOML files, with their line numbers."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from demi.core.errors import DemiError, UsageError, nearest
from demi.core.invisible import advise_on_line
from demi.core.text_files import read_text


def parse_toml(text: str, path: Path, kind: type[DemiError]) -> dict[str, Any]:
    """Return the content of a file's text. Raises `kind` with the line if it is not valid TOML."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        line = min(
            error.lineno, len(text.splitlines())
        )  # An unclosed value is noticed after the last.
        raise kind(
            f"the file is not valid TOML: {error}",
            where=f"{os.path.relpath(path)}:{line}",
            remedy=advise_on_line(text, line),
        ) from None


@dataclass(frozen=True, slots=True)
class TomlFile:
    """A TOML file that can say where its entries are."""

    path: Path
    text: str
    data: Mapping[str, object]

    @classmethod
    def read(cls, path: Path) -> TomlFile:
        """Read a file. Raises UsageError with the line if it is not valid TOML."""
        text = read_text(path, UsageError)
        return cls(path, text, parse_toml(text, path, UsageError))

    def get(self, dotted_key: str) -> Any:
        """Return the value of a key such as `tool.demi.accept`, or None."""
        value: Any = self.data
        for name in dotted_key.split("."):
            value = value.get(name) if isinstance(value, Mapping) else None
        return value

    def locate(self, dotted_key: str, index: int = 0) -> str:
        """Return `file:line` of a key, or of one table in the array that it holds."""
        lines = self.text.split("\n")
        header = re.compile(rf"\s*\[\[?\s*{re.escape(dotted_key)}\s*\]")
        assignment = re.compile(rf"\s*([\w.]*\.)?{re.escape(dotted_key.rpartition('.')[2])}\s*=")
        numbers = [number for number, line in enumerate(lines, 1) if header.match(line)]
        if not numbers:
            start = next(
                (number for number, line in enumerate(lines, 1) if assignment.match(line)), 1
            )
            inline = enumerate(lines[start - 1 :], start)
            numbers = [
                number for number, line in inline if re.search(r"(^|[\[,])\s*\{\s*\w+\s*=", line)
            ]
            numbers = (
                numbers
                if index < len(numbers) and isinstance(self.get(dotted_key), list)
                else [start]
            )
        return f"{os.path.relpath(self.path)}:{numbers[min(index, len(numbers) - 1)]}"

    def entries(
        self, dotted_key: str, keys: Collection[str]
    ) -> list[tuple[Mapping[str, object], str]]:
        """Return the tables of an array with their locations. Raises UsageError for an unknown key."""
        tables = self.get(dotted_key)
        if tables is None:
            return []
        if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
            raise UsageError(
                f"{dotted_key} must be an array of tables",
                where=self.locate(dotted_key),
                remedy=f"begin each entry with the line [[{dotted_key}]]",
            )
        located = [(table, self.locate(dotted_key, index)) for index, table in enumerate(tables)]
        for table, where in located:
            for key in table:
                if key not in keys:
                    what = f"an entry of {dotted_key} has the unknown key {key!r}"
                    raise UsageError(what, where=where, remedy=nearest(key, keys))
        return located


def find_pyproject(folder: Path) -> TomlFile | None:
    """Return the nearest pyproject.toml in a folder or above it."""
    candidates = (parent / "pyproject.toml" for parent in (folder, *folder.parents))
    return next((TomlFile.read(path) for path in candidates if path.is_file()), None)
