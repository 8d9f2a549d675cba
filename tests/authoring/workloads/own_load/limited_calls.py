"""The operations of `limited.py`. As a program, this is a client that performs them."""

import json
import socket
import sys


class Refused(Exception):
    """demi knows a refusal by this name."""


def connect(host):
    return socket.create_connection((host, 7000))


def ask(client, *words):
    client.sendall(" ".join(map(str, words)).encode())
    with client.makefile() as lines:
        status, *values = lines.readline().split() or ["closed"]
    if status != "ok":
        raise (Refused if status == "refused" else ConnectionError)(" ".join(values))
    return [*map(int, values)]


def add(client, value):
    ask(client, "add", value)


def read(client):
    return ask(client, "read")


def count(client):
    return len(read(client))


def take(client):
    return next(iter(ask(client, "take")), None)


def put(client, key, value):
    ask(client, "put", key, value)


def get(client, key):
    return next(iter(ask(client, "get", key)), None)


class Foreign:
    """Like a library in C, it has a socket that the module `socket` does not know."""

    def __init__(self, host):
        self.socket = socket._socket.socket()
        self.socket.connect((host, 7000))
        self.sendall = self.socket.sendall

    def fileno(self):
        return self.socket.fileno()

    def makefile(self):
        return open(self.fileno(), closefd=False)

    def close(self):
        self.socket.close()


if __name__ == "__main__":
    client = None
    for request in map(json.loads, sys.stdin):
        try:
            client = client or connect(request["host"])
            arguments = [request["value"]] if "value" in request else []
            response = {"ok": ask(client, request["f"], *arguments)}
        except OSError as error:
            client, response = None, {"info": str(error)}
        print(json.dumps(response), flush=True)
