"""Correct: updated_at, and an ETag made of it."""

import datetime
import hashlib

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS pages(id INTEGER PRIMARY KEY, text, updated_at); INSERT OR IGNORE INTO pages VALUES (1, '', '')"""
    )


def shown(row):
    return {**row, "etag": hashlib.sha1(f"{row['text']}{row['updated_at']}".encode()).hexdigest()}


@app.put("/page")
def put(text: str):
    with db("BEGIN IMMEDIATE") as c:
        now = datetime.datetime.now(datetime.UTC).isoformat()
        return shown(
            dict(
                c.execute(
                    "UPDATE pages SET text = ?, updated_at = ? RETURNING *", (text, now)
                ).fetchall()[0]
            )
        )


@app.get("/page")
def get():
    with db() as c:
        return shown(dict(c.execute("SELECT * FROM pages").fetchone()))
