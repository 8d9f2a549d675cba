"""Wrong: credits are spent twice, under a path that contains the word 'token'."""

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS credit(id INTEGER PRIMARY KEY, n); INSERT OR IGNORE INTO credit VALUES (1, 1)"""
    )


@app.post("/tokens/spend")
def spend():
    with db() as c:
        (n,) = c.execute("SELECT n FROM credit").fetchone()
        if n < 1:
            raise HTTPException(402, "none left")
        c.execute("UPDATE credit SET n = ?", (n - 1,))


@app.post("/ping")
def ping():
    return "pong"
