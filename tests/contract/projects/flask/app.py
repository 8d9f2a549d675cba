"""Two routes lose updates of different columns, and both write through one helper."""

import sqlite3

from flask import Flask

app = Flask(__name__)


def query(sql, *values):
    return sqlite3.connect("shop.db", isolation_level=None).execute(sql, values).fetchone()


query("CREATE TABLE IF NOT EXISTS accounts AS SELECT 1 AS id, 0 AS points, 100 AS balance")


def save(column, value):
    query(f"UPDATE accounts SET {column} = ?", value)


@app.post("/points")
def add_point():
    save("points", query("SELECT points FROM accounts")[0] + 1)
    return {}


@app.post("/withdraw")
def withdraw():
    query("UPDATE accounts SET balance = balance - 10")
    return {}
