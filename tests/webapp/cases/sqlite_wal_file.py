"""Wrong: the last seat is sold twice.  The seat is in app.db-wal, as while a development server runs."""

import sqlite3
from contextlib import closing

from fastapi import FastAPI

app = FastAPI()


@app.post("/book")
def book():
    with closing(sqlite3.connect("app.db", isolation_level=None)) as c:
        row = c.execute("SELECT id FROM seats WHERE NOT taken").fetchone()
        if row:
            c.execute("UPDATE seats SET taken = 1 WHERE id = ?", row)
    return {"booked": bool(row)}
