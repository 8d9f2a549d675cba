"""Wrong: a lost update in an async view of Flask."""

import asyncio

from flask import Flask

app = Flask(__name__)
state = {"n": 0}


@app.post("/add")
async def add():
    n = state["n"]
    await asyncio.sleep(0.01)
    state["n"] = n + 1
    return {"n": n + 1}
