"""A store acknowledges each number of a writer. It syncs the first ones, and forgets to sync later ones."""

import os
import socket
import sys
import time

SYNCED_NUMBERS = 4
role, store = sys.argv[1:]
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("0.0.0.0", 7000))
if role == "store":
    file = os.open("diary", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    os.fsync(os.open(".", os.O_RDONLY))
    while True:
        _, sender = link.recvfrom(100)
        os.write(file, b"x")
        size = os.fstat(file).st_size
        if size <= SYNCED_NUMBERS:
            os.fsync(file)
        link.sendto(b"%d\n" % size, sender)
link.settimeout(0.5)
acknowledged = 0
while True:
    time.sleep(0.5)
    try:
        link.sendto(b"add\n", (store, 7000))
        number = int(link.recv(100))
    except OSError:
        continue
    if number <= acknowledged:
        print("number reused", flush=True)
    acknowledged = number
