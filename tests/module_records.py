"""The modules that each test executed when it last passed.

The records lie in Git's own folder, so all work trees of a clone share them and no run changes the checkout.
A new clone has none, and `--since` would select hours of tests. It falls back on `SNAPSHOT`, which
`python tests/module_records.py` writes after a run of all tests.
"""

from __future__ import annotations

import lzma
import sqlite3
import subprocess
import zlib
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path

SNAPSHOT = "tests/module_records.txt.xz"
"""Its first line lists the modules. Each further one has a test, after a hexadecimal mask of its modules."""
OVER_BUDGET = "over budget", True
"""The user property of a test that `budget.py` has skipped. Such a test keeps its record."""


def is_over_budget(report: object) -> bool:
    return OVER_BUDGET in map(tuple, getattr(report, "user_properties", ()))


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
    records = read_snapshot(root)
    with closing(connect(root)) as database:
        for test, packed in database.execute("SELECT id, modules FROM tests"):
            if packed is None:
                records.pop(test, None)
            else:
                records[test] = zlib.decompress(packed).decode().splitlines()
    return records


def read_snapshot(root: Path) -> dict[str, list[str]]:
    if not (root / SNAPSHOT).exists():
        return {}
    header, *lines = lzma.decompress((root / SNAPSHOT).read_bytes()).decode().split("\n")
    modules, records = header.split(), {}
    for mask, _, test in (line.partition(" ") for line in lines):
        bits = int(mask, 16)
        records[test] = [module for index, module in enumerate(modules) if bits >> index & 1]
    return records


def write_snapshot(root: Path) -> None:
    records = {
        test: executed
        for test, executed in sorted(read(root).items())
        if (root / test.partition("::")[0]).exists()
    }
    bits = {
        module: 1 << index for index, module in enumerate(sorted(set().union(*records.values())))
    }
    lines = (f"{sum(map(bits.get, executed)):x} {test}" for test, executed in records.items())
    (root / SNAPSHOT).write_bytes(lzma.compress("\n".join([" ".join(bits), *lines]).encode()))


if __name__ == "__main__":
    write_snapshot(Path.cwd())
