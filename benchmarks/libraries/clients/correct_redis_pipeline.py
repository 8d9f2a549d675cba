"""A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed."""

import time

import redis

shared = redis.Redis(socket_timeout=2)


def retry(request):
    while True:
        try:
            return request(shared.pipeline()).execute()
        except redis.RedisError:
            time.sleep(1)


print("set up", flush=True)
assert retry(lambda pipeline: pipeline.set("n", 1).get("n")) == [True, b"1"]
