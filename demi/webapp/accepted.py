"""Read the anomalies that a project has accepted from its pyproject.toml."""

from __future__ import annotations

from pathlib import Path

from demi.core.toml_files import find_pyproject
from demi.racing.accepted import KEY, AcceptedList, read_entry


def load_accepted(folder: Path) -> AcceptedList:
    """Read the nearest pyproject.toml. Raises UsageError with the line of a malformed entry."""
    project = find_pyproject(folder)
    tables = project.entries(KEY, ("operations", "grade", "places", "reason")) if project else ()
    return AcceptedList(tuple(read_entry(table, location) for table, location in tables))
