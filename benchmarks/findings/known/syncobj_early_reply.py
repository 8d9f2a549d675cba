"""Three members of `syncobj_store.py`. They keep their data in memory, so none of them crashes."""

import socket
from shutil import which

import demi


def ask(host, request):
    with socket.create_connection((host, 8000)) as server, server.makefile() as response:
        server.sendall(f"{request}\n".encode())
        _, *values = response.read().split()
    return values


def add(host, value):
    ask(host, value)


def read(host):
    return ask(host, "read")


# A plain `python3` would be demi's own, whatever release comes first on the PATH.
PYTHON = which("python3")
NAMES = "n1", "n2", "n3"
servers = {
    name: f"{PYTHON} syncobj_store.py {{{name}}} "
    + " ".join(f"{{{other}}}" for other in NAMES if other != name)
    for name in NAMES
}
target = demi.replicated(
    "syncobj_early_reply", servers, add=add, read=read, faults=["pause", "isolate", "cut"]
)
