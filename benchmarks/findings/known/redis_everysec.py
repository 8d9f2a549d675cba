"""One Redis server that syncs its log once a second, on a machine that can lose power."""

import redis

import demi


def connect(host):
    return redis.Redis(host, decode_responses=True, protocol=2, retry=None)


def add(client, value):
    client.sadd("s", value)


def read(client):
    return client.smembers("s")


servers = {"r1": "redis-server --protected-mode no --appendonly yes --appendfsync everysec"}
target = demi.replicated(
    "redis_everysec", servers, connect=connect, add=add, read=read, faults=["crash", "power_loss"]
)
