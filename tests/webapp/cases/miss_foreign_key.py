"""Wrong: the amount of one bid is stored with the bidder of another."""

from database import db
from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS users(id INTEGER PRIMARY KEY, name); INSERT OR IGNORE INTO users VALUES (1, 'ann'), (2, 'bob'); CREATE TABLE IF NOT EXISTS lots(id INTEGER PRIMARY KEY, amount, winner_id REFERENCES users); INSERT OR IGNORE INTO lots VALUES (1, 0, NULL)"""
    )


class Bid(BaseModel):
    user_id: int
    amount: int


@app.post("/bids")
def bid(b: Bid):
    with db() as c:
        if c.execute("UPDATE lots SET amount = ?1 WHERE amount < ?1", (b.amount,)).rowcount:
            c.execute("UPDATE lots SET winner_id = ?", (b.user_id,))
    return {"ok": True}
