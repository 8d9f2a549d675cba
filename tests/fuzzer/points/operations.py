import socket


def ask(host, line):
    with socket.create_connection((host, 7000)) as server, server.makefile() as lines:
        server.sendall(line.encode())
        return next(lines).split()[1:]


def add(host, value):
    ask(host, f"add {value}")


def read(host):
    return ask(host, "read")


def compact(host):
    ask(host, "compact")
