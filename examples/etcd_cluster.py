"""Three etcd servers and a spare, with what etcd's manual tells operators to do. Needs etcd 3.4 or newer."""

import json
from base64 import b64decode, b64encode
from urllib.error import HTTPError
from urllib.request import urlopen

import demi


def call(host, method, **request):
    try:
        with urlopen(f"http://{host}:2379/v3/{method}", json.dumps(request).encode()) as response:
            return json.load(response)
    except HTTPError as error:
        raise RuntimeError(error.read().decode()) from None


def encode(text):
    return b64encode(str(text).encode()).decode()


def add(host, value):
    call(host, "kv/put", key=encode(value))


def remove(host, value):
    call(host, "kv/deleterange", key=encode(value))


def read(host):
    found = call(host, "kv/range", key=encode("0"), range_end=encode(":"), keys_only=True)
    return [b64decode(entry["key"]) for entry in found.get("kvs", ())]


def state(host):
    """Return a server's own revision and number of keys, which a serializable read does not wait for."""
    every = encode("\0")
    found = call(host, "kv/range", key=every, range_end=every, count_only=True, serializable=True)
    return found["header"]["revision"], found.get("count")


def lease(host, value):
    granted = call(host, "lease/grant", TTL=5)
    call(host, "kv/put", key=encode(f"leased{value}"), lease=granted["ID"])


def compact(host):
    revision = call(host, "kv/range", key=encode("0"))["header"]["revision"]
    call(host, "kv/compaction", revision=revision, physical=True)


def defragment(host):
    call(host, "maintenance/defragment")


def list_members(host):
    """Return the id of each member by its address. The read lets this server catch up first."""
    call(host, "kv/range", key=encode("0"))
    members = call(host, "cluster/member/list")["members"]
    return {one["peerURLs"][0].split(":")[1].strip("/"): one["ID"] for one in members}


def transfer(host):
    members, leader = list_members(host), call(host, "maintenance/status")["leader"]
    (address,) = [address for address in members if members[address] == leader]
    successor = next(one for one in (members[host], *members.values()) if one != leader)
    call(address, "maintenance/transfer-leadership", targetID=successor)


def replace(host, addresses):
    members = list_members(host)
    if addresses["n3"] in members:
        call(host, "cluster/member/remove", ID=members[addresses["n3"]])
    if addresses["n4"] not in members:
        call(host, "cluster/member/add", peerURLs=[f"http://{addresses['n4']}:2380"])


def etcd(name, members, state):
    peers, clients = f"http://{{{name}}}:2380", f"http://{{{name}}}:2379"
    cluster = ",".join(f"{member}=http://{{{member}}}:2380" for member in members)
    return (
        f"etcd --name {name} --data-dir data"
        f" --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
        f" --listen-client-urls {clients} --advertise-client-urls {clients}"
        f" --initial-cluster {cluster} --initial-cluster-state {state}"
    )


servers = {name: etcd(name, ["n1", "n2", "n3"], "new") for name in ("n1", "n2", "n3")}
servers["n4"] = etcd("n4", ["n1", "n2", "n4"], "existing")
admin = {
    "compact": compact,
    "defragment": defragment,
    "transfer": transfer,
    "replace": demi.Action(replace, removes="n3", adds="n4"),
}
target = demi.replicated(
    "etcd_cluster",
    servers,
    add=add,
    remove=remove,
    read=read,
    state=state,
    background={"lease": lease},
    admin=admin,
    spares=["n4"],
)
