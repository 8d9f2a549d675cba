"""Find where a Django project's own settings differ from those of its tests in a way that decides races.

The settings are read as text. Importing them could need the secrets and services of production.
"""

from __future__ import annotations

import os
import re
from functools import cache
from pathlib import Path

FOLDERS_MAX = 5000
_SETTINGS_FILE = re.compile(r"(^|/)[^/]*(settings|conf(ig)?)[^/]*(/[^/]+)?\.py$")
_TESTS = re.compile(r"(?<![a-z])test")
_ATOMIC = re.compile(r"""^[^#\n]*\bATOMIC_REQUESTS["']?\]?\s*[:=]\s*True\b""", re.M)
_FOREIGN_FOLDERS = ("node_modules", "site-packages", "dist-packages", "__pycache__")


@cache
def find_atomic_requests(root: Path) -> str:
    """Return the `file:line` at which settings other than those of tests turn on ATOMIC_REQUESTS, or ""."""
    for _, (folder, inner, files) in zip(range(FOLDERS_MAX), os.walk(root), strict=False):
        inner[:] = sorted(name for name in inner if name[0] != "." and name not in _FOREIGN_FOLDERS)
        for path in sorted(Path(folder, file) for file in files):
            name = path.relative_to(root).as_posix()
            if _SETTINGS_FILE.search(name) and not _TESTS.search(name) and os.access(path, os.R_OK):
                text = path.read_text("utf-8-sig", "replace")
                if found := _ATOMIC.search(text):
                    return f"{name}:{text.count(chr(10), 0, found.start()) + 1}"
    return ""
