"""Wrong: a list that must stay sorted does not."""

import asyncio

from fastapi import FastAPI

app = FastAPI()


scores = []


@app.post("/scores")
async def add(points: int):
    at = sum(one > points for one in scores)
    await asyncio.sleep(0.01)
    scores.insert(at, points)


@app.get("/scores")
async def best_first():
    return scores
