"""What the Python services share: answering a request, making one, and talking to Redis."""

from __future__ import annotations

import socket
from collections.abc import Callable
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from io import BufferedRWPair
from typing import Any


def serve(handle: Callable[[str], int]) -> None:
    """Answer each POST with the status that `handle` gives for the last word of its path."""

    class Handler(BaseHTTPRequestHandler):
        """An HTTP handler that passes each POST to `handle`."""

        def do_POST(self) -> None:
            """Respond with the status that `handle` returns for the last segment of the path."""
            self.send_response(handle(self.path.rpartition("/")[2]))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *args: object) -> None:
            """Suppress the access log."""

    server = HTTPServer(("0.0.0.0", 80), Handler)
    while True:
        server.handle_request()


def call(method: str, service: str, path: str) -> str | None:
    """Make an HTTP request to another service, and return the body, or None unless the status is 200."""
    connection = HTTPConnection(service, timeout=5)
    try:
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.read().decode() if answer.status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


_connections: list[BufferedRWPair] = []


def redis(*words: str) -> Any:
    """Send a command to the Redis queue, and return its reply."""
    if not _connections:
        _connections.append(socket.create_connection(("queue", 6379)).makefile("rwb"))
    (file,) = _connections
    parts = [word.encode() for word in words]
    file.write(b"*%d\r\n" % len(parts))
    file.writelines(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
    file.flush()
    return _reply(file)


def _reply(file: BufferedRWPair) -> Any:
    """Read and decode one Redis (RESP) reply."""
    line = file.readline()
    kind, said = line[:1], line[1:].decode().strip()
    if kind in b"$*" and said == "-1":
        return None
    if kind == b"$":
        return file.read(int(said) + 2).decode().strip()
    return [_reply(file) for _ in range(int(said))] if kind == b"*" else said
