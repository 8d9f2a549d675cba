"""A sentinel that knows its servers by name keeps calling the address that one had before its restart."""

import redis

import demi

SENTINEL = """sentinel resolve-hostnames yes
sentinel announce-hostnames yes
sentinel monitor m r1 6379 1
sentinel down-after-milliseconds m 3000
"""


def connect(host):
    return redis.Redis(host, decode_responses=True, protocol=2, retry=None)


def add(client, value):
    client.sadd("s", value)


def read(client, addresses):
    sentinel = redis.Redis(addresses["s1"], 26379, decode_responses=True, protocol=2, retry=None)
    if not any(one["flags"] == "slave" for one in sentinel.sentinel_slaves("m")):
        raise RuntimeError("the sentinel has no replica to fail over to")
    return client.smembers("s")


REDIS = "redis-server --protected-mode no --repl-diskless-sync-delay 0 --replica-announce-ip"
servers = {
    "r1": f"{REDIS} r1",
    "r2": f"{REDIS} r2 --replicaof r1 6379",
    "s1": demi.Server("redis-server s.conf --sentinel", files={"s.conf": SENTINEL}),
}
target = demi.replicated(
    "redis_9103",
    servers,
    faults={"move": ["r2"]},
    connect=connect,
    add=add,
    read=read,
    endpoints=["r1", "r2"],
    period=2,
    recovery=30,
)
