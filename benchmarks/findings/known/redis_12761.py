"""Halfway through an upgrade, a new node cannot restart.

The old nodes run the system's Redis 7.0, and the new ones the first `redis-server` on the PATH.
"""

import redis

import demi

OPTIONS = "--cluster-enabled yes --protected-mode no --appendonly yes --repl-diskless-sync-delay 0"
SLOTS = {"1": (0, 5460), "2": (5461, 10922), "3": (10923, 16383)}


def connect(host):
    return redis.Redis(host, decode_responses=True, protocol=2, retry=None)


def setup(addresses):
    def cluster(name, *words):
        return connect(addresses[name]).execute_command("CLUSTER", *words)

    for name in addresses:
        cluster(name, "MEET", addresses["old1"], 6379)
    for shard, (first, last) in SLOTS.items():
        if f"{first}-{last}" not in str(cluster("old" + shard, "NODES")):
            cluster("old" + shard, "ADDSLOTSRANGE", first, last)
    for shard in SLOTS:
        cluster("new" + shard, "REPLICATE", cluster("old" + shard, "MYID"))


def add(client, value):
    try:
        client.sadd("s", value)  # This key belongs to the first shard.
    except redis.exceptions.MovedError:
        raise demi.Refused("not primary") from None


def read(client):
    client.execute_command("READONLY")
    return client.smembers("s")


servers = {f"old{shard}": f"/usr/bin/redis-server {OPTIONS}" for shard in SLOTS}
servers |= {f"new{shard}": f"redis-server {OPTIONS}" for shard in SLOTS}
target = demi.replicated(
    "redis_12761",
    servers,
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    endpoints=["old1", "new1"],
    faults=["terminate"],
)
