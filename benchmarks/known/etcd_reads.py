"""Three etcd servers whose client asks for serializable reads, although it expects the latest value."""

import json
from base64 import b64decode, b64encode
from urllib.request import urlopen

import demi


def call(host, method, **request):
    with urlopen(f"http://{host}:2379/v3/{method}", json.dumps(request).encode()) as response:
        return json.load(response)


def encode(text):
    return b64encode(str(text).encode()).decode()


def leads(host):
    status = call(host, "maintenance/status")
    return status.get("leader") == status["header"]["member_id"]


def write(host, key, value):
    call(host, "kv/put", key=encode(key), value=encode(value))


def read(host, key):
    found = call(host, "kv/range", key=encode(key), serializable=True)
    return b64decode(found["kvs"][0]["value"]) if "kvs" in found else None


NAMES = "n1", "n2", "n3"
MEMBERS = ",".join(f"{name}=http://{{{name}}}:2380" for name in NAMES)
servers = {
    name: f"etcd --name {name} --data-dir data --initial-cluster {MEMBERS}"
    f" --listen-peer-urls http://{{{name}}}:2380 --initial-advertise-peer-urls http://{{{name}}}:2380"
    f" --listen-client-urls http://{{{name}}}:2379 --advertise-client-urls http://{{{name}}}:2379"
    for name in NAMES
}
target = demi.replicated("etcd_reads", servers, write=write, read=read)
