"""Streams in small batches whose tasks are placed beforehand: reducers wait for mappers, not for the driver.

    demi fuzz drizzle --bug late-registration

If the driver places the tasks of several batches at once, workers must tell one another when
data is there, and all that the driver used to know (who waits, where, for what) becomes a race.

After Venkataraman et al., "Drizzle: fast and adaptable stream processing at scale", SOSP'17.  Each batch
has one task for each half of its records, and one that adds them up.  A worker may fail; its tasks are placed
anew, and it is told to stop, as it may be slow only.  Left out: state that outlives a batch, and failures of
the driver.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

WORKERS = ("w1", "w2", "w3")
BATCHES = range(2)  # of one group
HALVES = {0: 1, 1: 10}  # half -> what its records add up to
WHOLE = sum(HALVES.values())


class Map(NamedTuple):
    """A map task: read half of a batch, and send it to the reducer `to`."""

    batch: int
    half: int
    to: str


class Reduce(NamedTuple):
    """A reduce task: sum a batch once both halves have arrived."""

    batch: int


class Data(NamedTuple):
    """A mapper's output: one half of a batch."""

    batch: int
    half: int


class Moved(NamedTuple):
    """A notice that the reducer of a batch has moved to the worker `to`."""

    batch: int
    to: str


class Total(NamedTuple):
    """A reducer's result for a batch."""

    batch: int
    sum: int


class Driver(Node):
    """The driver, which places tasks in advance.

    Attributes:
        places: The worker of each (batch, half), or of (batch, None) for the reducer.
        tells: Whether mappers are told when a reducer moves.
    """

    def __init__(self, tells: bool) -> None:
        self.tells = tells
        self.live: tuple[str, ...] = WORKERS
        self.places: dict[tuple[int, int | None], str] = {}
        self.totals: dict[int, int] = {}

    def on_start(self, ctx: Context) -> None:
        """Place the map and reduce tasks of all batches."""
        for batch in BATCHES:
            self.places[batch, None] = WORKERS[2 - batch]
            ctx.send(WORKERS[2 - batch], Reduce(batch))
            for half in HALVES:
                self.place(ctx, batch, half, WORKERS[half])

    def place(self, ctx: Context, batch: int, half: int, worker: str) -> None:
        """Assign the map task for half of a batch to a worker."""
        self.places[batch, half] = worker
        ctx.send(worker, Map(batch, half, self.places[batch, None]))

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Record a batch's total, or give up a worker and reassign its tasks."""
        if isinstance(msg, Total):
            self.totals.setdefault(msg.batch, msg.sum)
        elif msg in self.live and len(self.live) > 1:
            self.live = tuple([worker for worker in self.live if worker != msg])
            ctx.send(msg, "stop")
            for batch in BATCHES:
                if batch not in self.totals:
                    self.again(ctx, batch, msg)

    def again(self, ctx: Context, batch: int, lost: str) -> None:
        """Reassign a lost worker's tasks of a batch to the first remaining worker."""
        other = self.live[0]
        if self.places[batch, None] == lost:
            self.places[batch, None] = other
            ctx.send(other, Reduce(batch))
            for worker in self.live if self.tells else ():
                ctx.send(worker, Moved(batch, other))
        for half in HALVES:
            if self.places[batch, half] == lost:
                self.place(ctx, batch, half, other)


class Worker(Node):
    """A worker that runs map and reduce tasks.

    Attributes:
        keeps: Whether it buffers data that arrives before its reduce task.
        counts: Whether it counts arrivals rather than distinct halves.
    """

    def __init__(self, keeps: bool, counts: bool) -> None:
        self.keeps, self.counts = keeps, counts
        self.waits: tuple[int, ...] = ()
        self.read: tuple[tuple[int, int], ...] = ()
        self.got: tuple[Data, ...] = ()
        self.stopped = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Run a task, take a mapper's data, resend data to a moved reducer, or stop."""
        if msg == "stop" or self.stopped:
            self.stopped = True
        elif isinstance(msg, Map):
            self.read = (*self.read, (msg.batch, msg.half))
            ctx.send(msg.to, Data(msg.batch, msg.half))
        elif isinstance(msg, Moved):
            for batch, half in self.read:
                if batch == msg.batch:
                    ctx.send(msg.to, Data(batch, half))
        elif isinstance(msg, Reduce):
            self.waits = (*self.waits, msg.batch)
            self.add_up(ctx, msg.batch)
        elif self.keeps or msg.batch in self.waits:
            self.got = (*self.got, msg)
            self.add_up(ctx, msg.batch)

    def add_up(self, ctx: Context, batch: int) -> None:
        """Send a batch's total to the driver, if its reduce task and both halves are here."""
        data = [received for received in self.got if received.batch == batch]
        if not self.counts:
            data = list(dict.fromkeys(data))
        if batch in self.waits and len(data) >= len(HALVES):
            self.waits = tuple([other for other in self.waits if other != batch])
            ctx.send("driver", Total(batch, sum(HALVES[part.half] for part in data)))


drizzle = actors(
    "drizzle",
    {"driver": Driver, **dict.fromkeys(WORKERS, Worker)},
    settings={"keeps": True, "counts": False, "tells": True},
    bugs=[
        Bug(
            "late-registration",
            "data that comes before its task is dropped",
            {"keeps": False},
            "done",
        ),
        Bug(
            "stale-location",
            "mappers are not told that a reducer has moved",
            {"tells": False},
            "done",
        ),
        Bug(
            "double-activation", "a half that comes twice counts as both", {"counts": True}, "exact"
        ),
    ],
    items=(0, 1),
)


@drizzle.input("driver", worker=list(WORKERS))
def lost(worker: str) -> str:
    """Make the driver consider a worker lost."""
    return worker


@drizzle.invariant
def exact(view: View) -> str | None:
    """Every record of a batch is counted once."""
    for batch, total in sorted(view["driver"].totals.items()):
        if total != WHOLE:
            return f"batch {batch} adds up to {total} in place of {WHOLE}"
    return None


@drizzle.quiescence
def done(view: View) -> str | None:
    """Every batch is done in the end."""
    left = [batch for batch in BATCHES if batch not in view["driver"].totals]
    return f"batch {left[0]} is not done" if left else None
