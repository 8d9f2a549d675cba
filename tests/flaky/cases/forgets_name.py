"""Bug: the name of the connection is forgotten if the connection breaks while it is being restored."""

import socket
import time

connection, name = None, None


def call(command):
    connection.sendall(command.encode() + b"\r\n")
    reply = b""
    while not reply.endswith(b"\n"):
        if not (data := connection.recv(100)):
            raise ConnectionResetError
        reply += data
    return reply


def retry(command):
    global connection, name  # noqa: PLW0603
    while True:
        try:
            if connection is None:
                connection = socket.create_connection(("localhost", 6379), timeout=5)
                if name is not None:
                    restored, name = name, None
                    call(f"client setname {restored}")
                    name = restored
            return call(command)
        except OSError:
            connection = None
            time.sleep(1)


retry("CLIENT SETNAME worker")
name = "worker"
retry("PING")
assert name, "the name is forgotten"
