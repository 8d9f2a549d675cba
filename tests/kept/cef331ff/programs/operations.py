"""The operations of `store.py`."""
import socket


def ask(host, *request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.sendto(repr((request, None)).encode(), (host, 7000))
        response = link.recv(65536)
    if response == b"busy":
        raise OSError("busy")
    return eval(response)


def add(host, value):
    return ask(host, "add", value)


def remove(host, value):
    return ask(host, "remove", value)


def all(host):
    return ask(host, "all")


def take(host):
    return ask(host, "take")


def put(host, key, value):
    return ask(host, "put", key, value)


def get(host, key):
    return ask(host, "get", key)


def acquire(host, owner):
    return ask(host, "acquire", owner)


def release(host, owner):
    return ask(host, "release", owner)


def transact(host, steps):
    return ask(host, "transact", steps)


def compact(host):
    return ask(host, "compact")


def ping(host):
    return ask(host, "ping")
