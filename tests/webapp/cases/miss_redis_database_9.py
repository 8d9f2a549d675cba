"""Wrong: a lost update in database 9 of Redis."""

import redis
from fastapi import FastAPI

app = FastAPI()
r = redis.Redis.from_url("redis://localhost/9")


@app.post("/add")
def add():
    r.set("n", int(r.get("n") or 0) + 1)
