import sqlite3

from flask import Flask

app = Flask(__name__)


@app.post("/coins")
def fill():
    with sqlite3.connect(app.config["FILE"]) as db:
        db.execute("UPDATE wallet SET coins = coins + 50")
    return {}


@app.post("/spend")
def spend():
    with sqlite3.connect(app.config["FILE"]) as db:
        (coins,) = db.execute("SELECT coins FROM wallet").fetchone()
        db.execute("UPDATE wallet SET coins = ?", (coins - 1,))
    return {"access_token": "made-up-token-1234567"}
