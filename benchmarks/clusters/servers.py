"""Servers as they are installed: do they start, repeat, and show the weakness that each is known for?

    python benchmarks/clusters/servers.py [--only NAME ...] [--max-time 5m] [--minimize 2m] [--seed 1]
                                          [--csv FILE]
    python benchmarks/clusters/servers.py --safe [--only NAME ...] [--max-time 15m] [--seed 1] [--csv FILE]

One row for each server.  A hunt has one worker and stops at the first violation; minimized are the inputs
and faults that are left, and all events.  CPU seconds are of demi and of the programs together.  What is
not installed is skipped, with the command that installs it.  `?`: the check did not end in time.

--safe: what a hunt of the whole time finds with the settings under which a server promises to be right.
"""

from __future__ import annotations

import argparse
import csv
import json
import re
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

MORE = str(Path(__file__).with_name("server_targets.py"))
SERVERS = {
    "PostgreSQL": "postgres",
    "PostgreSQL, replica": "postgres_failover",
    "MariaDB": "mariadb",
    "MySQL": "mysql",
    "MongoDB": "mongodb",
    "MongoDB, replica set": "mongodb_set",
    "RabbitMQ": "rabbitmq",
    "Consul, three servers": "consul --bug stale_read",
    "nginx": "nginx",
    "Redis, sentinel": "redis",
    "etcd, three servers": "etcd",
    "etcd, its keys": "etcd_kv --bug stale_read",
    "NATS JetStream": "nats",
    "ZooKeeper": "zookeeper",
    "SeaweedFS": f"{MORE}:seaweedfs",
    "Valkey": f"{MORE}:valkey",
    "memcached": f"{MORE}:memcached",
    "Mosquitto": f"{MORE}:mosquitto",
    "HAProxy": f"{MORE}:haproxy",
}
"""Server -> its target, and the bug where it is not the first."""
HEADS = "server", "starts", "repeats", "CPU", "found", "run", "seconds", "events", "minimized"
SAFE = {
    "PostgreSQL": "level=serializable",
    "PostgreSQL, replica": "wait=true",
    "MariaDB": "level=serializable",
    "MySQL": "level=serializable",
    "MongoDB, replica set": "majority=true",
    "Consul, three servers": "read=consistent",
    "nginx": "retry=false",
}
SAFE_HEADS = "server", "setting", "runs", "events", "seconds", "CPU", "found"


def spent() -> float:
    """CPU seconds of all programs that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def ask(*words: str, folder: str) -> tuple[dict[str, Any], float, float]:
    """(the summary of a command of demi, seconds, CPU seconds)."""
    begin, before = time.monotonic(), spent()
    command = [sys.executable, "-m", "demi", "--json", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=folder)
    lines = done.stdout.splitlines()
    said = json.loads(lines[-1]) if lines else {}
    found = [json.loads(line) for line in lines if '"type":"violation"' in line]
    said |= {"found": found[0] if found else {}, "stderr": done.stderr}
    return said, time.monotonic() - begin, spent() - before


def why_not(said: dict[str, Any]) -> str:
    """The error with which a command has ended."""
    why = re.search(r"^error +(.*(?:\n +.*)*)", said["stderr"], re.M)
    return " ".join(why[1].split()) if why else str(said["stderr"][-200:])


def row(server: str, longest: str, shortest: str, seed: str, folder: str) -> list[str]:
    """The cells of a server."""
    target, *bug = SERVERS[server].split()
    once, _, _ = ask("run", target, *bug, "--seed", seed, "--out", "t", folder=folder)
    if once.get("outcome") == "error" or "outcome" not in once:
        return [server, f"no: {why_not(once)}"]
    checked, _, _ = ask("check", target, *bug, "--hash-seeds", "1", folder=folder)
    hunt = ["--seed", seed, "-j", "1", "--no-minimize", "--max-time", longest, "--out", "t"]
    said, seconds, cpu = ask("fuzz", target, *bug, *hunt, folder=folder)
    repeats = {"holds": "yes", "error": "?"}.get(str(checked.get("outcome")), "no")
    cells = [server, "yes", repeats]
    found, runs = said["found"], said.get("runs", 0)
    cells += [f"{cpu / runs:.1f}" if runs else "", "yes" if found else "no"]
    cells += [f"{runs}", f"{seconds:.0f}"]
    if not found:
        return cells
    small, _, _ = ask(
        "minimize", found["saved"], "--max-time", shortest, "--target", target, folder=folder
    )
    return [
        *cells,
        f"{found['steps']}",
        f"{small.get('externals', '')}",
        f"{small.get('after', '')}",
    ]


def safe_row(server: str, longest: str, seed: str, folder: str) -> list[str]:
    """The cells of a server that should show nothing."""
    hunt = ["--seed", seed, "-j", "1", "-n", "1000000", "--each", "--no-minimize", "--out", "t"]
    hunt += ["--bug", "none", "--set", SAFE[server], "--max-time", longest]
    said, seconds, cpu = ask("fuzz", SERVERS[server].split()[0], *hunt, folder=folder)
    first = said["found"]
    found = f"{first['fingerprint']}, seed {first['seed']}" if first else "nothing"
    if said.get("outcome", "error") == "error":
        found = why_not(said)
    counts = [f"{said.get('runs', 0)}", f"{said.get('steps', 0)}"]
    return [server, SAFE[server], *counts, f"{seconds:.0f}", f"{cpu:.0f}", found]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--only", nargs="*", metavar="NAME")
    parser.add_argument("--max-time", default="5m", help="of a hunt")
    parser.add_argument("--minimize", default="2m", metavar="MAX_TIME", help="of the minimizer")
    parser.add_argument("--seed", default="1")
    parser.add_argument("--safe", action="store_true")
    parser.add_argument("--csv", type=Path)
    given = parser.parse_args()
    rows, heads = [], SAFE_HEADS if given.safe else HEADS
    for server in given.only or (SAFE if given.safe else SERVERS):
        with tempfile.TemporaryDirectory() as folder:
            if given.safe:
                rows.append(safe_row(server, given.max_time, given.seed, folder))
            else:
                rows.append(row(server, given.max_time, given.minimize, given.seed, folder))
        print(*rows[-1], sep=" | ", file=sys.stderr, flush=True)
    table = Table(*heads)
    for one in rows:
        table.add_row(*one)
    Console().print(table)
    if given.csv:
        with given.csv.open("w", encoding="utf-8", newline="") as file:
            csv.writer(file, lineterminator="\n").writerows([heads, *rows])


if __name__ == "__main__":
    main()
