"""A set without a leader, whose quorum shrinks to the servers that are left, as that of Galera does.

It answers a request once it has heard from its whole view since. A majority of the view becomes the next one.
"""

import socket
import sys
import time

PORT = 7000
GOSSIP_SECONDS = 0.5
EVICTION_SECONDS = 1.5
REJOIN_SECONDS = 1.6


def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.settimeout(2.5)
        link.sendto(request.encode(), (host, PORT))
        return link.recv(60000).decode().split()[1:]


def add(host, value):
    ask(host, f"add {value}")


def read(host):
    return ask(host, "read")


def serve(own, *members):
    link = socket.socket(type=socket.SOCK_DGRAM)
    link.bind((own, PORT))
    values = set()
    view = {*members}
    heard = dict.fromkeys(members, time.monotonic())
    missed = {}
    due = 0.0
    waiting = {}
    while True:
        now = heard[own] = time.monotonic()
        alive = {member for member in members if now - heard[member] < EVICTION_SECONDS}
        missed |= dict.fromkeys({*members} - alive, now)
        if 2 * len(alive & view) > len(view):
            view = {
                member
                for member in alive
                if member in view or now - missed[member] > REJOIN_SECONDS
            }
        for client, since in [*waiting.items()]:
            if all(heard[member] >= since for member in view):
                link.sendto(" ".join(["ok", *sorted(values)]).encode(), client)
                del waiting[client]
        if now >= due:
            due = now + GOSSIP_SECONDS
            for peer in sorted({*members} - {own}):
                link.sendto(" ".join(["gossip", *sorted(values)]).encode(), (peer, PORT))
        link.settimeout(max(due - now, 0.001))
        try:
            data, sender = link.recvfrom(60000)
        except TimeoutError:
            continue
        verb, *given = data.decode().split()
        values.update(given)
        if verb == "gossip":
            heard[sender[0]] = time.monotonic()
        else:
            waiting[sender] = time.monotonic()


if __name__ == "__main__":
    serve(*sys.argv[1:])
