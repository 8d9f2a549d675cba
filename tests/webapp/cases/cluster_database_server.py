"""Wrong: a lost update in Redis."""

import redis
from fastapi import FastAPI

app = FastAPI()
r = redis.Redis.from_url("redis://localhost/0")


@app.post("/add")
def add():
    r.set("n", int(r.get("n") or 0) + 1)


@app.get("/")
def home():
    return "hello"
