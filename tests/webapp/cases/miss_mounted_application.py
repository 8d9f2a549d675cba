"""Wrong: a lost update in a mounted application."""

import asyncio

from fastapi import FastAPI

app = FastAPI()
state = {"n": 0}


async def racy():
    n = state["n"]
    await asyncio.sleep(0.01)
    state["n"] = n + 1
    return {"n": n + 1}


v2 = FastAPI()
v2.post("/add")(racy)
app.mount("/v2", v2)


@app.post("/ping")
async def ping():
    return "pong"
