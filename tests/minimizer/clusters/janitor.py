"""A janitor has a store purge the file of a silent worker, which nobody logs."""

import select
import socket
import sys
import time

role, janitor, store = sys.argv[1:]
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("0.0.0.0", 7000))
due = heard = time.monotonic()
has_file, ticks = True, 0
while True:
    if select.select([link], [], [], max(0, due - time.monotonic()))[0]:
        data, sender = link.recvfrom(100)
        word, *sent = data.decode().split()
        heard = time.monotonic()
        if word == "purge" and heard - float(sent[0]) < 0.1:
            has_file = False
        elif word == "open":
            link.sendto(b"found\n" if has_file else b"missing\n", sender)
        elif word == "missing":
            print("file lost", flush=True)
        continue
    now, ticks = time.monotonic(), ticks + 1
    due = now + 0.25
    if role == "worker":
        link.sendto(b"alive\n", (janitor, 7000))
        if ticks % 20 == 0:
            link.sendto(b"open\n", (store, 7000))
    elif role == "janitor":
        link.sendto(
            f"purge {now:.2f}\n".encode() if 2 < now - heard <= 2.26 else b"status\n", (store, 7000)
        )
