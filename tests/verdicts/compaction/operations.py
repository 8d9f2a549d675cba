import socket


def add(host, value):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.sendto(f"add {value}".encode(), (host, 7000))
        return link.recv(65536).decode().split()[1:]


def read(host):
    return add(host, "")
