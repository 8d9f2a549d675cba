"""ZooKeeper's atomic broadcast (Zab): discovery, synchronization and broadcast among three servers.

Any server that misses the leader's pings may propose an epoch. Both bugs are of a kind known from
ZooKeeper: the epochs on disk do not match what a server has promised or stored when it crashes.
"""

from typing import NamedTuple

import demi

from .logs import CommitsAreFinal, Entry, Log, Write
from .switches import declare_bugs


class NewEpoch(NamedTuple):
    epoch: int


class AckEpoch(NamedTuple):
    epoch: int
    history: tuple[int, int, Log]  # the current epoch, the length of the log, and the log


class NewLeader(NamedTuple):
    epoch: int
    log: Log


class Proposal(NamedTuple):
    epoch: int
    position: int
    entry: Entry


class Ack(NamedTuple):
    epoch: int
    length: int


class Commit(NamedTuple):  # also serves as the leader's ping
    epoch: int
    length: int


class Server(demi.Node):
    """A server. In an ensemble of three, it forms a quorum with any one peer."""

    def __init__(self, early_epoch: bool, lost_promise: bool) -> None:
        self.early_epoch, self.lost_promise = early_epoch, lost_promise
        self.role, self.leader, self.committed = "looking", "", 0

    def on_start(self, ctx: demi.Context) -> None:
        self.log: Log = ctx.durable.get("log", ())
        self.current: int = ctx.durable.get("current", 0)
        self.accepted: int = self.current if self.lost_promise else ctx.durable.get("accepted", 0)
        ctx.set_timer("election", ctx.random.uniform(2.0, 4.0))

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name == "election":
            self.promise(ctx, self.accepted + 1, ctx.name)
            self.broadcast(ctx, NewEpoch(self.accepted))
        elif name == "fsync" and self.role == "following":
            self.save(ctx)
            ctx.send(self.leader, Ack(self.accepted, len(self.log)))
        elif name == "ping" and self.role == "leading":
            self.broadcast(ctx, Commit(self.accepted, self.committed))
            ctx.set_timer("ping", 0.5)

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        following = self.role == "following" and sender == self.leader
        match msg:
            case Write(value) if self.role == "leading":
                self.log += (Entry(self.accepted, value),)
                self.save(ctx)
                self.broadcast(ctx, Proposal(self.accepted, len(self.log) - 1, self.log[-1]))
            case Write() if self.role == "following":
                ctx.send(self.leader, msg)
            case Commit(self.accepted, length) if following and length <= len(self.log):
                self.committed = max(self.committed, length)
                ctx.set_timer("election", ctx.random.uniform(2.0, 4.0))
            case NewEpoch(self.accepted):
                pass  # This epoch is promised to another server.
            case NewEpoch(epoch) | Commit(epoch) if epoch >= self.accepted:
                self.promise(ctx, epoch, sender)
                ctx.send(sender, AckEpoch(epoch, (self.current, len(self.log), self.log)))
            case AckEpoch(self.accepted, history) if self.leader == ctx.name:
                self.lead(ctx, history)
                ctx.send(sender, NewLeader(self.accepted, self.log))
            case NewLeader(self.accepted, log) if sender == self.leader:
                self.role, self.current, self.log = "following", self.accepted, log
                if self.early_epoch:
                    ctx.durable["current"] = self.current
                ctx.set_timer("fsync", 0.01)
            case Proposal(self.accepted, position, entry) if following:
                if position == len(self.log):
                    self.log += (entry,)
                    ctx.set_timer("fsync", 0.01)
                else:  # After a gap, the next ping starts another synchronization.
                    self.promise(ctx, self.accepted, sender)
            case Ack(self.accepted, length) if self.role == "leading" and length > self.committed:
                self.committed = length
                self.broadcast(ctx, Commit(self.accepted, length))

    def lead(self, ctx: demi.Context, history: tuple[int, int, Log]) -> None:
        """Establish the proposed epoch, with the newer of a follower's history and the own one."""
        if self.role != "leading":
            self.log = max(history, (self.current, len(self.log), self.log))[2]
            self.role, self.current = "leading", self.accepted
            self.save(ctx)
            ctx.cancel_timer("election")
            ctx.set_timer("ping", 0.5)

    def promise(self, ctx: demi.Context, epoch: int, leader: str) -> None:
        """Leave the present leader, and promise to ignore all epochs before this one."""
        self.role, self.accepted, self.leader = "looking", epoch, leader
        self.save(ctx)
        ctx.set_timer("election", ctx.random.uniform(2.0, 4.0))

    def save(self, ctx: demi.Context) -> None:
        ctx.durable.update(accepted=self.accepted, current=self.current, log=self.log)

    def broadcast(self, ctx: demi.Context, msg: object) -> None:
        for peer in ctx.peers:
            ctx.send(peer, msg)


model = demi.actors(
    "zab",
    dict.fromkeys(("s1", "s2", "s3"), Server),
    **declare_bugs(
        "commits_are_final",
        early_epoch="a follower stores the new epoch before the history that belongs to it",
        lost_promise="a restarted server forgets an epoch that it has accepted but not yet joined",
    ),
    invariants=[CommitsAreFinal()],
    faults={"crash": 0.3, "cut": 0.2},
    items=(20, 60),
    spacing=(0, 40),
    steps=1500,
)


@model.input(value=lambda draw: draw.number)
def write(value: int) -> Write:
    return Write(value)
