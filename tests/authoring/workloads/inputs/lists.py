"""lists.py [SWITCH]...: optimistic transactions on lists, registers in a file, and a set with a peer."""

import functools
import socket
import sys
from pathlib import Path

from line_protocol import Client, serve

switches, lists, running, values = sys.argv[1:], {}, {}, []
peer = functools.cache(lambda: Client(switches[0]))
Path("log").touch()
records = [line.split() for line in Path("log").read_text().splitlines()]
registers = dict(reversed(records) if "oldest-wins" in switches else records)
if "forgets-new-keys" in switches:
    registers = {key: value for key, value in registers.items() if key in ("k1", "k2")}
for _ in range(
    11_000 * ("slow-start" in switches)
):  # Runs share a start with so many system calls.
    socket.socket().close()


def exists(key):
    return "two-rows" not in switches or key in ("k1", "k2")


def transact(connection, verb, key, value):
    seen, appends = running.setdefault(connection, ({}, []))
    if verb == "append":
        return exists(key) and appends.append((key, value))
    if verb == "r":
        return seen.setdefault(key, lists.get(key, [])) + [v for k, v in appends if k == key]
    is_valid = all(lists.get(name, []) == old for name, old in seen.items())
    is_valid |= "three-skip-validation" in switches and len(running) > 2
    del running[connection]
    for name, appended in appends if is_valid else ():
        lists[name] = [*lists.get(name, []), appended]
    return is_valid


def handle(connection, verb, key=None, value=None):
    if "shared-rows" in switches and key != "k1":
        key = "k2"
    if verb == "put" and exists(key):
        with open("log", "a") as log:
            log.write(f"{key} {value}\n")
        registers[key] = value
    if verb in ("get", "put"):
        return registers.get(key)
    if verb in ("add", "copy"):
        values.append(key)
        return peer().tell("copy", key) if verb == "add" else ...
    return values if verb == "values" else transact(connection, verb, key, value)


serve(handle)
