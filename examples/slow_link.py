"""A lock with a lease. Even with correct clocks and ordered timeouts, one slow link breaks it.

demi fuzz examples/slow_link.py                     # a delayed write overwrites a newer one
demi fuzz examples/slow_link.py --set fencing=true  # the store rejects stale writes: no violation
"""

import demi

LEASE = 5.0  # seconds


class Lock(demi.Node):
    """Grants the lock to one client at a time, for the duration of a lease."""

    def on_start(self, ctx):
        self.number = 0
        self.waiting = []
        self.held = False

    def on_message(self, ctx, sender, msg):
        self.waiting.append(sender)
        self.grant(ctx)

    def on_timer(self, ctx, name):
        self.held = False
        self.grant(ctx)

    def grant(self, ctx):
        if self.waiting and not self.held:
            self.held = True
            self.number += 1
            ctx.send(self.waiting.pop(0), self.number)
            ctx.set_timer("lease", LEASE)


class Client(demi.Node):
    """Writes once when it has the lock."""

    def on_message(self, ctx, sender, msg):
        if msg == "work":
            ctx.send("lock", "acquire")
        else:
            ctx.send("store", msg)


class Store(demi.Node):
    """Records the lease number of every write."""

    def __init__(self, fencing):
        self.fencing = fencing
        self.writes = []

    def on_message(self, ctx, sender, msg):
        if not self.fencing or not self.writes or msg > self.writes[-1]:
            self.writes.append(msg)


slow_link = demi.actors(
    "slow-link",
    {"lock": Lock, "ann": Client, "bob": Client, "store": Store},
    settings={"fencing": False, "timers": "ordered"},
    faults=["delay"],
    items=(2, 5),
)


@slow_link.input("ann", "bob")
def work():
    return "work"


@slow_link.invariant
def newest_write_stays(view):
    """No write under an older lease overwrites one under a newer lease."""
    writes = view["store"].writes if view["store"] else []
    if writes != sorted(writes):
        return f"the writes came under the leases {writes}"
