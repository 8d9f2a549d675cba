"""Correct: each cart has a key with a random name."""

import uuid

import redis
from fastapi import FastAPI

app = FastAPI()
r = redis.Redis.from_url("redis://localhost/0")


@app.post("/carts")
def create():
    cart = str(uuid.uuid4())
    r.set(f"cart:{cart}", "empty")
    return {"cart": cart}
