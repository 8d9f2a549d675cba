"""The tutorial's target."""

import socket

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.connect((host, 8000))
        server.send(request.encode())
        return server.recv(65535).split()


target = demi.replicated(
    "store",
    {
        "n1": "python3 -S store.py {n2} {n3}",
        "n2": "python3 -S store.py {n1} {n3}",
        "n3": "python3 -S store.py {n1} {n2}",
    },
    add=lambda host, value: ask(host, f"request - {value}"),
    read=lambda host: ask(host, "request -"),
    faults=["isolate", "power_loss_all"],
    recovery=10,
)
