"""Three etcd servers whose client asks for serializable reads, although it expects the latest value."""

from base64 import b64decode

from etcd_calls import call, cluster, encode

import demi


def leads(host):
    status = call(host, "maintenance/status")
    return status.get("leader") == status["header"]["member_id"]


def write(host, key, value):
    call(host, "kv/put", key=encode(key), value=encode(value))


def read(host, key):
    found = call(host, "kv/range", key=encode(key), serializable=True)
    return b64decode(found["kvs"][0]["value"]) if "kvs" in found else None


target = demi.replicated("etcd_reads", cluster(), write=write, read=read)
