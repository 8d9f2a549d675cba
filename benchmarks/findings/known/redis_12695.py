"""Halfway through an upgrade, a new node crashes in `CLUSTER SHARDS`.

The target was written with the fix known: the node replicates an old one that has only a few slots left.
The old nodes run the system's Redis 7.0, and the new one the first `redis-server` on the PATH.
"""

from redis_12761 import OPTIONS, add, connect, read

import demi

SLOTS = {"old1": (0, 16379), "old2": (16380, 16381), "old3": (16382, 16383)}


def cluster(host, *words):
    return connect(host).execute_command("CLUSTER", *words)


def setup(addresses):
    for host in addresses.values():
        cluster(host, "MEET", addresses["old1"], 6379)
    for name, (first, last) in SLOTS.items():
        if f"{first}-{last}" not in str(cluster(addresses[name], "NODES")):
            cluster(addresses[name], "ADDSLOTSRANGE", first, last)
    cluster(addresses["new"], "REPLICATE", cluster(addresses["old3"], "MYID"))


def shards(addresses):
    """Ask the new node for the shards, as a client of the cluster does."""
    cluster(addresses["new"], "SHARDS")


servers = dict.fromkeys(SLOTS, f"/usr/bin/redis-server {OPTIONS}")
# The crash report meets the same assertion again and again, so the process does not exit.
servers["new"] = demi.Server(f"redis-server {OPTIONS}", fatal="is not true")
target = demi.replicated(
    "redis_12695",
    servers,
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    background={"shards": shards},
    endpoints=["old1"],
    # A restart of the new node meets the bug of `redis_12761.py` first.
    faults=["pause"],
)
