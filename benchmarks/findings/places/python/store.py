"""The tutorial's store, with its fix."""

import os
import socket
import sys

PEERS = sys.argv[1:]
SNAPSHOT_AFTER = 20


def load(name):
    with open(name, "a+") as file:
        file.seek(0)
        return set(file.read().split())


def write_snapshot():
    with open("snapshot.new", "w") as file:
        print(*sorted(values), file=file, flush=True)
        os.fsync(file.fileno())
    os.replace("snapshot.new", "snapshot")
    os.fsync(folder)


def save(new):
    print(*sorted(new), file=log, flush=True)
    os.fsync(log.fileno())
    values.update(new)
    logged.update(new)
    if len(logged) >= SNAPSHOT_AFTER:
        write_snapshot()
        log.truncate(0)
        logged.clear()


def send(host, port, *words):
    server.sendto(" ".join(words).encode(), (host, int(port)))


logged = load("log")
values = load("snapshot") | logged
log, folder = open("log", "a"), os.open(".", os.O_RDONLY)  # noqa: SIM115
os.fsync(log.fileno())
os.fsync(folder)
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("0.0.0.0", 8000))
while True:
    data, (host, port) = server.recvfrom(65535)
    kind, client, *words = data.decode().split()
    if new := set(words) - values:
        save(new)
    if kind == "request":
        for peer in PEERS:
            send(peer, 8000, "copy", f"{host}:{port}", *words)
    elif kind == "copy":
        send(host, port, "copied", client, *sorted(values))
    elif kind == "copied":
        send(*client.split(":"), *sorted(values))
    else:
        send(host, port, *sorted(values))
