"""Correct: a page and its total come from two statements, as in most paginators."""

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS items(id INTEGER PRIMARY KEY, name)""")


@app.post("/items")
def create(name: str):
    with db() as c:
        return {"id": c.execute("INSERT INTO items(name) VALUES (?)", (name,)).lastrowid}


@app.get("/items")
def page():
    with db() as c:
        (total,) = c.execute("SELECT count(*) FROM items").fetchone()
        return {
            "total": total,
            "items": [dict(r) for r in c.execute("SELECT * FROM items LIMIT 20")],
        }
