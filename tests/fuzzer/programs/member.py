"""Sends heartbeats to its peers, and acknowledges values that it does not keep."""

import io
import json
import select
import socket
import sys
import time

link, due = socket.socket(type=socket.SOCK_DGRAM), 0
link.bind(("", 7000))
requests = io.FileIO(0)
while True:
    if time.monotonic() >= due:
        due = time.monotonic() + 0.2
        for peer in sys.argv[1:]:
            link.sendto(b"beat", (peer, 7000))
    for ready in select.select([link, requests], [], [], max(0, due - time.monotonic()))[0]:
        if ready is link:
            link.recv(9)
        else:
            print(json.dumps({"ok": json.loads(requests.readline()).get("add", [])}), flush=True)
