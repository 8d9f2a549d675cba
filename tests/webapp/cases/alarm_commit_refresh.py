"""Correct: an atomic UPDATE, then the row is read again for the answer (commit, refresh)."""

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS posts(id INTEGER PRIMARY KEY, likes); INSERT OR IGNORE INTO posts VALUES (1, 0)"""
    )


@app.post("/post/like")
def like():
    with db() as c:
        c.execute("UPDATE posts SET likes = likes + 1")
        return dict(c.execute("SELECT * FROM posts").fetchone())
