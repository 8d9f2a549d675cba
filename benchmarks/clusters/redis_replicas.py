"""A Redis primary with two replicas, whose clients expect to read the latest write on each of them."""

import redis

import demi


def connect(host):
    return redis.Redis(host, single_connection_client=True)


def write(client, key, value):
    try:
        client.set(key, value)
    except redis.ReadOnlyError as error:
        raise demi.Refused(str(error)) from None


def read(client, key):
    return client.get(key)


def setup(client):
    client.set("ready", 1)
    assert client.wait(2, 1000) == 2


PRIMARY = "redis-server --protected-mode no --repl-diskless-sync-delay 0"
REPLICA = PRIMARY + " --replicaof {primary} 6379"
servers = {"primary": PRIMARY, "a": REPLICA, "b": REPLICA}
target = demi.replicated(
    "replicas", servers, connect=connect, setup=setup, write=write, read=read, faults=[]
)


@target.scenario
def triple(run):
    yield run.operation("write", "x", run.new_value(), on="primary", wait=False)
    yield run.operation("read", "x", on="a", wait=False)
    yield run.operation("read", "x", on="b", wait=False)
