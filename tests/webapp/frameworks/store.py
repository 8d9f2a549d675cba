"""The data of a shop that all frameworks serve. Two purchases can both take the last item."""

import sqlite3
from contextlib import closing


def query(sql, *values):
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as database:
        return database.execute(sql, values).fetchall()


def create(stock):
    return {"id": query("INSERT INTO items (stock) VALUES (?) RETURNING id", stock + 0)[0][0]}


def buy(item_id):
    ((stock,),) = query("SELECT stock FROM items WHERE id = ?", item_id)
    query("UPDATE items SET stock = ? WHERE id = ?", stock - 1, item_id)
    return {}


query("CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY, stock INTEGER)")
