"""Three workers, each with a counter of its own, that wait for connections in the way that is named."""

import os
import select
import socket
import sys

way = sys.argv[1]
server = socket.create_server(("", 700)) if way != "shared" else None
name = next((one for one in "ab" if not os.fork()), "c")
server = server or socket.create_server(("", 700), reuse_port=True)
server.setblocking(way != "epoll")
poll = select.epoll()
poll.register(server, select.EPOLLIN)
count = 0
while True:
    if way == "epoll":
        poll.poll()
    try:
        client = server.accept()[0]
    except BlockingIOError:
        continue
    client.recv(9)
    count += 1
    print("number", count, "of", name, flush=True)
    client.sendall(b"%d" % count)
    client.close()
