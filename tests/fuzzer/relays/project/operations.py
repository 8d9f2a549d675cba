"""The operations of each workload on `store.py`."""

import json
import socket

import demi


def connect(host):
    return socket.create_connection((host, 7001)).makefile("rw")


def call(client, verb, key, value=0):
    print(json.dumps([verb, key, value]), file=client, flush=True)
    error, result = json.loads(client.readline())
    if error:
        raise (demi.Refused if error == "not the leader" else RuntimeError)(error)
    return result


def write(client, key, value):
    call(client, "put", key, value)


def delete(client, key):
    call(client, "delete", key)


def read_key(client, key):
    return next(iter(call(client, "get", key)), None)


def add(client, value):
    call(client, "add", "all", value)


def discard(client, value):
    call(client, "discard", "all", value)


def read_all(client):
    return call(client, "get", "all")


def take(client):
    return call(client, "take", "all")
