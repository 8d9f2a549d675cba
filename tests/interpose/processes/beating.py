"""Writes to a connection whenever its time has come, but for each third time; the other side prints it."""

import select
import socket
import sys
import time

if not sys.argv[1:]:
    for line in socket.create_server(("", 700)).accept()[0].makefile():
        print(line.strip(), time.monotonic_ns(), flush=True)
else:
    other = socket.create_connection((sys.argv[1], 700))
    poll = select.epoll()
    for beat in range(90):
        for _ in range(3):
            poll.poll(0)
            poll.poll(0.001)
        if beat % 3:
            other.send(b"%d\n" % time.monotonic_ns())
