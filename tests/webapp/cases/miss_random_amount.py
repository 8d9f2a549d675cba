"""Wrong: a random prize is added by read and write, so one is lost."""

import random

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS wallet(id INTEGER PRIMARY KEY, coins); INSERT OR IGNORE INTO wallet VALUES (1, 0)"""
    )


@app.post("/spin")
def spin():
    prize = random.randint(1, 100)
    with db() as c:
        (coins,) = c.execute("SELECT coins FROM wallet").fetchone()
        c.execute("UPDATE wallet SET coins = ?", (coins + prize,))
    return {"prize": prize, "coins": coins + prize}
