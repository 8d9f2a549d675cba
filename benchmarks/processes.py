"""Intercepted processes: whole runs with clients, and long ones of three etcd servers and of Redis.

    python benchmarks/processes.py [--steps 1500] [--hunt 20] [--runs 1000] [--beside PYTHON]

CPU seconds of demi and of the programs together; the ordinary schedule: the first message, else the first
timer.  A whole run starts a service and sends it four requests by curl from two clients; each has a seed of
its own, as in a hunt.  Go is needed for one of them.  --beside: the same with the demi of another Python, in
turns, as a machine may be busy.  --runs: what demi itself keeps after so many runs of the target `seats`,
each with new processes: memory, open files, children.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from hashlib import sha256
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from demi.core.events import External, Kind
from demi.core.target import Target, configure
from demi.interpose.processes.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.targets.etcd import target as etcd
from demi.targets.redis import target as redis
from demi.targets.seats import target as seats

UVICORN = """
async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"ok"})
"""
SQLITE = """
import sqlite3
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        with sqlite3.connect("orders.db") as orders:
            orders.execute("insert into orders values (1)")
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
        print("ordered", flush=True)

    def log_message(self, *args):
        pass

sqlite3.connect("orders.db").execute("create table orders(n)")
ThreadingHTTPServer(("", 8000), Handler).serve_forever(1000)
"""
GO = """
package main

import ("fmt"; "net/http")

func main() {
    n := 0
    http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
        n++
        fmt.Println("value", n)
        fmt.Fprintln(w, n)
    })
    panic(http.ListenAndServe(":8000", nil))
}
"""
REQUESTS = ("c1", "c2", "c1", "c2")
EVENTS = 30  # after a request, at most


def spent() -> float:
    """CPU seconds of this process and of the programs that it has ended."""
    return sum(os.times()[:4])


@contextmanager
def services() -> Iterator[dict[str, Server]]:
    """Name -> service."""
    python = sys.executable
    found = {
        "uvicorn": Server(
            [python, "-m", "uvicorn", "--host", "{server}", "--port", "8000", "hello:app"],
            files={"hello.py": UVICORN},
        ),
        "Python, SQLite": Server([python, "orders.py"], files={"orders.py": SQLITE}),
    }
    with tempfile.TemporaryDirectory(dir=Path.home()) as folder:
        if shutil.which("go"):
            (Path(folder) / "count.go").write_text(GO)
            subprocess.run(["go", "build", "count.go"], cwd=folder, check=True)
            found["Go"] = Server(f"{folder}/count")
        yield found


def hunt(server: Server, runs: int) -> tuple[float, str]:
    """CPU seconds of each run after the first, and a digest of all that happened in them."""
    world = ProcessWorld(
        {"server": server, "c1": Server(), "c2": Server()},
        inputs={"get": lambda args: "curl -s http://{server}:8000/"},
    )
    said, begin = sha256(), 0.0
    for seed in range(runs + 1):
        step = world.reset(seed)
        if seed == 1:
            begin = spent()
        said.update(repr(step.log).encode())
        for number, client in enumerate(REQUESTS):
            world.offer([External(Kind.INJECT, (client,), "get", nth=1 + number // 2)])
            for _ in range(EVENTS):
                event = next((one for one in world.enabled() if one[0] != Kind.TIMER), None)
                if event is None:
                    break
                step = world.take(event)
                said.update(repr((event, step.log, step.sent)).encode())
    world.close()
    return (spent() - begin) / runs, said.hexdigest()[:8]


def running(world: ProcessWorld) -> float:
    """CPU seconds that the programs have used which run now."""
    programs = [one.pid for host in world.kernel.hosts for one in host.processes]
    threads = [one for pid in programs for one in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(one.read_text().split()[0]) for one in threads) / 1e9


def long_run(target: Target, steps: int) -> dict[str, Any]:
    """Events, calls answered, CPU seconds of the boot and behind it, and a digest of what came in."""
    world = target.make(configure(target))
    assert isinstance(world, ProcessWorld)
    world.reset(0)
    world.reset(0)
    begin = spent()
    world.reset(0)  # the time of programs is known when they have ended: that of the boot before
    boot = spent() - begin
    begin, done = spent() + running(world), 0
    with getattr(world, "together", nullcontext)():  # as the scheduler does
        while done < steps and (events := world.enabled()):
            world.take(events[0])
            done += 1
    calls = world.kernel.traps
    said = sha256(repr((calls, world.now)).encode())
    for host in world.kernel.hosts:
        said.update(host.history())
    run = spent() + running(world) - begin
    world.close()
    return {
        "events": done, "calls": calls, "boot": boot, "run": run, "digest": said.hexdigest()[:8],
    }  # fmt: skip


def held() -> list[str]:
    """Memory in MB, open files, and children of this process."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    files = len(os.listdir("/proc/self/fd")) - 1
    return [f"{pages * 4096 / 1e6:.1f}", f"{files}", f"{len(children)}"]


