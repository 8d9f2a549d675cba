"""One target for each kind of finding that `store.c` can show."""

import socket

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as port:
        port.settimeout(0.5)
        port.sendto(request.encode(), (host, 7000))
        return port.recv(65000).decode()


def add(addresses, value):
    ask(addresses["n1"], f" {value}")


def read(addresses):
    return ask(addresses["n1"], "read").split()


def describe(host):
    return ask(host, "format"), read({"n1": "n1"})


def vacuum(host):
    ask(host, "vacuum")


def restart(run):
    yield run.seconds(2, 3)
    yield [demi.crash("n1"), demi.restart("n1")]


def make(defect, names=("n1",), faults=("crash",), **options):
    servers = dict.fromkeys(names, f"./store {defect}")
    return demi.replicated(
        defect, servers, add=add, read=read, faults=faults, recovery=5, steps=150, **options
    )


kill = make("kill")
error = make("error")
state = make("state", ("n1", "n2"), state=describe)
background = make("background", background={"vacuum": vacuum})
scenario = make("scenario")
scenario.scenario(restart)
