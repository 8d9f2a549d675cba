"""Loops without a pause, which end only once a timer has fired or another node has answered."""

import os
import socket
import sys
import threading
import time

done = threading.Event()


def echo(connection):
    while data := connection.recv(9):
        connection.sendall(data)


def serve(server):
    while True:
        threading.Thread(target=echo, args=server.accept()[:1], daemon=True).start()


def exchange(connection):
    threading.Timer(0.02, done.set).start()
    return lambda: (connection.sendall(b"x"), connection.recv(9))


def between_nodes():
    return exchange(socket.create_connection(("echo", 7000)))


def within_a_node():
    near, far = socket.socketpair()
    threading.Thread(target=echo, args=[far], daemon=True).start()
    return exchange(near)


def await_answer(poll):
    connection = socket.create_connection(("echo", 7000))
    threading.Thread(target=lambda: (connection.recv(9), done.set()), daemon=True).start()
    connection.sendall(b"x")
    return poll


def on_the_clock():
    return await_answer(time.monotonic)


def on_a_call():
    return await_answer(os.getppid)


if sys.argv[1] == "serve":
    serve(socket.create_server(("", 7000)))
once = globals()[sys.argv[1]]()
for _ in range(int(sys.argv[2])):
    if not done.is_set():
        once()
print("went on" if done.is_set() else "starved", flush=True)
