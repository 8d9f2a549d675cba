"""The modules that each test executed when it last passed.

The records lie in Git's own folder, so all work trees of a clone share them and no run changes the checkout.
"""

from __future__ import annotations

import sqlite3
import subprocess
import zlib
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path


def connect(root: Path) -> sqlite3.Connection:
    file: Path | str = ":memory:"  # Without a repository, nothing could select by the records.
    if (root / ".git").exists():
        command = ["git", "rev-parse", "--git-common-dir"]
        done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
        if done.returncode == 0:
            file = root / done.stdout.strip() / "test-modules.db"
    database = sqlite3.connect(file, timeout=60)
    database.execute("CREATE TABLE IF NOT EXISTS tests (id TEXT PRIMARY KEY, modules BLOB)")
    return database


def pack(modules: Iterable[str]) -> bytes:
    return zlib.compress("\n".join(sorted(modules)).encode(), 1)


def write(root: Path, records: Mapping[str, bytes | None]) -> None:
    """Store the packed modules of tests. None takes a test's record away."""
    with closing(connect(root)) as database, database:
        database.executemany("REPLACE INTO tests VALUES (?, ?)", records.items())


def read(root: Path) -> dict[str, list[str]]:
    with closing(connect(root)) as database:
        rows = database.execute("SELECT id, modules FROM tests WHERE modules IS NOT NULL")
        return {test: zlib.decompress(packed).decode().splitlines() for test, packed in rows}
