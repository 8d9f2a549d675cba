"""Correct: a friendly check, and a unique index behind it with another wording."""

import sqlite3

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS members(id INTEGER PRIMARY KEY, name UNIQUE)""")


@app.post("/members")
def join(name: str):
    with db() as c:
        if c.execute("SELECT 1 FROM members WHERE name = ?", (name,)).fetchone():
            raise HTTPException(400, "this name is taken")
        try:
            return {"id": c.execute("INSERT INTO members(name) VALUES (?)", (name,)).lastrowid}
        except sqlite3.IntegrityError:
            raise HTTPException(400, "could not create the member")
