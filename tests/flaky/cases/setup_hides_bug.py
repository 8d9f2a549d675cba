"""Bug: INCR is sent again after a lost reply. Like most set-ups, this one handles no errors."""

import socket
import time


def call(command):
    with socket.create_connection(("localhost", 6379)) as server:
        server.sendall(command.encode() + b"\r\n")
        if not (reply := server.makefile().readline()):
            raise ConnectionResetError
        return reply


for number in range(6):
    call(f"SET option{number} on")
while True:
    try:
        count = int(call("INCR visits")[1:])
        break
    except OSError:
        time.sleep(1)
assert count == 1, "counted twice"
