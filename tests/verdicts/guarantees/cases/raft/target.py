"""The target of store.go. The setting `mistake` names any of its mistakes."""

import socket

import demi

NAMES = "n1", "n2", "n3"
MEMBERS = " ".join(f"{name}={{{name}}}" for name in NAMES)


def connect(host):
    return socket.create_connection((host, 7001)).makefile("rw")


def call(client, line):
    client.write(line + "\n")
    client.flush()
    status, _, value = client.readline().strip().partition(" ")
    if status != "ok":
        raise (demi.Refused if status == "refused" else RuntimeError)(status or "closed")
    return value


def write(client, key, value):
    call(client, f"put {key} {value}")


def read(client, key):
    return call(client, f"get {key}") or None


def state(client):
    return call(client, "state")


servers = {name: f"./store {{mistake}} {name} {MEMBERS}" for name in NAMES}
target = demi.replicated(
    "three",
    servers,
    connect=connect,
    write=write,
    read=read,
    state=state,
    failover=20,
    timeout=8,
    settings={"mistake": "none"},
)
