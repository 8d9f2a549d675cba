"""Correct: optimistic locking, the loser gets 409 and the conflict is logged."""

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS counter(id INTEGER PRIMARY KEY, n, version); INSERT OR IGNORE INTO counter VALUES (1, 0, 0); CREATE TABLE IF NOT EXISTS conflicts(id INTEGER PRIMARY KEY, what)"""
    )


@app.post("/counter/add")
def add():
    with db() as c:
        n, version = c.execute("SELECT n, version FROM counter").fetchone()
        if not c.execute(
            "UPDATE counter SET n = ?, version = version + 1 WHERE version = ?", (n + 1, version)
        ).rowcount:
            c.execute("INSERT INTO conflicts(what) VALUES ('conflict')")
            raise HTTPException(409, "changed meanwhile")
        return {"n": n + 1}
