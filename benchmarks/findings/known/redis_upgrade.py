"""A rolling upgrade that Redis supports, as long as the replicas go first."""

import redis
from releases import upgraded_from

import demi


def connect(host):
    return redis.Redis(host, decode_responses=True, protocol=2, retry=None)


def add(client, value):
    client.sadd("s", value)


def read(client):
    return client.smembers("s")


def state(client):
    return client.execute_command("DEBUG", "DIGEST")


PRIMARY = "redis-server --protected-mode no --enable-debug-command yes --appendonly yes"
REPLICA = f"{PRIMARY} --replicaof r1 6379"
servers = upgraded_from("redis-8.6.2", {"r1": PRIMARY, "r2": REPLICA, "r3": REPLICA})
target = demi.replicated(
    "redis_upgrade",
    servers,
    connect=connect,
    add=add,
    read=read,
    state=state,
    faults=["upgrade"],
    period=2,
)
