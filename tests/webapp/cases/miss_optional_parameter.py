"""Wrong: a coupon is used twice; it comes in an optional query parameter."""

from database import db
from fastapi import FastAPI, Query

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS coupons(name PRIMARY KEY, used); INSERT OR IGNORE INTO coupons VALUES ('WELCOME', 0)"""
    )


@app.post("/checkout")
def checkout(coupon: str | None = Query(None, examples=["WELCOME"])):
    with db() as c:
        if c.execute("SELECT 1 FROM coupons WHERE name = ? AND NOT used", (coupon,)).fetchone():
            c.execute("UPDATE coupons SET used = 1 WHERE name = ?", (coupon,))
            return {"price": 5}
    return {"price": 10}
