"""Takes orders from the queue and has their parcels sent.  A report is made in its turn, as an order is.

With the argument `careful` an order stays in Redis until its parcel is sent, in a list of its own, which the
next worker puts back.
"""

import sys

from services import call, redis

careful = "careful" in sys.argv


def handle(task: str) -> None:
    """Process a task from the queue: produce a report, or ship an order."""
    if task.startswith("report"):
        redis("LPUSH", task, call("GET", "shipping", "/parcels"))
    else:
        call("GET", "accounts", "/address")
        call("POST", "shipping", f"/parcels/{task}")


while careful and redis("LMOVE", "taken", "waiting", "LEFT", "RIGHT"):
    pass
while True:
    if careful:
        task = redis("BLMOVE", "waiting", "taken", "RIGHT", "LEFT", "0")
        handle(task)
        redis("LREM", "taken", "1", task)
    else:
        handle(redis("BRPOP", "waiting", "0")[1])
