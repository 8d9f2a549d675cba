"""Three etcd servers that never sync their log, in a data center that can lose power."""

import json
from base64 import b64decode, b64encode
from urllib.request import urlopen

import demi


def call(host, method, **request):
    with urlopen(f"http://{host}:2379/v3/{method}", json.dumps(request).encode()) as response:
        return json.load(response)


def encode(text):
    return b64encode(str(text).encode()).decode()


def add(host, value):
    call(host, "kv/put", key=encode(value))


def read(host):
    found = call(host, "kv/range", key=encode("0"), range_end=encode(":"), keys_only=True)
    return [b64decode(entry["key"]) for entry in found.get("kvs", ())]


NAMES = "n1", "n2", "n3"
UNSAFE = NAMES
MEMBERS = ",".join(f"{name}=http://{{{name}}}:2380" for name in NAMES)
servers = {
    name: f"etcd --name {name} --data-dir data --initial-cluster {MEMBERS}"
    f" --listen-peer-urls http://{{{name}}}:2380 --initial-advertise-peer-urls http://{{{name}}}:2380"
    f" --listen-client-urls http://{{{name}}}:2379 --advertise-client-urls http://{{{name}}}:2379"
    f" --unsafe-no-fsync={name in UNSAFE}"
    for name in NAMES
}
target = demi.replicated(
    "etcd_no_fsync", servers, add=add, read=read, faults=["crash", "isolate", "power_loss_all"]
)
