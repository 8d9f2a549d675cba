"""A set in a file. In a restart it "skips" a value or "raises"; it "defers" its writes, or "keeps" all."""

import socket
import sys

mode, values = sys.argv[1], []


def load():
    for value in file.read().split():
        values.append(value + "" if mode == "raises" else value)
        if mode == "skips" and len(values) == 1:
            values[0] = b""


def add(value, client):
    values.append(value.strip())
    file.write(value)
    if mode != "defers":
        file.flush()
    link.sendto(b"ok", client)


def read(client):
    link.sendto(b" ".join(values), client)


with open("values", "a+b") as file, socket.socket(type=socket.SOCK_DGRAM) as link:
    file.seek(0)
    load()
    link.bind(("0.0.0.0", 7000))
    while True:
        request, client = link.recvfrom(100)
        if request == b"?":
            read(client)
        else:
            add(request, client)
