"""After a restart, a member of `syncobj_members.py` has forgotten the one that joined last."""

import socket
from shutil import which

import demi


def ask(host, request):
    with socket.create_connection((host, 8000)) as server, server.makefile() as response:
        server.sendall(f"{request}\n".encode())
        _, *values = response.read().split()
    return values


def add(host, value):
    ask(host, f"add {value}")


def read(host):
    return ask(host, "read")


def state(host):
    return ask(host, "members")


def compact(host):
    ask(host, "compact")


def join(host, addresses):
    ask(host, f"join {addresses['n3']}")


# A plain `python3` would be demi's own, whatever release comes first on the PATH.
PYTHON = which("python3")
PEERS = {"n1": "{n2}", "n2": "{n1}", "n3": "{n1} {n2}"}
target = demi.replicated(
    "syncobj_133",
    {name: f"{PYTHON} syncobj_members.py {{{name}}} {peers}" for name, peers in PEERS.items()},
    add=add,
    read=read,
    state=state,
    admin={"compact": compact, "join": demi.Action(join, adds="n3")},
    spares=["n3"],
    faults=["terminate"],
    recovery=30,
)


@target.scenario
def incident(run):
    follower = run.followers()[0]
    yield run.action("compact", follower)
    yield run.seconds(2, 5)
    yield run.action("join")
    yield run.seconds(3, 8)
    yield [demi.terminate(follower), demi.restart(follower)]
