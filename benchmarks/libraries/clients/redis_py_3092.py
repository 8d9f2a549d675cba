"""After a long silence, a subscriber gets no messages although it sees no error."""

import time
from contextlib import suppress

import redis

channel = redis.Redis().pubsub(ignore_subscribe_messages=True)
channel.subscribe("news")
channel.get_message(timeout=1)
print("set up", flush=True)
time.sleep(5)
for _ in range(100):
    with suppress(redis.RedisError):
        redis.Redis(socket_timeout=1).publish("news", "hello")
        if channel.get_message(timeout=1):
            break
    time.sleep(1)
else:
    raise AssertionError("the subscriber hears nothing any more")
