"""Flink-style distributed snapshots: a manager, two sources and two counters that align barriers.

After a failure, the manager restarts all tasks from the latest complete checkpoint. The bugs are of two
kinds known from such systems: the alignment of an abandoned checkpoint leaks into the next one, and a
checkpoint completes while the job is being restored.
"""

from typing import NamedTuple

import demi

from .switches import declare_bugs

SOURCES, COUNTERS = ("source1", "source2"), ("counter1", "counter2")
TASKS = SOURCES + COUNTERS


class Heartbeat(NamedTuple):
    attempt: int
    running: bool


class Deploy(NamedTuple):
    attempt: int
    total: int


class Trigger(NamedTuple):
    attempt: int
    checkpoint: int


class Element(NamedTuple):
    attempt: int
    sequence: int  # A gap stands for a broken connection.
    barrier: int  # the number of a checkpoint, or 0 for a record


class Snapshot(NamedTuple):
    checkpoint: int
    total: int


class Manager(demi.Node):
    def __init__(self, late_checkpoint: bool) -> None:
        self.late_checkpoint = late_checkpoint
        self.attempt, self.checkpoint = 1, 0
        self.running: set[str] = set()
        self.heard: set[str] = set()
        self.pending: dict[str, int] | None = None
        self.complete = dict.fromkeys(TASKS, 0)

    def on_start(self, ctx: demi.Context) -> None:
        ctx.set_timer("checkpoint", 5.0)
        ctx.set_timer("liveness", 10.0)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        ctx.set_timer(name, 5.0 if name == "checkpoint" else 10.0)
        if name == "liveness":
            if self.running - self.heard:
                self.restart_job()
            self.heard = set()
        elif len(self.running) == len(TASKS):  # A checkpoint that is still pending expires.
            self.checkpoint, self.pending = self.checkpoint + 1, {}
            for source in SOURCES:
                ctx.send(source, Trigger(self.attempt, self.checkpoint))

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        self.heard.add(sender)
        match msg:
            case Heartbeat(self.attempt, running=True):
                self.running.add(sender)
            case Heartbeat(self.attempt, running=False):
                self.restart_job()
            case Heartbeat() if sender in COUNTERS or self.running.issuperset(COUNTERS):
                ctx.send(sender, Deploy(self.attempt, self.complete[sender]))
            case Snapshot(self.checkpoint, total) if self.pending is not None:
                self.pending[sender] = total
                if len(self.pending) == len(TASKS):
                    self.complete, self.pending = self.pending, None

    def restart_job(self) -> None:
        self.attempt, self.running = self.attempt + 1, set()
        if not self.late_checkpoint:
            self.pending = None


class Task(demi.Node):
    """A source, whose `total` is its offset in a durable queue, or a counter of the records."""

    def __init__(self, leaked_alignment: bool) -> None:
        self.leaked_alignment = leaked_alignment
        self.running, self.total, self.checkpoint = False, 0, 0
        self.sequences = dict.fromkeys(TASKS, 0)
        self.blocked: dict[str, list[int]] = {}  # what has arrived behind each source's barrier

    def on_start(self, ctx: demi.Context) -> None:
        self.attempt: int = ctx.durable.get("attempt", 0)
        self.on_timer(ctx, "heartbeat")

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        ctx.send("manager", Heartbeat(self.attempt, self.running))
        ctx.set_timer("heartbeat", 1.0)

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        match msg:
            case "append":
                ctx.durable["queued"] = ctx.durable.get("queued", 0) + 1
            case Deploy(attempt, total) if attempt > self.attempt:
                ctx.durable["attempt"] = self.attempt = attempt
                self.running, self.total, self.blocked = True, total, {}
                self.sequences = dict.fromkeys(TASKS, 0)
                self.on_timer(ctx, "heartbeat")
            case Trigger(self.attempt, checkpoint) if self.running:
                for counter in COUNTERS:
                    self.emit(ctx, counter, checkpoint)
                ctx.send("manager", Snapshot(checkpoint, self.total))
            case Element(self.attempt, sequence, barrier) if self.running:
                self.running = sequence == self.sequences[sender]
                self.sequences[sender] += 1
                if self.running:
                    self.consume(ctx, sender, barrier)
        while self.running and ctx.name in SOURCES and self.total < ctx.durable.get("queued", 0):
            self.emit(ctx, COUNTERS[self.total % len(COUNTERS)], 0)
            self.total += 1

    def emit(self, ctx: demi.Context, counter: str, barrier: int) -> None:
        ctx.send(counter, Element(self.attempt, self.sequences[counter], barrier))
        self.sequences[counter] += 1

    def consume(self, ctx: demi.Context, source: str, barrier: int) -> None:
        """Count a record or align a barrier, unless the source is blocked by an earlier barrier."""
        released: dict[str, list[int]] = {}
        if source in self.blocked:
            self.blocked[source].append(barrier)
        elif not barrier:
            self.total += 1
        elif barrier > self.checkpoint or (barrier == self.checkpoint and self.blocked):
            if barrier > self.checkpoint and not self.leaked_alignment:
                released, self.blocked = self.blocked, {}
            self.checkpoint, self.blocked[source] = barrier, []
            if len(self.blocked) == len(SOURCES):
                ctx.send("manager", Snapshot(barrier, self.total))
                released, self.blocked = self.blocked, {}
        for channel, elements in released.items():
            for element in elements:
                self.consume(ctx, channel, element)


model = demi.actors(
    "checkpoints",
    {"manager": Manager, **dict.fromkeys(TASKS, Task)},
    **declare_bugs(
        "checkpoints_are_consistent",
        leaked_alignment="the barrier of an abandoned checkpoint counts towards the next one",
        late_checkpoint="a restart of the job does not abort the pending checkpoint",
    ),
    items=(20, 60),
    spacing=(0, 50),
    steps=2000,
)
model.fault("crash", *TASKS, weight=0.2)
model.fault("cut", weight=0.2)


@model.input(*SOURCES)
def append() -> str:
    return "append"


@model.invariant
def checkpoints_are_consistent(view: demi.View) -> str | None:
    """In a complete checkpoint, the counters have counted exactly what the sources have emitted."""
    totals = view["manager"].complete
    emitted, counted = (sum(totals[task] for task in tasks) for tasks in (SOURCES, COUNTERS))
    return f"{emitted} records are emitted, {counted} counted" if emitted != counted else None
