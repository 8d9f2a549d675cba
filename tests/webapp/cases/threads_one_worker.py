"""Correct: all writes go through an executor with one thread."""

import asyncio
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from fastapi import FastAPI

app = FastAPI()
writer = ThreadPoolExecutor(max_workers=1)


def add_one():
    with closing(sqlite3.connect("app.db", isolation_level=None)) as c:
        c.execute("CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS n")
        (n,) = c.execute("SELECT n FROM counter").fetchone()
        c.execute("UPDATE counter SET n = ?", (n + 1,))
    return n + 1


@app.post("/add")
async def add():
    return {"n": await asyncio.get_running_loop().run_in_executor(writer, add_one)}
