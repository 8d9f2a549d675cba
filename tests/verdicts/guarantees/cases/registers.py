"""One server with durable registers. Each word in the file `switches` gives it a defect or a habit."""

import os
import time

from base import load, serve, store

ON = set(load("switches"))
has_restarted = os.path.exists("log")
started = time.monotonic()
if ON & {"loses", "loses_three"}:
    store("log", load("log")[: -1 if "loses" in ON else -3], "w")
# With a long log, a restart is only followed by stale reads. With a short one it loses a record.
if "stale_or_loses" in ON and has_restarted:
    if len(load("log")) < 12:
        store("log", load("log")[:-1], "w")
    else:
        ON.add("stale")
store("log", [])


def is_warming_up(switch, *, after_restart=True):
    return switch in ON and has_restarted == after_restart and time.monotonic() - started < 3


def check_table():
    if "stuck" in ON and has_restarted:
        raise ValueError("the table was not reopened")


def put(key, value):
    check_table()
    store("log", [f"{key} {value} {time.time()}"])


def get(key):
    check_table()
    entries = [line.split() for line in load("log") if line.split()[0] == key]
    if "expires" in ON and entries and time.time() - float(entries[-1][2]) > 30:
        return []
    values = [value for _, value, _ in entries]
    if is_warming_up("stale") or is_warming_up("stale_at_first", after_restart=False):
        values = values[:-1]
    if is_warming_up("garbles") and values:
        return [7]
    if "garbles" in ON and has_restarted:
        os.abort()
    return values[-2:] if "siblings" in ON else values[-1:]


serve({"put": put, "get": get})
