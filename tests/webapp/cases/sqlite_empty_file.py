"""Correct.  It connects at import and makes its table at the start."""

import sqlite3
from contextlib import asynccontextmanager

from fastapi import FastAPI

c = sqlite3.connect("app.db", isolation_level=None, check_same_thread=False)


@asynccontextmanager
async def lifespan(app):
    c.execute("CREATE TABLE IF NOT EXISTS events(id INTEGER PRIMARY KEY)")
    yield


app = FastAPI(lifespan=lifespan)


@app.post("/events")
async def add():
    return {"id": c.execute("INSERT INTO events DEFAULT VALUES").lastrowid}
