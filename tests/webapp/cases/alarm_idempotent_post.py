"""Correct: archiving is idempotent; two at once may both be told that they did it."""

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS posts(id INTEGER PRIMARY KEY, archived DEFAULT 0)"""
    )


@app.post("/posts")
def create():
    with db() as c:
        return {"id": c.execute("INSERT INTO posts DEFAULT VALUES").lastrowid}


@app.post("/posts/{post_id}/archive")
def archive(post_id: int):
    with db() as c:
        if not c.execute(
            "SELECT 1 FROM posts WHERE id = ? AND NOT archived", (post_id,)
        ).fetchone():
            raise HTTPException(404)
        c.execute("UPDATE posts SET archived = 1 WHERE id = ?", (post_id,))
        return {"archived": True}
