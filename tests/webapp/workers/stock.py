"""The job that all three task queues run. It loses a delivery that arrives between its two commands."""

import os

import redis

URL = os.environ.get("REDIS_URL", "redis://localhost:6379/0")
store = redis.Redis.from_url(URL)


def ship():
    left = int(store.get("stock") or 0)
    store.set("stock", left - 1)


def deliver():
    store.incrby("stock", 10)
