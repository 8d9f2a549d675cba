"""The set of `store.rs`. A value that was never acknowledged may stay on one server."""

import socket

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.sendto(request.encode(), (host, 8000))
        return server.recv(65535).split()


target = demi.replicated(
    "pair",
    {"n1": "./server {n2}", "n2": "./server {n1}"},
    add=lambda host, value: ask(host, f"add {value}"),
    read=lambda host: ask(host, "read"),
    faults=["crash", "power_loss", "cut"],
    recovery=5,
)
