"""A Kafka-style consumer group: a broker that coordinates three consumers of four partitions.

The bugs are of two kinds known from Kafka: a consumer that keeps its partitions although it has missed
a generation, and a new owner that reads an offset while a commit of the previous owner is pending.
"""

from typing import NamedTuple

import demi

from .switches import declare_bugs

CONSUMERS = ("c1", "c2", "c3")
PARTITIONS = range(4)


class Heartbeat(NamedTuple):
    generation: int
    joining: bool


class Assignment(NamedTuple):
    generation: int
    partitions: tuple[int, ...]


class Fetch(NamedTuple):
    generation: int
    positions: dict[int, int | None]  # None asks for the committed offset.


class Fetched(NamedTuple):
    generation: int
    positions: dict[int, int]  # where the consumer is once it has processed this response


class Commit(NamedTuple):
    generation: int
    positions: dict[int, int]


class Broker(demi.Node):
    def __init__(self, unstable_offsets: bool) -> None:
        self.unstable_offsets = unstable_offsets
        self.members: list[str] = []
        self.joined: list[str] = []
        self.pending: dict[int, int] = {}  # accepted commits that are not yet durable
        self.rebalancing = True

    def on_start(self, ctx: demi.Context) -> None:
        self.generation: int = ctx.durable.get("generation", 0)
        self.ends: list[int] = ctx.durable.get("ends", [0] * len(PARTITIONS))
        self.offsets: dict[int, int] = ctx.durable.get("offsets", dict.fromkeys(PARTITIONS, 0))

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name == "flush":
            ctx.durable["offsets"] = self.offsets = self.offsets | self.pending
            self.pending = {}
        elif name == "rebalance":  # Members that have not joined again are left out.
            ctx.durable["generation"] = self.generation = self.generation + 1
            self.members, self.joined, self.rebalancing = sorted(self.joined), [], False
            for index, member in enumerate(self.members):
                share = tuple(PARTITIONS[index :: len(self.members)])
                ctx.send(member, Assignment(self.generation, share))
        elif name in self.members:  # The session of this member has expired.
            self.members.remove(name)
            self.rebalancing = True

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        match msg:
            case ("produce", int(partition), int(records)):
                self.ends[partition] += records
                ctx.durable["ends"] = self.ends
            case Heartbeat(generation, joining):
                ctx.set_timer(sender, 10.0)
                if joining and sender not in self.joined:
                    if not self.joined:
                        ctx.set_timer("rebalance", 3.0)
                    self.joined.append(sender)
                    self.rebalancing = True
                elif not joining and (self.rebalancing or generation != self.generation):
                    ctx.send(sender, "rejoin")
            case Fetch(self.generation, positions) if sender in self.members:
                reached = {}
                for partition, position in positions.items():
                    if position is None:
                        if self.unstable_offsets or partition not in self.pending:
                            reached[partition] = self.offsets[partition]
                    elif position < self.ends[partition]:
                        reached[partition] = position + 1
                ctx.send(sender, Fetched(self.generation, reached))
            case Commit(self.generation, positions) if sender in self.members:
                self.pending |= positions
                ctx.set_timer("flush", 0.05)


class Consumer(demi.Node):
    def __init__(self, stale_ownership: bool) -> None:
        self.stale_ownership = stale_ownership
        self.generation, self.joining = 0, True
        self.positions: dict[int, int | None] = {}

    def on_start(self, ctx: demi.Context) -> None:
        ctx.set_timer("heartbeat", 1.0)
        ctx.set_timer("poll", 0.5)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        ctx.set_timer(name, 1.0 if name == "heartbeat" else 0.5)
        if name == "heartbeat":
            ctx.send("broker", Heartbeat(self.generation, self.joining))
        elif self.positions:
            ctx.send("broker", Fetch(self.generation, dict(self.positions)))

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        match msg:
            case "rejoin" if not self.joining:
                self.joining = True
                ctx.send("broker", Heartbeat(self.generation, joining=True))
            case Assignment(generation, partitions):
                continuous = generation == self.generation + 1 or self.stale_ownership
                kept = self.positions if continuous else {}
                self.positions = {partition: kept.get(partition) for partition in partitions}
                self.generation, self.joining = generation, False
            case Fetched(self.generation, positions):
                processed = {}
                for partition, position in positions.items():
                    if self.positions[partition] == position - 1:
                        self.positions[partition] = processed[partition] = position
                    elif self.positions[partition] is None:
                        self.positions[partition] = position
                if processed:
                    ctx.send("broker", Commit(self.generation, processed))


model = demi.actors(
    "rebalance",
    {"broker": Broker, **dict.fromkeys(CONSUMERS, Consumer)},
    **declare_bugs(
        "offsets_advance",
        stale_ownership="a consumer that has missed a generation resumes from its old positions",
        unstable_offsets="the broker hands out a committed offset while a newer commit is pending",
    ),
    faults={"crash": 0.3, "cut": 0.2},
    items=(20, 60),
    spacing=(0, 50),
    steps=2000,
)


@model.input("broker", partition=PARTITIONS, records=range(1, 6))
def produce(partition: int, records: int) -> tuple[str, int, int]:
    return ("produce", partition, records)


@model.transition(restarts=True)
def offsets_advance(before: demi.NodeView, now: demi.NodeView) -> str | None:
    """The committed offset of a partition never decreases."""
    if now.name == "broker" and any(now.offsets[key] < before.offsets[key] for key in PARTITIONS):
        return f"the committed offsets went from {before.offsets} to {now.offsets}"
    return None
