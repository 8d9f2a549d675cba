"""A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed."""

import time

import redis

shared = redis.Redis(socket_timeout=2)


def retry(request):
    while True:
        try:
            return request(shared)
        except redis.RedisError:
            time.sleep(1)


print("set up", flush=True)
for number in range(2):
    retry(lambda client, number=number: client.sadd("seen", number))
assert retry(lambda client: client.scard("seen")) == 2
