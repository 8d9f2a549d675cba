"""The store of a set that the file `command` names."""

import socket
from pathlib import Path

import demi


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.settimeout(1)
        link.sendto(request.encode(), (host, 7000))
        return link.recv(65000).decode().split()


def add(host, value):
    ask(host, f"{value} ")


def read(host):
    return ask(host, "?")


servers = {"store": Path(__file__).with_name("command").read_text()}
target = demi.replicated("sets", servers, add=add, read=read, faults=["crash"], recovery=4)
