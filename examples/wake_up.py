"""A queue and a worker that sleeps when it is idle, with a lost wake-up.

demi fuzz examples/wake_up.py                         # an item waits forever
demi explore examples/wake_up.py --set look_again=true  # the queue rechecks: no violation
"""

import demi


class Queue(demi.Node):
    def __init__(self, look_again: bool) -> None:
        self.look_again = look_again
        self.items = 0
        self.asleep = False

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "put":
            self.items += 1
        elif msg == "sleep":
            self.asleep = True
            if not self.look_again:  # items added while this message was in flight wake nobody
                return
        elif self.items:
            self.items -= 1
            ctx.send(sender, "item")
            return
        else:
            ctx.send(sender, "empty")
            return
        if self.asleep and self.items:
            self.asleep = False
            ctx.send("worker", "wake")


class Worker(demi.Node):
    def __init__(self) -> None:
        self.done = 0

    def on_start(self, ctx: demi.Context) -> None:
        ctx.send("queue", "get")

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        self.done += msg == "item"
        ctx.send("queue", "sleep" if msg == "empty" else "get")


NODES = {"queue": Queue, "worker": Worker}
wake_up = demi.actors("wake_up", NODES, settings={"look_again": False}, items=(1, 3))


@wake_up.input("queue")
def put() -> str:
    return "put"


@wake_up.leads_to(lambda view: view["queue"].items > 0)
def done(view: demi.View) -> str | None:
    """Whenever there are items, the worker eventually processes all of them."""
    items = view["queue"].items
    return f"{items} in the queue" if items else None
