"""Correct: random slugs and keys."""

import secrets
import uuid

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS links(id INTEGER PRIMARY KEY, slug UNIQUE, secret, url)"""
    )


@app.post("/links")
def shorten(url: str):
    slug, secret = secrets.token_urlsafe(5), str(uuid.uuid4())
    with db() as c:
        c.execute("INSERT INTO links(slug, secret, url) VALUES (?, ?, ?)", (slug, secret, url))
    return {
        "slug": slug,
        "short": f"https://s.example/{slug}",
        "secret": secret,
        "message": f"Your link {slug} is ready",
    }


@app.get("/links/{slug}")
def follow(slug: str):
    with db() as c:
        row = c.execute("SELECT url FROM links WHERE slug = ?", (slug,)).fetchone()
    return {"url": row and row[0]}
