"""Measure how the time and memory of `demi fuzz` grow with an application's routes and rows.

    python benchmarks/web/web_scale.py

The application is a correct FastAPI service on SQLite with five operations for each kind of thing. For each
size, the whole command is timed with one run and with `RUNS` runs, on one worker. Memory is the peak resident
size of its largest process.
"""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

RUNS = 20
OPERATIONS_PER_KIND = 5
SIZES = (30, 20_000), (300, 20_000), (30, 200_000)
"""The operations and the stored rows of each measurement."""

APPLICATION = """
import sqlite3
from contextlib import closing
from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

app = FastAPI()

class Thing(BaseModel):
    name: str
    stock: int

def execute(sql, *values):
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as db:
        cursor = db.execute(sql, values)
        return cursor.fetchall(), cursor.lastrowid, cursor.rowcount

def add_routes(table):
    @app.post(f"/{table}")
    def create(thing: Thing):
        return {"id": execute(f"INSERT INTO {table} VALUES (NULL, ?, ?)", thing.name, thing.stock)[1]}

    @app.get(f"/{table}")
    def latest():
        return execute(f"SELECT * FROM {table} ORDER BY id DESC LIMIT 5")[0]

    @app.get(f"/{table}/{{id}}")
    def read(id: int):
        return execute(f"SELECT * FROM {table} WHERE id = ?", id)[0]

    @app.delete(f"/{table}/{{id}}")
    def delete(id: int):
        execute(f"DELETE FROM {table} WHERE id = ?", id)

    @app.post(f"/{table}/{{id}}/buy")
    def buy(id: int):
        if not execute(f"UPDATE {table} SET stock = stock - 1 WHERE id = ? AND stock > 0", id)[2]:
            raise HTTPException(409)

for table in TABLES:
    add_routes(table)
"""


def write_project(folder: Path, operations: int, rows: int) -> None:
    """Write the application and its database, whose rows are spread evenly over its tables."""
    kinds = range(operations // OPERATIONS_PER_KIND)
    tables = [f"k{chr(97 + kind // 26)}{chr(97 + kind % 26)}things" for kind in kinds]
    (folder / "app.py").write_text(APPLICATION.replace("TABLES", repr(tables)), "utf-8")
    with closing(sqlite3.connect(folder / "shop.db")) as db, db:
        for table in tables:
            db.execute(f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, name TEXT, stock INTEGER)")
            values = ((f"thing {row} ".ljust(90, "."), 5) for row in range(rows // len(tables)))
            db.executemany(f"INSERT INTO {table} VALUES (NULL, ?, ?)", values)


def measure(folder: Path, runs: int) -> tuple[float, float]:
    """Return the CPU seconds and the peak megabytes of one search."""
    options = "--seed", "0", "-j", "1", "-n", str(runs)
    process = subprocess.Popen(
        [sys.executable, "-m", "demi", "fuzz", "app:app", *options],
        cwd=folder,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        raise SystemExit(f"demi fuzz ended with exit code {process.returncode}")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def main() -> None:
    """Print one row of a Markdown table for each size."""
    print(f"| Operations | Rows | File, MB | CPU s, 1 run | CPU s, {RUNS} runs | Peak MB |")
    for operations, rows in SIZES:
        with TemporaryDirectory() as place:
            folder = Path(place)
            write_project(folder, operations, rows)
            (first, _), (seconds, megabytes) = measure(folder, 1), measure(folder, RUNS)
            size = (folder / "shop.db").stat().st_size / 1e6
        print(
            f"| {operations} | {rows:,} | {size:.0f} | {first:.1f} | {seconds:.1f} | {megabytes:.0f} |",
            flush=True,
        )


if __name__ == "__main__":
    main()
