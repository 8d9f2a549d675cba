"""A second database file is attached."""

import sqlite3
from contextlib import closing

from fastapi import FastAPI

app = FastAPI()


@app.post("/events")
def add():
    with closing(sqlite3.connect("app.db", isolation_level=None)) as c:
        c.execute("ATTACH DATABASE 'archive.db' AS archive")
        c.execute("CREATE TABLE IF NOT EXISTS archive.events(id INTEGER PRIMARY KEY)")
        c.execute("INSERT INTO archive.events DEFAULT VALUES")
    return {"ok": True}
