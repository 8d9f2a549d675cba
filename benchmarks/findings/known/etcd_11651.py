"""With authentication, a restarted member has another revision than the others."""

from base64 import b64decode
from contextlib import suppress

from etcd_calls import call, cluster, encode

import demi

ROOT = {"name": "root", "password": "secret"}


def setup(host):
    with suppress(RuntimeError):  # An earlier attempt may have added them.
        call(host, "auth/user/add", **ROOT, options={"no_password": False})
    for role in ("root", "tenant"):
        with suppress(RuntimeError):
            call(host, "auth/role/add", name=role)
    call(host, "auth/user/grant", user="root", role="root")
    call(host, "auth/enable")


def connect(host):
    with suppress(RuntimeError):  # There is no token before `setup`.
        return call(host, "auth/authenticate", **ROOT)["token"]


def add(host, client, value):
    call(host, "kv/put", client, key=encode(value))


def read(host, client):
    found = call(host, "kv/range", client, key=encode("0"), range_end=encode(":"), keys_only=True)
    return [b64decode(entry["key"]) for entry in found.get("kvs", ())]


def state(host):
    return call(host, "maintenance/status")["header"]["revision"]


def grant(host, client):
    permission = {"permType": "READWRITE", "key": encode("tenant")}
    call(host, "auth/role/grant", client, name="tenant", perm=permission)


target = demi.replicated(
    "etcd_11651",
    cluster("--bcrypt-cost 4"),
    setup=setup,
    connect=connect,
    add=add,
    read=read,
    state=state,
    admin={"grant": grant},
    faults=["terminate", "crash"],
    period=3,
    recovery=30,
)


@target.scenario
def incident(run):
    for name in run.shuffled(run.servers):
        yield run.action("grant")
        yield run.seconds(0.1, 1)
        yield [demi.terminate(name), demi.restart(name)]
        yield run.seconds(3, 6)
