"""Tell the files of installed Python packages from those of a project."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

_PACKAGE_FOLDER = re.compile(r".*/(?:site|dist)-packages/")


def installed_name(filename: str) -> str:
    """Return the path of an installed file from its package on, or "" for any other file.

    `pip install --target` fills any folder, even the project's own, so outside `site-packages` a file
    counts as installed only if the record of a distribution lists it.
    """
    if folder := _PACKAGE_FOLDER.match(filename):
        return filename[folder.end() :]
    path = Path(filename).absolute()
    for parent in path.parents:
        if (name := path.relative_to(parent).as_posix()) in _recorded_files(parent):
            return name
    return ""


@cache
def _recorded_files(folder: Path) -> frozenset[str]:
    """Return the files of the distributions that are installed directly in a folder."""
    try:
        records = [
            record.read_text("utf-8", "replace") for record in folder.glob("*.dist-info/RECORD")
        ]
    except OSError:
        return frozenset()
    return frozenset(line.partition(",")[0] for record in records for line in record.splitlines())
