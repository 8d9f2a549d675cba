"""Bug: the holder of a 10 s lease ignores that a renewal has come too late."""

import socket
import time


def call(command):
    while True:
        try:
            with socket.create_connection(("localhost", 6379), timeout=1) as server:
                server.sendall(command.encode() + b"\r\n")
                if reply := server.makefile().readline():
                    return reply
        except OSError:
            pass
        time.sleep(1)


call("SET lease mine EX 10")
for _ in range(3):
    renewed = time.monotonic()
    time.sleep(1)
    call("EXPIRE lease 10")
    assert time.monotonic() - renewed < 10, "works on without its lease"
