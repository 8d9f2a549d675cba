"""A lost update that shows in the table only: each visit reads the count and writes the next one."""

import sqlite3

from fastapi import FastAPI

app = FastAPI()


@app.post("/visits")
def visit():
    with sqlite3.connect("visits.db") as db:
        (last,) = db.execute("SELECT coalesce(max(number), 0) FROM visits").fetchone()
        db.execute("INSERT INTO visits (number) VALUES (?)", (last + 1,))
    return {}
