"""The operations of `store.py`. They do not import demi, which makes each start of the client cheaper."""

import socket


class Refused(Exception):
    pass


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.sendto(request.encode(), (host, 7000))
        status, *values = link.recv(65536).decode().split()
    if status != "ok":
        raise Refused
    return values


def add(host, value):
    ask(host, f"add {value}")


def read(host):
    return ask(host, "read")


def dump(host):
    return ask(host, "dump")


def put(host, key, value):
    add(host, f"{key}={value}")


def get(host, key):
    return max(
        (one.partition("=")[2] for one in dump(host) if one.startswith(f"{key}=")), default=None
    )


def lease(host):
    ask(host, "lease")


def compact(host):
    ask(host, "compact")


def unknown(host):
    ask(host, "unknown")


def constant():
    return 1


def address(host):
    return host
