"""Bug: a connection is used again after a timeout, so the next request gets the late reply."""

import socket
import sys

try:
    server = socket.create_connection(("localhost", 6379), timeout=2)
    for word in (b"one", b"two", b"six"):
        server.sendall(b"ECHO " + word + b"\r\n")
        reply = b""
        try:
            while len(reply) < 9:
                reply += server.recv(9 - len(reply)) or sys.exit(0)
        except TimeoutError:
            continue
        assert word in reply, f"asked for {word}, got {reply}"
except OSError:
    pass