def many(runs: int) -> Table:
    """What is held after 10 runs, and after all."""
    table = Table("after runs", "memory, MB", "open files", "children")
    world = seats.target.make(configure(seats.target))
    for number in range(1, runs + 1):
        world.reset(number)
        world.offer(seats.target.profile({}).prefix)  # type: ignore[arg-type]  # two inputs
        for _ in range(30):
            if world.enabled():
                world.take(world.enabled()[0])
        if number in (10, runs):
            table.add_row(f"{number}", *held())
    world.close()
    return table


def measure(runs: int, steps: int) -> dict[str, dict[str, Any]]:
    """Name of a system -> what it took, in milliseconds of a run or of 1,000 events."""
    found: dict[str, dict[str, Any]] = {}
    with services() as known:
        for name, server in known.items() if runs else ():
            seconds, said = hunt(server, runs)
            found[f"{name}, a run"] = {"ms": 1e3 * seconds, "digest": said}
    for builder in (etcd, redis) if steps else ():
        told = long_run(builder.target, steps)
        found[f"{builder.target.name}, 1,000 events"] = {
            "ms": 1e6 * told["run"] / told["events"],
            **told,
        }
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", type=int, default=1500)
    parser.add_argument("--hunt", type=int, default=20)
    parser.add_argument("--runs", type=int, default=0)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--beside", default="")
    parser.add_argument("--json", action="store_true")
    given = parser.parse_args()
    if given.json:
        print(json.dumps(measure(given.hunt, given.steps)))
        return
    variants = {
        "all": (sys.executable, {}),
        "no copies": (sys.executable, {"DEMI_COPIES": "0"}),
        "no machine code": (sys.executable, {"DEMI_MACHINE_CODE": "0"}),
    }
    if given.beside:
        variants["the other"] = given.beside, {}
    rounds: dict[str, list[dict[str, Any]]] = {name: [] for name in variants}
    for number in range(given.rounds):
        for name in [*variants][:: -1 if number % 2 else 1]:
            python, settings = variants[name]
            command = [python, __file__, "--json", f"--hunt={given.hunt}", f"--steps={given.steps}"]
            said = subprocess.run(
                command, check=True, stdout=subprocess.PIPE, env={**os.environ, **settings}
            ).stdout
            rounds[name].append(json.loads(said))
    table = Table("milliseconds", *variants)
    for system, one in rounds["all"][0].items():
        for name in ("no copies", "no machine code"):
            assert one["digest"] == rounds[name][0][system]["digest"], "the runs differ"
        took = [statistics.median(one[system]["ms"] for one in rounds[name]) for name in variants]
        table.add_row(system, *[f"{one:.0f}" for one in took])
    Console().print(table)
    if given.runs:
        Console().print(many(given.runs))


if __name__ == "__main__":
    main()
