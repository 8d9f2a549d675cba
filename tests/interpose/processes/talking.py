"""Two programs that answer each other with messages of many sizes, and read their input between them."""

import contextlib
import os
import select
import socket
import sys
import time
import zlib

if sys.argv[1:]:
    other = socket.create_connection((sys.argv[1], 700))
    other.send(b"x")
    read, write = other.recv, other.send
else:
    other = socket.create_server(("", 700)).accept()[0]
    read = lambda size: os.read(other.fileno(), size)  # noqa: E731
    write = lambda data: os.write(other.fileno(), data)  # noqa: E731
other.setblocking(False)
poll = select.epoll()
poll.register(other, select.EPOLLIN | select.EPOLLET)
seen = 0
try:
    for turn in range(90):
        poll.poll()
        with contextlib.suppress(BlockingIOError):
            while data := read(3 if turn % 20 == 19 else 9999):
                seen = zlib.crc32(data + b"%d" % time.monotonic_ns(), seen)
        if turn == 60 and not sys.argv[1:]:
            print(os.getppid(), os.read(0, 99).decode().strip(), flush=True)
        if turn == 80 and sys.argv[1:]:
            other.shutdown(socket.SHUT_WR)
        other.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1 + turn)
        other.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, turn % 2)
        if turn % 9 == 8:
            assert other.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 1 + turn
            assert other.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == turn % 2
        for size in (1, 1, 700)[turn % 3 :] if turn % 25 else (250,):
            write(b"%08x" % seen * size if size != 700 else b"-" * size)
except OSError as error:
    print(turn, error.strerror)
print(seen)
