"""After a lost connection, `get_message` raises the same error for ever."""

import time
from contextlib import suppress

import redis

channel = redis.Redis().pubsub()
channel.subscribe("news")
print("set up", flush=True)
successes = 0
for _ in range(100):
    with suppress(Exception):
        channel.get_message()
        successes += 1
    if successes == 3:
        break
    time.sleep(1)
assert successes == 3, "get_message never works again"
