"""What the servers and clients of all cases share: one request on each connection, and a log of values."""

import os
import socket


class Log:
    def __init__(self, path, sync=True):
        os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
        self.file, self.sync = open(path, "a+", buffering=1), sync
        for folder in (os.path.dirname(path) or ".", os.path.dirname(os.path.dirname(path)) or "."):
            os.fsync(os.open(folder, os.O_RDONLY))

    def add(self, value):
        self.file.write(f"{value}\n")
        if self.sync:
            os.fsync(self.file)

    def read(self):
        self.file.seek(0)
        return self.file.read().split()


def serve(after=lambda: None, **handlers):
    listener = socket.create_server(("0.0.0.0", 7070))
    while True:
        with listener.accept()[0] as client:
            try:
                client.settimeout(1)
                word, *rest = client.recv(1000).decode().split()
                client.sendall(" ".join(["ok", *(handlers[word](*rest) or ())]).encode() + b"\n")
            except (OSError, ValueError, KeyError):
                pass
        after()


def ask(host, request, timeout=None):
    with socket.create_connection((host.encode(), 7070), timeout) as server:
        server.sendall(f"{request}\n".encode())
        if not (words := server.makefile().readline().split()):
            raise OSError("the request has failed")
    return words[1:]


def add(host, value):
    ask(host, f"add {value}")


def remove(host, value):
    ask(host, f"remove {value}")


def read(host):
    return ask(host, "read")


def maintain(host):
    ask(host, "maintain")
