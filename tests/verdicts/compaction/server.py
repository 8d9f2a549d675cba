"""Some time after its start, a server replaces its journal. In between, for so many seconds, it has none."""

import _socket as socket
import os
import sys
import time

DELAY = 8


def store(name, mode, added):
    with open(name, mode) as file:
        file.write("".join(f" {value};" for value in added))


def compact():
    print("compacting the journal", flush=True)
    store("draft", "w", values)
    os.unlink("journal")
    if seconds := float(sys.argv[1]):
        time.sleep(seconds)
    os.rename("draft", "journal")


with open("journal", "a+") as journal:
    journal.seek(0)
    words = journal.read().split()
values = [word[:-1] for word in words if word.endswith(";")]
due = time.monotonic() + DELAY
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("", 7000))
while True:
    data, sender = link.recvfrom(65536)
    if added := data.decode().split()[1:]:
        store("journal", "a", added)
        values += added
    link.sendto(" ".join(["ok", *values]).encode(), sender)
    if time.monotonic() > due:
        due = float("inf")
        compact()
