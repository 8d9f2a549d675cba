"""Bug: a worker relies on the server's timeout for BLPOP, and has none of its own and no keepalive."""

import socket
import time

for _ in range(2):
    try:
        with socket.create_connection(("localhost", 6379)) as server:
            server.sendall(b"BLPOP jobs 1\r\n")
            server.makefile().readline()
    except OSError:
        time.sleep(1)
