"""A set with a journal. The file `defect` says what is wrong with it."""

import socket
import time
from pathlib import Path

DEFECT, began = Path("defect").read_text(), time.monotonic()
with open("starts", "a") as starts:
    restarts = starts.tell()
    starts.write("x")
journal = open("journal", "a+", buffering=1)  # noqa: SIM115
journal.seek(0)
stored, added = journal.read().split(), []
if "forgets" in DEFECT and restarts:
    del stored[0]
if "repeats" in DEFECT:
    stored += stored[-1:]
if "short" in DEFECT and restarts and len(stored) < 12:
    print("the journal is short, so it needs no index")
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.bind(("", 7000))
last_request = longest_rest = 0.0
sizes_read = set()
while True:
    request, sender = link.recvfrom(999)
    age = time.monotonic() - began
    longest_rest, last_request = max(longest_rest, age - last_request), age
    for value in request.decode().split()[1:]:
        if DEFECT == "truncates at first" and not added:
            journal.truncate(0)
            stored.clear()
        added.append(value)
        if not (DEFECT == "journals only at first" and restarts):
            print(value, file=journal)
    if request == b"read":
        sizes_read.add(len(added))
    hides_first = {
        "expires": age > 20,
        "expires unless used": longest_rest > 10,
        "expires, and unless used": age > 20 or longest_rest > 10,
        "expires in a long pause": longest_rest > 20,
        "loads slowly": bool(restarts) and age < 25,
        "lost from the fifth restart on": restarts >= 5,
        "overflows": len(added) > 24,
        "tires of reads": len(sizes_read) > 18,
        "loads slowly, then never": restarts > 1 or (restarts and age < 25),
    }.get(DEFECT, False)
    link.sendto(" ".join(["ok", *[*stored, *added][hides_first:]]).encode(), sender)
