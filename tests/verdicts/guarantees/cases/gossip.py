"""A set that spreads by gossip. With `gives_up`, a peer is never called after 45 silent seconds."""

import _socket
import select
import sys
import time

mode, own, *members = sys.argv[1:]
patience = 45 if mode == "gives_up" else 1e9
link = _socket.socket(type=_socket.SOCK_DGRAM)
link.bind((own, 7000))
values = set()
due = 0.0
heard = {peer: time.monotonic() for peer in members if peer != own}
while True:
    if select.select([link], [], [], max(0, due - time.monotonic()))[0]:
        data, sender = link.recvfrom(60000)
        verb, *given = data.decode().split()
        values.update(given)
        if verb == "gossip":
            heard[sender[0]] = time.monotonic()
        else:
            link.sendto(" ".join(["ok", *sorted(values)]).encode(), sender)
        continue
    due = time.monotonic() + 2
    for peer, last in heard.items():
        if time.monotonic() - last < patience:
            link.sendto(" ".join(["gossip", *sorted(values)]).encode(), (peer, 7000))
