"""A primary that copies its values to two backups. Each word in the file `defects` switches a defect on."""

import os
import random
import select
import socket
import sys
import time
from pathlib import Path

defects_file, own, *members = sys.argv[1:]
defects = Path(defects_file).read_text().split()
primary = members[-1] if "last_leads" in defects else members[0]
backups = [member for member in members if member != primary]
keep_seconds = 4 if "gives_up" in defects else 25 if "gives_up_late" in defects else 1e9
beat_seconds = 0.3 if "chatty" in defects else 1.0
has_restarted = os.path.exists("journal")
journal = os.open("journal", os.O_CREAT | os.O_APPEND | os.O_WRONLY)
values = set() if "volatile" in defects else set(Path("journal").read_text().split())
assert not ("bad_lease" in defects and os.path.exists("lease")), "a lease cannot be loaded"
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind((own, 7000))
now = due = time.monotonic()
outboxes = {backup: dict.fromkeys(sorted(values), now) for backup in backups}
heard = dict.fromkeys(backups, now)


def send(address, *words):
    link.sendto(" ".join(words).encode(), address)


def store(new):
    values.update(new)
    os.write(journal, "".join(f"{value} " for value in new).encode())


def answer(request, given):
    """Return the words of the response to a client."""
    if request == "add" and own == primary:
        store(given)
        for outbox in outboxes.values():
            outbox[given[0]] = now
    elif request == "lease":
        Path("lease").touch()
    elif request == "compact" and "no_compaction" not in defects:
        values.difference_update(sorted(values)[:1] if "bad_compaction" in defects else ())
    elif request == "dump" or (request == "read" and own == primary):
        is_wrong = "flickers" in defects and has_restarted and random.random() < 1 / 3
        return ["ok", *sorted(values)[1 if is_wrong else 0 :]]
    else:
        return ["refused"]
    return ["ok"]


if own != primary and "asks_at_start" in defects:
    send((primary, 7000), "hello")
while True:
    wait = max(0, due - time.monotonic()) if own == primary else None
    is_readable = select.select([link], [], [], wait)[0]
    now = time.monotonic()
    if not is_readable:
        due = now + beat_seconds
        for backup, outbox in outboxes.items():
            send(
                (backup, 7000), "copy", *(one for one in outbox if now - outbox[one] < keep_seconds)
            )
        shorter, longer = sorted(now - at for at in heard.values())
        if 20 < longer <= 20 + beat_seconds:
            print("a backup is evicted", flush=True)
        assert not ("lonely" in defects and 3 < shorter < longer - 18), "no backup is left"
        continue
    data, sender = link.recvfrom(65536)
    request, *given = data.decode().split()
    if request == "copy":
        store(given)
        send(sender, "copied", *given)
    elif request == "copied":
        heard[sender[0]] = now
        outboxes[sender[0]] = {
            one: at for one, at in outboxes[sender[0]].items() if one not in given
        }
    elif request == "hello":
        outboxes[sender[0]] = dict.fromkeys(sorted(values), now)
    else:
        send(sender, *answer(request, given))
