"""During an upgrade from 3.2, members with authentication disagree on whether a lease has expired."""

import json
from base64 import b64decode
from contextlib import suppress
from urllib.request import Request, urlopen

from etcd_calls import cluster, encode
from releases import upgraded_from

import demi

ROOT = {"name": "root", "password": "secret"}


def call(host, method, token=None, **fields):
    headers = {"Grpc-Metadata-Token": token} if token else {}
    request = Request(f"http://{host}:2379/v3alpha/{method}", json.dumps(fields).encode(), headers)
    with urlopen(request) as response:
        return json.load(response)


def setup(host):
    with suppress(OSError):
        call(host, "auth/user/add", **ROOT)
    with suppress(OSError):
        call(host, "auth/role/add", name="root")
    call(host, "auth/user/grant", user="root", role="root")
    call(host, "auth/enable")


def connect(host):
    with suppress(OSError):
        return call(host, "auth/authenticate", **ROOT)["token"]


def add(host, client, value):
    call(host, "kv/put", client, key=encode(value))


def read(host, client):
    found = call(host, "kv/range", client, key=encode("0"), range_end=encode(":"), keys_only=True)
    return [b64decode(entry["key"]) for entry in found.get("kvs", ())]


def state(host):
    return call(host, "maintenance/status")["header"]["revision"]


def lease(host, client, value):
    granted = call(host, "lease/grant", client, TTL=3)
    call(host, "kv/put", client, key=encode(f"leased{value}"), lease=granted["ID"])


servers = upgraded_from("etcd-3.2.21", cluster())
target = demi.replicated(
    "etcd_11689",
    servers,
    faults=["upgrade"],
    setup=setup,
    connect=connect,
    add=add,
    read=read,
    state=state,
    background={"lease": lease},
    period=3,
    recovery=20,
)
