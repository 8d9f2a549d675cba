"""A linearizable read returns an old value after a server was paused.

The scenario was written with the fix known: the leader stops inside a follower's read, and later reads its
sockets out of turn.
"""

from base64 import b64decode

from etcd_calls import call, cluster, encode

import demi

READ_INDEX = "0d0a00000000000000..080f"
"""The start of Raft's message `MsgReadIndex` on a stream between two members."""


def write(host, key, value):
    call(host, "kv/put", key=encode(key), value=encode(value))


def read(host, key):
    found = call(host, "kv/range", key=encode(key)).get("kvs")
    return b64decode(found[0]["value"]) if found else None


def tell_client(order):
    return demi.input("client", "demi_rest", {"order": order})


target = demi.replicated(
    "etcd_20418", cluster(), write=write, read=read, faults=["pause", "cut_one_way"]
)


@target.scenario
def incident(run):
    for _ in range(3):
        leader = run.leader()
        reader, other = run.followers()
        # The leader's next read must begin after the writes of its successor.
        yield tell_client(f"{leader} rests")
        yield run.message(READ_INDEX, reader, leader)
        yield [demi.cut(name, leader, one_way=True) for name in (reader, other)]
        yield demi.pause(leader)
        yield run.seconds(5, 7)
        yield tell_client(f"{leader} works")
        yield run.line(rf"{leader}\+? read.* begins", "client")
        yield demi.resume(leader)
        yield run.seconds(0.1)
        yield demi.heal(reader, leader, one_way=True)
        yield run.steps(2, 4)
        yield demi.heal(other, leader, one_way=True)
        yield run.seconds(2)
        yield run.recovery()
