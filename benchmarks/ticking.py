"""Services in which time passes: a timer that comes again and again, and a bug that needs some of that time.

    python benchmarks/ticking.py [--seeds 5] [--service NAME ...]

For each service: events of the run that was found, events left, replays and seconds of CPU; medians, in
brackets the worst.  The file uses the public interface alone, so that a released demi runs it, too.

By hand, `jobs` takes 16 events: two jobs of one name are added, with requests, answers and ends of
connections; half a second passes; both workers ask, get theirs and end their connections; a second passes.
The shortest known run of one job that comes back has 46: the other worker asks nine times, and no time
passes while a message is on its way.  These are two bugs, with the same types of events.
`lease` takes 10: two locks (4), time passes, its renewal is delayed, time passes, one locks (3).  `pool`
takes 6: a query with its message and answer, time passes, a query, and the end of the connection.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import statistics
import time
from collections import deque
from pathlib import Path
from typing import NamedTuple

import demi

KEPT = Path(__file__).parent.parent / "build" / "ticking"
EVENTS_MIN = 150  # of an original
PORT = 9000
FRAMING = {PORT: demi.Lines()}


class Shown:
    """What a service shows: its fields."""


async def call(host, *said):
    """One request on a connection of its own."""
    reader, writer = await asyncio.open_connection(host, PORT)
    writer.write(json.dumps(said).encode() + b"\n")
    answer = json.loads(await reader.readline())
    writer.close()
    return answer


async def serve(handle):
    """Answer requests, each a line of JSON."""

    async def connected(reader, writer):
        while line := await reader.readline():
            writer.write(json.dumps(await handle(*json.loads(line))).encode() + b"\n")
        writer.close()

    await asyncio.start_server(connected, "0.0.0.0", PORT)


# ---- a web server that looks around ten times a second, as uvicorn does


async def web(host):
    state = host.state = Shown()
    state.ticks, state.users, state.orders, state.late = 0, [], [], 0
    ended, waiting = set(), set()

    async def end(user):
        await asyncio.sleep(20)
        ended.add(user)  # and it stays among the users

    async def handle(what, user):
        if what == "login" and user not in state.users:
            state.users.append(user)
            waiting.add(asyncio.create_task(end(user)))
        elif what == "order" and user in state.users:
            state.orders.append(user)
            state.late += user in ended
        return "ok"

    await serve(handle)
    while True:
        await asyncio.sleep(0.1)
        state.ticks += 1


sessions = demi.services(
    "sessions",
    {"web": web, "ann": None, "bob": None},
    framing=FRAMING,
    items=(8, 12),
    steps=1500,
    spacing=(0, 60),
)


@sessions.input("ann", "bob")
async def login(host):
    await call("web", "login", host.name)


@sessions.input("ann", "bob")
async def order(host):
    await call("web", "order", host.name)


@sessions.invariant
def no_late_order(view):
    """Nobody orders when the session is over."""
    return "web took an order of a session that had ended" if view["web"].late else None


# ---- a pool of connections with housekeeping; the database closes connections that are idle


async def database(host):
    state = host.state = Shown()
    state.queries = 0

    async def connected(reader, writer):
        while True:
            try:
                line = await asyncio.wait_for(reader.readline(), 15)
            except TimeoutError:
                break
            if not line:
                break
            state.queries += 1
            writer.write(b'"row"\n')
        writer.close()

    await asyncio.start_server(connected, "0.0.0.0", PORT)


async def app(host):
    state = host.state = Shown()
    state.free, state.rounds, state.lost = 0, 0, 0
    free = state._free = deque()
    while True:
        await asyncio.sleep(0.5)
        state.rounds += 1
        while len(free) > 3:
            free.popleft()[1].close()
        state.free = len(free)


pool = demi.services(
    "pool",
    {"database": database, "app": app},
    framing=FRAMING,
    items=(8, 12),
    steps=1000,
    spacing=(0, 40),
)


@pool.input("app")
async def query(host):
    free = host.state._free
    if free:
        reader, writer = free.popleft()
    else:
        reader, writer = await asyncio.open_connection("database", PORT)
    writer.write(b'"select"\n')
    if await reader.readline():
        free.append((reader, writer))
    else:
        host.state.lost += 1


@pool.invariant
def no_query_is_lost(view):
    """A query is answered."""
    return "app has lost a query" if view["app"].lost else None


# ---- a lock with a lease, and who renews it


async def locks(host):
    state = host.state = Shown()
    state.owner, state.until = "", 0.0

    async def handle(what, who):
        now = asyncio.get_running_loop().time()
        if state.owner in ("", who) or now > state.until:
            state.owner, state.until = who, round(now + 3, 3)
        return state.owner == who

    await serve(handle)


async def holder(host):
    state = host.state = Shown()
    state.holds = state.stopped = False
    while True:
        await asyncio.sleep(1)
        if state.holds:
            await call("locks", "renew", host.name)  # and what it says is not looked at


lease = demi.services(
    "lease",
    {"locks": locks, "one": holder, "two": holder},
    framing=FRAMING,
    items=(8, 12),
    steps=1000,
    spacing=(0, 40),
)
lease.fault("delay", "one", "locks", weight=0.5)
lease.fault("delay", "two", "locks", weight=0.5)


@lease.input("one", "two")
async def lock(host):
    host.state.holds = await call("locks", "lock", host.name)


@lease.invariant
def one_holder(view):
    """The lock has one holder."""
    return "one and two hold the lock" if view["one"].holds and view["two"].holds else None


# ---- a queue whose jobs come back when they take too long


async def broker(host):
    state = host.state = Shown()
    state.waiting, state.taken = [], []
    leases = set()

    async def back(job):
        await asyncio.sleep(5)
        if job in state.taken:
            state.taken.remove(job)
            state.waiting.append(job)

    async def handle(what, *job):
        if what == "add":
            state.waiting.append(list(job))
        elif what == "done" and list(job) in state.taken:
            state.taken.remove(list(job))
        elif what == "take" and state.waiting:
            state.taken.append(state.waiting.pop(0))
            leases.add(asyncio.create_task(back(state.taken[-1])))
            return state.taken[-1]
        return []

    await serve(handle)


async def worker(host):
    state = host.state = Shown()
    state.done = []
    while True:
        await asyncio.sleep(0.5)
        job = await call("broker", "take")
        if job:
            await asyncio.sleep(job[1])
            state.done.append(job[0])
            await call("broker", "done", *job)


jobs = demi.services(
    "jobs",
    {"broker": broker, "first": worker, "second": worker, "user": None},
    framing=FRAMING,
    items=(4, 8),
    steps=1500,
    spacing=(0, 60),
)


@jobs.input("user", name=["a", "b", "c", "d", "e", "f", "g", "h"], seconds=[1, 2, 7])
async def add(name, seconds):
    await call("broker", "add", name, seconds)


@jobs.invariant
def done_once(view):
    """No job is done by both workers."""
    both = set(view["first"].done) & set(view["second"].done)
    return f"first and second have done {min(both)}" if both else None


# ---- a cache that is swept, in front of a store


async def store(host):
    state = host.state = Shown()
    state.version = 0

    async def handle(what):
        state.version += what == "write"
        return state.version

    await serve(handle)


async def cache(host):
    state = host.state = Shown()
    state.version, state.sweeps, state.until = None, 0, 0.0
    now = asyncio.get_running_loop().time

    async def handle(what):
        if what == "write":
            written = await call("store", "write")
            state.version = None
            return written
        if state.version is None:
            state.version = await call("store", "read")
            state.until = round(now() + 10, 3)
        return state.version

    await serve(handle)
    while True:
        await asyncio.sleep(0.25)
        state.sweeps += 1
        if now() > state.until:
            state.version = None


async def client(host):
    state = host.state = Shown()
    state.wrote, state.stale = 0, False


prices = demi.services(
    "prices",
    {"store": store, "cache": cache, "ann": client, "bob": client},
    framing=FRAMING,
    items=(8, 12),
    steps=1000,
    spacing=(0, 40),
)


@prices.input("ann", "bob")
async def read(host):
    wrote = host.state.wrote
    host.state.stale |= await call("cache", "read") < wrote


@prices.input("ann", "bob")
async def write(host):
    host.state.wrote = await call("cache", "write")


@prices.invariant
def own_writes_are_read(view):
    """Who has written reads that, or something newer."""
    stale = [name for name in ("ann", "bob") if view[name] and view[name].stale]
    return f"{stale[0]} reads less than it wrote" if stale else None


SERVICES = {one.name: one for one in (sessions, pool, lease, jobs, prices)}


class Row(NamedTuple):
    """One minimization.  seconds: of CPU."""

    before: int
    after: int
    replays: int
    seconds: float
    events: tuple[str, ...]


def found(service: demi.Target, seed: int) -> demi.Run:
    """The first failing run in which enough time has passed."""
    for number in itertools.count(seed * 10_000):
        for one in demi.fuzz(service, runs=1, seed=number, minimize=False).violations:
            if len(one.run) >= EVENTS_MIN:
                return one.run
    raise AssertionError("there is always another run")


def measured(name: str, seed: int, kept: Path) -> Row:
    """Find a run, or take the one that is kept, and minimize it."""
    service, path = SERVICES[name], kept / f"{name}-{seed}.jsonl"
    if not path.exists():
        kept.mkdir(parents=True, exist_ok=True)
        found(service, seed).save(path)
    original = demi.load(path, service)
    replays = 0

    def tell(stage: str, count: int) -> None:
        nonlocal replays
        replays = count

    began = time.process_time()
    small = demi.minimize(original, service, progress=tell).minimized
    spent = time.process_time() - began
    assert small is not None  # all services repeat
    return Row(len(original), len(small), replays, spent, tuple(one.id for one in small.trace))


def main() -> None:
    """Print a line for each service."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=5, help="originals per service")
    parser.add_argument("--service", action="append", choices=list(SERVICES), help="default: all")
    parser.add_argument("--traces", type=Path, default=KEPT, help="where originals are kept")
    parser.add_argument("--show", action="store_true", help="print what is left")
    options = parser.parse_args()
    for name in options.service or SERVICES:
        rows = []
        for seed in range(options.seeds):
            rows.append(measured(name, seed, options.traces))
            if options.show:
                one = rows[-1]
                print(
                    f"  {seed}: {one.before} -> {one.after}, {one.replays} replays, {one.seconds:.1f} s"
                )
                print("    " + "\n    ".join(one.events), flush=True)
        columns = [
            f"{statistics.median(column):.4g} ({max(column):.4g})"
            for column in zip(*(row[:4] for row in rows), strict=True)
        ]
        print(
            f"{name}: {columns[0]} -> {columns[1]} events, {columns[2]} replays, {columns[3]} s",
            flush=True,
        )


if __name__ == "__main__":
    main()
