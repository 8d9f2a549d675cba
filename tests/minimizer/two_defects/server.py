"""A set on one server, which loses values at a restart in two ways."""

import os
import select
import socket
import time

journal = open("journal", "a+", buffering=1)  # noqa: SIM115
journal.seek(0)
values = journal.read().split()
if values and len(values) % 4 == 0:
    values.pop(0)
if os.path.exists("stalled"):
    values.pop(0)
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.bind(("", 7000))
while True:
    before = time.monotonic()
    is_readable = select.select([link], [], [], 1)[0]
    if time.monotonic() - before > 1.5:
        open("stalled", "w").close()
    if is_readable:
        data, sender = link.recvfrom(100)
        if data != b"read":
            values.append(data.decode())
            journal.write(f"{values[-1]}\n")
            print(len(values) % 4, "records in the last block", flush=True)
        link.sendto(" ".join(values).encode(), sender)
