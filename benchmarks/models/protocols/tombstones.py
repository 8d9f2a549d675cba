"""Deletion in a Cassandra-style store: three replicas with hinted handoff, repair and tombstones.

A repair collects the cells of all replicas and streams them back. Replicas then purge the repaired
tombstones, and ignore cells that are as old. Both bugs are known ways in which such stores resurrect
deleted data: a hint that outlives a tombstone, and a failed repair that counts as a success.
"""

from typing import NamedTuple

import demi

from .switches import declare_bugs

REPLICAS = ("r1", "r2", "r3")


class Cell(NamedTuple):
    stamp: int  # a Lamport clock; of two cells with the same stamp, the tombstone wins
    deleted: bool
    key: str


class Mutation(NamedTuple):
    cell: Cell
    hinted: bool


class Stored(NamedTuple):
    cell: Cell


class Repair(NamedTuple):
    horizon: int  # The session covers the stamps up to this one.
    phase: str  # "validate", "stream" or "finish"
    cells: tuple[Cell, ...] = ()


class RepairReply(NamedTuple):
    horizon: int
    phase: str
    cells: tuple[Cell, ...]


class Replica(demi.Node):
    def __init__(self, immortal_hints: bool, partial_repair: bool) -> None:
        self.immortal_hints, self.partial_repair = immortal_hints, partial_repair
        self.unacknowledged: list[tuple[str, Cell]] = []
        self.session: Repair | None = None
        self.replies: dict[str, tuple[Cell, ...]] = {}

    def on_start(self, ctx: demi.Context) -> None:
        saved = ctx.durable.get("state", ({}, [], 0, 0, {}))  # Only the invariant reads `purged`.
        self.cells, self.hints, self.clock, self.horizon, self.purged = saved
        ctx.set_timer("handoff", 10.0)
        ctx.set_timer("repair", 20.0 + 5.0 * REPLICAS.index(ctx.name))

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name == "write_timeout":
            self.hints, self.unacknowledged = self.hints + self.unacknowledged, []
        elif name == "handoff":
            for replica, cell in self.hints:
                ctx.send(replica, Mutation(cell, hinted=True))
            ctx.set_timer("handoff", 10.0)
        elif name == "repair":
            if self.session is None:
                self.clock += 1
                self.begin(ctx, Repair(self.clock, "validate"))
            ctx.set_timer("repair", 20.0)
        elif self.session and self.partial_repair and self.session.phase == "stream":
            self.begin(ctx, Repair(self.session.horizon, "finish"))
        else:  # The repair has timed out.
            self.session = None
        self.save(ctx)

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        match msg:
            case ("request", str(key), bool(live)):
                self.clock += 1
                cell = Cell(self.clock, not live, key)
                self.store(cell)
                for peer in ctx.peers:
                    self.unacknowledged.append((peer, cell))
                    ctx.send(peer, Mutation(cell, hinted=False))
                ctx.set_timer("write_timeout", 2.0)
            case Mutation(cell, hinted):
                self.store(cell, expires=not (hinted and self.immortal_hints))
                ctx.send(sender, Stored(cell))
            case Stored(cell):
                self.unacknowledged = [w for w in self.unacknowledged if w != (sender, cell)]
                self.hints = [hint for hint in self.hints if hint != (sender, cell)]
            case Repair(horizon, "finish"):
                self.horizon = max(self.horizon, horizon)
                for cell in list(self.cells.values()):
                    if cell.deleted and cell.stamp <= horizon:
                        self.purged[cell.key] = self.cells.pop(cell.key)
            case Repair(horizon, phase, cells):
                self.clock = max(self.clock, horizon)
                for cell in cells:
                    self.store(cell)
                ctx.send(sender, RepairReply(horizon, phase, tuple(self.cells.values())))
            case RepairReply(horizon, phase) if self.session and self.session[:2] == msg[:2]:
                self.replies[sender] = msg.cells
                if len(self.replies) == len(REPLICAS) and phase == "validate":
                    merged = sorted({cell for cells in self.replies.values() for cell in cells})
                    self.begin(ctx, Repair(horizon, "stream", tuple(merged)))
                elif len(self.replies) == len(REPLICAS):
                    self.begin(ctx, Repair(horizon, "finish"))
        self.save(ctx)

    def store(self, cell: Cell, expires: bool = True) -> None:
        """Keep a cell, unless a newer one is there or a finished repair has covered its stamp."""
        self.clock = max(self.clock, cell.stamp)
        if cell.stamp > self.horizon or not expires:
            self.cells[cell.key] = max(cell, self.cells.get(cell.key, cell))

    def begin(self, ctx: demi.Context, phase: Repair) -> None:
        """Send the next phase of this replica's repair session to all replicas."""
        self.session, self.replies = phase, {}
        for replica in REPLICAS:
            ctx.send(replica, phase)
        ctx.set_timer("repair_timeout", 4.0)
        if phase.phase == "finish":
            self.session = None
            ctx.cancel_timer("repair_timeout")

    def save(self, ctx: demi.Context) -> None:
        ctx.durable["state"] = (self.cells, self.hints, self.clock, self.horizon, self.purged)


model = demi.actors(
    "tombstones",
    dict.fromkeys(REPLICAS, Replica),
    **declare_bugs(
        "deleted_stays_deleted",
        immortal_hints="a hint is applied although it is older than tombstones that have been purged",
        partial_repair="a repair whose streaming times out marks the data as repaired",
    ),
    faults={"crash": 0.4, "cut": 0.4},
    items=(20, 60),
    spacing=(0, 40),
    steps=1500,
)


@model.input(weight=2.0, key=["x", "y", "z"], live=[True, False])
def request(key: str, live: bool) -> tuple[str, str, bool]:
    return ("request", key, live)


@model.invariant
def deleted_stays_deleted(view: demi.View) -> str | None:
    """Once a replica has purged a tombstone, no replica has a value that it deleted."""
    for tombstone in (cell for node in view for cell in node.purged.values()):
        for node in view:
            cell = node.cells.get(tombstone.key)
            if cell and not cell.deleted and cell < tombstone:
                return f"{node.name} has {cell}, but {tombstone} has been purged"
    return None
