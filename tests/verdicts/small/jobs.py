"""A queue with leases, or its worker. The file `switches` has the lease and the worker's defects."""

import sys
import time

from base import load, serve
from wire import ask, connect

LEASE, *SWITCHES = load("switches")
jobs, charges = {}, []
stages = {"new": [], "paid": [], "done": charges}


def take():
    for job in [job for job, until in jobs.items() if until < time.monotonic()][:1]:
        jobs[job] = time.monotonic() + int(LEASE)
        return [job]


def add(job):
    jobs[job] = 0
    stages["new"].append(job)


def both(job):
    if jobs.pop(job, None) is not None:
        charges.append(job)


def pop(stage):
    return [stages[stage].pop(0)] if stages[stage] else []


def move(source, target):
    stages[target].extend(moved := pop(source))
    return moved


def handle(queue, job):
    if "repeats" in SWITCHES and int(job) % 2 == 0:  # The worker can die between these two.
        ask(queue, "charge", job)
        ask(queue, "finish", job)
    else:
        ask(queue, "both", job)


def charge(queue):
    if "charge" not in SWITCHES:
        return ask(queue, "move", "new", "paid")
    for job in (taken := ask(queue, "pop", "new")):
        ask(queue, "push", "paid", job)
    return taken


def ship(queue):
    if "ship" not in SWITCHES:
        return ask(queue, "move", "paid", "done")
    for job in (taken := ask(queue, "pop", "paid")):
        ask(queue, "push", "done", job)
    return taken


if "queue" in sys.argv:
    serve(
        {
            **{"add": add, "take": take, "both": both, "pop": pop, "move": move},
            "charge": charges.append,
            "finish": lambda job: [jobs.pop(job, None)],
            "push": lambda stage, job: stages[stage].append(job),
            "read": lambda: charges,
        }
    )
time.sleep(0.5)
queue = connect("db")
queue.settimeout(None)
while "stages" in SWITCHES:
    if not any([charge(queue), ship(queue)]):
        time.sleep(1)
while True:
    for job in ask(queue, "take") or time.sleep(1) or ():
        handle(queue, job)
