"""The operations of `store.py`."""

import socket


class Refused(Exception):
    """demi knows a refusal by this name."""


def connect(host):
    return socket.create_connection((host, 7070))


def ask(client, *request):
    client.sendall(repr(request).encode())
    with client.makefile("rb") as lines:
        status, result = eval(lines.readline() or "'closed', 'the connection is closed'")
    if status != "ok":
        raise (Refused if status == "refused" else ConnectionError)(result)
    return result


def log_in(host):
    ask(client := connect(host), "log in")
    return client


def add(client, value):
    ask(client, "add", "items", value)


def remove(client, value):
    ask(client, "remove", "items", value)


def read(client):
    return ask(client, "all", "items")


CACHE = set()


def add_to_cache(client, value):
    add(client, value)
    CACHE.add(value)


def read_cache(client):
    return CACHE.union(read(client))


def take(client):
    return ask(client, "take", "items")


def put(client, key, value):
    ask(client, "add", key, value)


def get(client, key):
    return next(iter(ask(client, "get", key)), None)


def acquire(client, owner):
    return ask(client, "acquire", "lock", owner)


def release(client, owner):
    ask(client, "remove", "lock", owner)


def transact(client, steps):
    return ask(client, "transact", None, steps)


def state(client):
    return ask(client, "state")


def ping(host):
    with connect(host) as client:
        ask(client, "ping")
