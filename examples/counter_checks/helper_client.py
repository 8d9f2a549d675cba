"""Send one request to the counter."""

import json
import socket


def call(method, path="/"):
    with socket.create_connection(("localhost", 8000), timeout=5) as connection:
        connection.sendall(f"{method} {path} HTTP/1.0\r\n\r\n".encode())
        return json.loads(connection.makefile("rb").read().partition(b"\r\n\r\n")[2])
