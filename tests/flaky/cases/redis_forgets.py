"""A correct client: every command is idempotent, and is repeated until it is answered."""

import socket
import time


def call(command):
    while True:
        try:
            with socket.create_connection(("localhost", 6379), timeout=5) as server:
                server.sendall(command.encode() + b"\r\n")
                if (reply := server.makefile().readline()).startswith(":"):
                    return int(reply[1:])
        except OSError:
            pass
        time.sleep(1)


for number in range(2):
    call(f"SADD seen {number}")
assert call("SCARD seen") == 2
