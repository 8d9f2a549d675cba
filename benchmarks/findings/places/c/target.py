"""The registers of `store.c`."""

import socket

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.sendto(request.encode(), (host, 8000))
        return int(server.recv(100)) or None


target = demi.replicated(
    "registers",
    {"n1": "./server"},
    write=lambda host, key, value: ask(host, f"{key} {value}"),
    read=lambda host, key: ask(host, f"{key}"),
    faults=["crash", "power_loss"],
    recovery=5,
)
