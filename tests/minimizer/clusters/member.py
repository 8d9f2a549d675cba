"""Three members elect a leader, which numbers tickets. One that leads again reuses its old numbers."""

import random
import select
import socket
import sys
import time

me, *hosts = sys.argv[1:]
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("0.0.0.0", 7000))
term, ticket, own, role, heard = 0, 0, None, "follower", -9
due = time.monotonic() + random.uniform(1.5, 3)


def send(word, receivers):
    for host in receivers:
        if host != me:
            link.sendto(f"{word} {term} {ticket}\n".encode(), (host, 7000))


while True:
    is_readable = select.select([link], [], [], max(0, due - time.monotonic()))[0]
    now = time.monotonic()
    if not is_readable:
        if role == "leader":
            ticket = own = ticket + 1
        send("beat" if role == "leader" else "ask", hosts)
        due = now + (0.5 if role == "leader" else random.uniform(1.5, 3))
        continue
    data, (sender, _) = link.recvfrom(100)
    word, its_term, its_ticket = data.decode().split()
    if word == "beat" and int(its_term) >= term:
        term, ticket, role, heard = int(its_term), int(its_ticket), "follower", now
        due = now + random.uniform(1.5, 3)
        send("ack", [sender])
    elif word == "ask" and role == "follower" and now - heard > 1.2:
        send("vote", [sender])
    elif word == "vote" and role == "follower" and now - heard > 1.2:
        term, role, due = max(term, int(its_term)) + 1, "leader", now
        print("leads term", term, flush=True)
        if own is not None and own < ticket:
            print("reuses ticket", own + 1, flush=True)
