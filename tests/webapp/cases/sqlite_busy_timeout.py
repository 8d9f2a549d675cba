"""Correct: WAL, a busy timeout set by PRAGMA, and immediate transactions."""

import sqlite3
from contextlib import closing

from fastapi import FastAPI

app = FastAPI()


def connect():
    c = sqlite3.connect("app.db", isolation_level=None)
    c.execute("PRAGMA journal_mode = WAL")
    c.execute("PRAGMA busy_timeout = 5000")
    return closing(c)


with connect() as c:
    c.executescript(
        "CREATE TABLE IF NOT EXISTS counter(id INTEGER PRIMARY KEY, n); INSERT OR IGNORE INTO counter VALUES (1, 0)"
    )


@app.post("/add")
def add():
    with connect() as c:
        c.execute("BEGIN IMMEDIATE")
        (n,) = c.execute("SELECT n FROM counter").fetchone()
        c.execute("UPDATE counter SET n = ?", (n + 1,))
        c.execute("COMMIT")
    return {"n": n + 1}
