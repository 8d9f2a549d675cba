"""A log that is sent in batches, with a bug that only small batch sizes reveal.

demi fuzz examples/batches.py                   # a value larger than a batch never arrives
demi fuzz examples/batches.py --set batch=100   # nothing is found with the usual size
"""

import demi


class Writer(demi.Node):
    def __init__(self, batch: int) -> None:
        self.batch = batch
        self.written = 0
        self.waiting: list[int] = []

    def on_message(self, ctx: demi.Context, sender: str, size: int) -> None:
        self.written += 1
        self.waiting.append(size)
        ctx.set_timer("send", after=1.0)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        room, sent = self.batch, []
        while self.waiting and self.waiting[0] <= room:
            room -= self.waiting[0]
            sent.append(self.waiting.pop(0))
        if sent:
            ctx.send("reader", tuple(sent))
            ctx.set_timer("send", after=1.0)


class Reader(demi.Node):
    def __init__(self) -> None:
        self.read = 0

    def on_message(self, ctx: demi.Context, sender: str, values: tuple[int, ...]) -> None:
        self.read += len(values)


batches = demi.actors(
    "batches",
    {"writer": Writer, "reader": Reader},
    settings={"batch": 100},
    vary={"batch": [100, 30, 7]},
)


@batches.input("writer", size=range(1, 20))
def write(size: int) -> int:
    return size


@batches.eventually
def all_arrive(view: demi.View) -> str | None:
    missing = view["writer"].written - view["reader"].read
    return f"values that did not arrive: {missing}" if missing else None
