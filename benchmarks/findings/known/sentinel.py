"""Three Redis servers and three Sentinels. Replication is asynchronous, so a failover can lose writes."""

import socket

import demi


def ask(host, *words, port=6379):
    with socket.create_connection((host, port)) as server, server.makefile() as lines:
        server.sendall(f"{' '.join(map(str, words))}\r\n".encode())
        first = next(lines).strip()
        if first[0] == "-":
            raise (demi.Refused if "READONLY" in first else RuntimeError)(first)
        count = int(first[1:]) if first[0] == "*" else 0
        return [next(lines) for _ in range(2 * count)][1::2]


def add(host, value):
    ask(host, "sadd", "set", value)


def read(host):
    return ask(host, "smembers", "set")


REDIS = "protected-mode no\nappendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n"
SENTINEL = """sentinel monitor main {r1} 6379 2
sentinel down-after-milliseconds main 2000
sentinel failover-timeout main 5000
"""
REPLICA = REDIS + "replicaof {r1} 6379\n"
stores = {
    name: demi.Server("redis-server ./redis.conf", files={"redis.conf": text})
    for name, text in {"r1": REDIS, "r2": REPLICA, "r3": REPLICA}.items()
}
sentinel = demi.Server("redis-server ./sentinel.conf --sentinel", files={"sentinel.conf": SENTINEL})
servers = stores | dict.fromkeys(("s1", "s2", "s3"), sentinel)
target = demi.replicated("sentinel", servers, add=add, read=read, endpoints=[*stores])
