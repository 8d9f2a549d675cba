"""The replica serves reads only while its connection to the primary lives, and keepalive ends that after
two silent seconds. The primary waits five seconds for a replica before it goes on alone."""

import socket
import sys
import threading
import time

from wire import ask, serve, spawn

role, primary = sys.argv[1:]
values, replicas, lock, is_attached = set(), [], threading.Lock(), role == "primary"


def push():
    for connection in [*replicas]:
        deadline = time.monotonic() + 5
        try:
            connection.sendall(" ".join(values).encode() + b"\n")
            if not connection.recv(1):
                raise OSError
        except OSError:
            replicas.remove(connection)
            connection.close()
            time.sleep(max(0, deadline - time.monotonic()) + 0.5)


def add(value):
    if role != "primary":
        return ask(primary, "add", value, timeout=1)
    with lock:
        values.add(value)
        push()


def lead():
    listener = socket.create_server(("", 7071))
    while True:
        connection = listener.accept()[0]
        connection.settimeout(5)
        with lock:
            replicas.append(connection)
            push()


def follow():
    global is_attached  # noqa: PLW0603
    while True:
        try:
            with socket.create_connection((primary, 7071)) as connection:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT:
                    connection.setsockopt(socket.IPPROTO_TCP, option, 1)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 2000)
                for line in connection.makefile():
                    values.update(line.split())
                    connection.sendall(b"k")
                    is_attached = True
        except OSError as error:
            print("detached:", error, flush=True)
        is_attached = False
        time.sleep(0.5)


def read():
    if not is_attached:
        raise OSError
    return sorted(values)


spawn(lead if role == "primary" else follow)
serve(add=add, read=read)
