"""A service that sells cinema seats from a SQLite file. It does not depend on demi.

demi fuzz examples/seats_app.py:app
"""

import sqlite3

from fastapi import FastAPI, HTTPException

app = FastAPI()


def database():
    seats = sqlite3.connect("seats.db")
    seats.execute("CREATE TABLE IF NOT EXISTS seats (id INTEGER PRIMARY KEY, taken_by TEXT)")
    return seats


@app.post("/seats")
def add():
    with database() as seats:
        return {"id": seats.execute("INSERT INTO seats (taken_by) VALUES (NULL)").lastrowid}


@app.post("/seats/{seat}/book")
def book(seat: int, name: str):
    with database() as seats:
        row = seats.execute("SELECT taken_by FROM seats WHERE id = ?", (seat,)).fetchone()
        if row is None or row[0]:
            raise HTTPException(410, "taken")
        seats.execute("UPDATE seats SET taken_by = ? WHERE id = ?", (name, seat))
    return {"seat": seat, "name": name}
