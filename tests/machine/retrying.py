"""A client that repeats its request until a timer fires."""

import socket
import threading


def echo():
    with socket.create_server(("", 7000)) as server, server.accept()[0] as connection:
        while data := connection.recv(9):
            connection.sendall(data)


def retry():
    with socket.create_connection(("a", 7000)) as connection:
        threading.Timer(0.02, (done := threading.Event()).set).start()
        while not done.is_set():
            connection.sendall(b"x")
            connection.recv(9)
    print("went on")
