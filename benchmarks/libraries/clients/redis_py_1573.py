"""`listen` does not reconnect after the server has restarted."""

import threading
import time
from contextlib import suppress

import redis

client, heard = redis.Redis(socket_timeout=5), threading.Event()
channel = client.pubsub(ignore_subscribe_messages=True)
channel.subscribe("news")
print("set up", flush=True)


def listen():
    while True:
        with suppress(Exception):
            for _ in channel.listen():
                heard.set()
        time.sleep(2)


threading.Thread(target=listen, daemon=True).start()
time.sleep(1)
for _ in range(100):
    with suppress(redis.RedisError):
        client.publish("news", "hello")
    if heard.wait(1):
        break
assert heard.is_set(), "the subscriber hears nothing any more"
