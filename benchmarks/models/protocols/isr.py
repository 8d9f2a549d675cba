"""Kafka's replication of one partition: a controller, three brokers and a set of in-sync replicas.

`committed` is the high watermark. The bugs are of two kinds known from Kafka: truncation to the high
watermark, and a high watermark that overtakes a replica whose admission to the set is in flight.
"""

from typing import NamedTuple

import demi

from .logs import CommitsAreFinal, Entry, Log, Write
from .switches import declare_bugs

BROKERS = ("b1", "b2", "b3")


class Metadata(NamedTuple):
    version: int = 0
    epoch: int = 0
    isr: tuple[str, ...] = BROKERS  # The first one leads.


class Heartbeat(NamedTuple):
    version: int
    joining: tuple[str, ...]  # the replicas that the leader asks to add to this version's set


class Fetch(NamedTuple):
    epoch: int
    offset: int
    last_epoch: int


class Records(NamedTuple):
    epoch: int
    offset: int
    keep: int  # less than the offset if the follower has diverged
    entries: Log
    committed: int


class Controller(demi.Node):
    def on_start(self, ctx: demi.Context) -> None:
        self.metadata = Metadata()
        for broker in BROKERS:
            ctx.set_timer(broker, 6.0)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        version, epoch, isr = self.metadata
        if name in isr and len(isr) > 1:  # The session of this broker has expired.
            others = tuple(broker for broker in isr if broker != name)
            self.publish(ctx, Metadata(version + 1, epoch + (name == isr[0]), others))

    def on_message(self, ctx: demi.Context, sender: str, msg: Heartbeat) -> None:
        ctx.set_timer(sender, 6.0)
        version, epoch, isr = self.metadata
        if msg.version < version:
            ctx.send(sender, self.metadata)
        elif msg.joining:
            self.publish(ctx, Metadata(version + 1, epoch, isr + msg.joining))

    def publish(self, ctx: demi.Context, metadata: Metadata) -> None:
        self.metadata = metadata
        for broker in BROKERS:
            ctx.send(broker, metadata)


class Broker(demi.Node):
    def __init__(self, watermark_truncation: bool, ignored_joiner: bool) -> None:
        self.watermark_truncation, self.ignored_joiner = watermark_truncation, ignored_joiner
        self.fetched: dict[str, int] = {}

    def on_start(self, ctx: demi.Context) -> None:
        saved = ctx.durable.get("state", ((), 0, Metadata(), ()))
        self.log, self.committed, self.metadata, self.joining = saved
        self.truncate(ctx)
        ctx.set_timer("heartbeat", 2.0)
        ctx.set_timer("fetch", 0.5)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        version, epoch, isr = self.metadata
        ctx.set_timer(name, 2.0 if name == "heartbeat" else 0.5)
        if name == "heartbeat":
            ctx.send("controller", Heartbeat(version, self.joining))
        elif isr[0] != ctx.name:
            ctx.send(isr[0], Fetch(epoch, len(self.log), self.log[-1].epoch if self.log else 0))

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        version, epoch, isr = self.metadata
        match msg:
            case Metadata() if msg.version > version:
                self.metadata, self.joining = msg, ()
                if msg.epoch > epoch:
                    self.fetched = {}
                    self.truncate(ctx)
            case Write(value) if isr[0] == ctx.name:
                self.log += (Entry(epoch, value),)
            case Write() if sender == "ext":  # The producer is redirected once.
                ctx.send(isr[0], msg)
            case Fetch() if msg.epoch == epoch:
                self.serve(ctx, sender, msg)
            case Records() if (msg.epoch, msg.offset) == (epoch, len(self.log)):
                self.log = self.log[: msg.keep] + msg.entries
                self.committed = max(self.committed, msg.committed)
        if self.metadata.isr[0] == ctx.name:
            awaited = self.metadata.isr[1:] + (() if self.ignored_joiner else self.joining)
            ends = [len(self.log), *(self.fetched.get(broker, 0) for broker in awaited)]
            self.committed = max(self.committed, min(ends))
        ctx.durable["state"] = (self.log, self.committed, self.metadata, self.joining)

    def serve(self, ctx: demi.Context, follower: str, fetch: Fetch) -> None:
        """Send a follower the entries that it lacks, or tell it where to truncate its log."""
        epoch, offset, last_epoch = fetch
        if offset > len(self.log) or (offset and self.log[offset - 1].epoch != last_epoch):
            keep = min(offset - 1, sum(entry.epoch <= last_epoch for entry in self.log))
            ctx.send(follower, Records(epoch, offset, keep, (), 0))
            return
        self.fetched[follower] = offset
        required = max(self.committed, sum(entry.epoch < epoch for entry in self.log))
        if offset >= required and follower not in self.metadata.isr + self.joining:
            self.joining += (follower,)
            ctx.send("controller", Heartbeat(self.metadata.version, self.joining))
        ctx.send(follower, Records(epoch, offset, offset, self.log[offset:], self.committed))

    def truncate(self, ctx: demi.Context) -> None:
        if self.watermark_truncation and self.metadata.isr[0] != ctx.name:
            self.log = self.log[: self.committed]


model = demi.actors(
    "isr",
    {"controller": Controller, **dict.fromkeys(BROKERS, Broker)},
    **declare_bugs(
        "commits_are_final",
        watermark_truncation="a broker that starts to follow truncates its log to its own high watermark",
        ignored_joiner="the leader commits without a replica that it has asked the controller to add",
    ),
    invariants=[CommitsAreFinal()],
    items=(20, 60),
    spacing=(0, 50),
    steps=2000,
)
model.fault("crash", *BROKERS, weight=0.3)
model.fault("cut", weight=0.2)


@model.input(*BROKERS, value=lambda draw: draw.number)
def write(value: int) -> Write:
    return Write(value)
