"""Wrong: a lost update in a Redis value that is not text."""

import pickle

import redis
from flask import Flask

app = Flask(__name__)
store = redis.Redis.from_url("redis://localhost/0")


@app.post("/numbers")
def draw():
    old = store.get("last")
    store.set("last", pickle.dumps((pickle.loads(old) if old else 200) + 1))
    return {}
