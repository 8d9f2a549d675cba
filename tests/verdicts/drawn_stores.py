"""Draw a small replicated store from a seed. It is correct, unless it gets the line of a defect."""

import random
import re
import subprocess
from pathlib import Path

HABITS = {  # The first value of each is the plain one.
    "BEAT": [400, 150, 800],  # milliseconds between heartbeats
    "BACKOFF": [0, 0, 1, 2],  # how often the election timeout doubles
    "REDIAL": [100, 100, 4000],  # the longest pause before a new connection
    "BOOT": [0, 0, 1500, 6000],  # the time of each start
    "WORK": [0, 0, 60, 300],  # the time for each request, one after the other
    "BATCH": [0, 0, 40, 200],  # the leader collects entries for so long
    "CONNECTIONS": [40, 40, 3, 5],
    "KEYS": [9999, 9999, 9999, 6, 12],  # further keys are refused
    "IDLE": [0, 0, 0, 5000],  # a silent connection is closed
    "UDP": [1, 0],
    "PREVOTE": [0, 1],
    "FORWARDS": [1, 0],
    "LOGGING": [2, 1, 0],  # also digests, only roles, nothing
    "BUFFERING": [0, 1, 2],  # flushed, as the C library likes, in blocks
}
HARSH = {
    "BEAT": 1500,
    "REDIAL": 15000,
    "BOOT": 15000,
    "WORK": 900,
    "BATCH": 700,
    "CONNECTIONS": 2,
    "KEYS": 4,
    "IDLE": 700,
}
"""From the seed 1000 on, a store has two of these."""
OPTIONS = {
    "workload": ["registers", "registers", "set", "log"],
    "servers": [3, 3, 3, 3, 5],
    "keeps_connection": [1, 0],
    "recovery": [0, 40],
    "agreements": [0, 1],
}
PLAIN = {name: values[0] for name, values in (HABITS | OPTIONS).items()}
DEFECTS = {
    "skips_replay": ("registers", "set", "log"),
    "deposed_wedges": ("registers", "set", "log"),
    "early_answer": ("registers", "set", "log"),
    "keeps_conflict": ("set", "log"),
    "leader_reads_locally": ("registers",),
}
TARGET = """import socket

import demi


def connect(host):
    return socket.create_connection((host, 7001)).makefile("rw")


def call(client, line):
    client.write(line + "\\n")
    client.flush()
    status, *words = client.readline().split() or ["closed"]
    if status != "ok":
        raise (demi.Refused if status == "refused" else RuntimeError)(" ".join([status, *words]))
    return words


{operations}

names = [f"n{{number + 1}}" for number in range({servers})]
addresses = " ".join(f"{{{{{{name}}}}}}" for name in names)
servers = {{name: f"./store {{number}} {{addresses}}" for number, name in enumerate(names)}}
target = demi.replicated("drawn", servers, {arguments})
"""
OPERATIONS = {
    "write": 'def write({0}, key, value):\n    call({1}, f"put {{key}} {{value}}")\n',
    "get": 'def read({0}, key):\n    return next(iter(call({1}, f"get {{key}}")), None)\n',
    "add": 'def add({0}, value):\n    call({1}, f"add {{value}}")\n',
    "list": 'def read({0}):\n    return call({1}, "list")\n',
}


def draw(seed, defect=""):
    """Return the habits and options of a store whose workload can show a defect."""
    draws = random.Random(seed)
    store = {name: draws.choice(values) for name, values in (HABITS | OPTIONS).items()}
    if defect and store["workload"] not in DEFECTS[defect]:
        store["workload"] = draws.choice(DEFECTS[defect])
    if seed >= 1000:
        store |= {name: HARSH[name] for name in draws.sample([*HARSH], 2)}
    while 6 * store["BEAT"] << store["BACKOFF"] > 10_000:  # It must recover well within 40 seconds.
        store["BACKOFF"] -= 1
    return store


def build(folder, store, defect=""):
    """Write a store and its target into a folder, and compile it."""
    lines = [f"#define {name} {store[name]}" for name in HABITS]
    for line in (Path(__file__).with_name("drawn") / "store.c").read_text().splitlines():
        mark = re.search(r"/\* DEFECT (\w+)", line)
        if mark is None or mark[1] == defect:
            lines.append(line)
    (folder / "store.c").write_text("\n".join([*lines, ""]))
    subprocess.run(["cc", "-g", "-w", "-o", "store", "store.c"], cwd=folder, check=True)
    (folder / "target.py").write_text(_write_target(store))


def _write_target(store):
    client = ("client", "client") if store["keeps_connection"] else ("host", "connect(host)")
    names = ("write", "get") if store["workload"] == "registers" else ("add", "list")
    operations = "\n\n".join(OPERATIONS[name].format(*client) for name in names)
    writing = {"registers": "write=write", "set": "add=add", "log": "append=add"}
    arguments = [writing[store["workload"]], "read=read"]
    if store["keeps_connection"]:
        arguments.append("connect=connect")
    if store["recovery"]:
        arguments.append(f"recovery={store['recovery']}")
    text = TARGET.format(
        operations=operations, servers=store["servers"], arguments=", ".join(arguments)
    )
    if store["agreements"] and store["LOGGING"]:
        text += 'target.check(demi.Agreement("one_leader", r"became leader in term (\\d+)"))\n'
    if store["agreements"] and store["LOGGING"] == 2:
        text += 'target.check(demi.Agreement("same_state", r"applied (\\d+) digest (\\d+)"))\n'
    return text
