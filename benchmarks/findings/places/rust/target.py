"""The set of `store.rs`."""

import socket

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.sendto(request.encode(), (host, 8000))
        return server.recv(65535).split()


target = demi.replicated(
    "pair",
    {"n1": "./server {n2}", "n2": "./server {n1}"},
    add=lambda host, value: ask(host, f"request - {value}"),
    read=lambda host: ask(host, "request -"),
    faults=["crash", "power_loss", "cut"],
    recovery=5,
)
