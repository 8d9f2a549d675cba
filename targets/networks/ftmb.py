"""A NAT that survives the failure of its machine: the backup gives every flow the port that it had before.

    demi fuzz ftmb --bug early-release
    demi explore ftmb --any-order               two packets, a snapshot and a takeover, in every order

A packet may leave only when all that decided its fate is in a log, so a backup that replays
the log in the same order comes to the same answers (output commit).

After Sherry et al., "Rollback-recovery for middleboxes", SIGCOMM'15.  Two threads of the master share one
table, which gives ports in the order of first use.  Each access writes a record of its turn; the output holds
a packet until the records that it depends on are there, by a vector clock over the threads.  The master
sends snapshots to the backup, which replays only what came after the last one; when to take one is an input,
so a search tries every period.

Not here: a second failure, and packets that a snapshot contains and that had not left, which are lost.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from demi.authoring.faults import input as put
from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

THREADS = 2
FIRST_PORT = 1
Clock = tuple[int, ...]
"""For each thread, how many of its records."""


class Packet(NamedTuple):
    """The number-th packet that came in."""

    number: int
    flow: str


class Record(NamedTuple):
    """A thread's nth access of the table was the turn-th of all, for that packet."""

    thread: int
    nth: int
    turn: int
    packet: int


class Out(NamedTuple):
    """A packet on its way out.  needs: records that must be in the log first."""

    packet: Packet
    port: int
    thread: int
    needs: Clock


class Snapshot(NamedTuple):
    """The table after these packets, which are listed by number in the order of their turns."""

    packets: tuple[int, ...] = ()
    ports: tuple[tuple[str, int], ...] = ()


class Ask(NamedTuple):
    """The backup takes over, and needs what the loggers have."""


class Kept(NamedTuple):
    """The answer of a logger: packets, or records."""

    items: tuple[Any, ...]


class Table:
    """The ports of flows, in the order of first use."""

    def __init__(self) -> None:
        self.ports: dict[str, int] = {}

    def port(self, flow: str) -> int:
        return self.ports.setdefault(flow, len(self.ports) + FIRST_PORT)


class Input(Node):
    """Numbers packets, keeps them, and hands them to whoever is in charge."""

    def __init__(self) -> None:
        self.kept: tuple[Packet, ...] = ()
        self.to = "master"

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if isinstance(msg, Ask):
            self.to = sender
            ctx.send(sender, Kept(self.kept))
            return
        packet = Packet(len(self.kept), msg)
        self.kept = (*self.kept, packet)
        ctx.send(self.to, packet)


class Master(Node):
    """merges: does a thread learn what the last one to use the table depended on?

    at_once: do the threads wait while a snapshot is taken?
    """

    def __init__(self, merges: bool, at_once: bool) -> None:
        self.merges, self.at_once = merges, at_once
        self.table = Table()
        self.turns: tuple[int, ...] = ()  # the packet of each
        self.copied: tuple[tuple[str, int], ...] = ()
        self.clocks = [(0,) * THREADS] * THREADS
        self.last: Clock = (0,) * THREADS  # of the last access

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if isinstance(msg, Snapshot):
            self.snapshot(ctx)
            return
        thread = msg.number % THREADS
        clock = list(self.clocks[thread])
        if self.merges:
            clock = [max(mine, its) for mine, its in zip(clock, self.last, strict=True)]
        clock[thread] += 1
        self.clocks[thread] = self.last = tuple(clock)
        ctx.send("output", Record(thread, clock[thread], len(self.turns), msg.number))
        ctx.send("output", Out(msg, self.table.port(msg.flow), thread, self.last))
        self.turns = (*self.turns, msg.number)

    def snapshot(self, ctx: Context) -> None:
        """The table, and then which packets it contains."""
        self.copied = tuple(self.table.ports.items())
        if self.at_once:
            self.on_timer(ctx, "copied")
        else:
            ctx.set_timer("copied", after=0.1)

    def on_timer(self, ctx: Context, name: str) -> None:
        ctx.send("backup", Snapshot(self.turns, self.copied))


class Output(Node):
    """Releases packets.  waits: for all records, for those of the packet's own thread, or for none."""

    def __init__(self, waits: str) -> None:
        self.waits = waits
        self.records: frozenset[Record] = frozenset()
        self.held: frozenset[Out] = frozenset()
        self.released: frozenset[tuple[str, int]] = frozenset()
        self.hears = "master"

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if isinstance(msg, Ask):
            self.hears, self.held = sender, frozenset()  # what the old master still says is ignored
            ctx.send(sender, Kept(tuple(sorted(self.records))))
        elif sender == self.hears and isinstance(msg, Record):
            self.records |= {msg}
        elif sender == self.hears:
            self.held |= {msg}
        ready = {out for out in self.held if self.ready(out)}
        self.held -= ready
        self.released |= {(out.packet.flow, out.port) for out in ready}

    def ready(self, out: Out) -> bool:
        """Is everything in the log that the packet depends on?"""
        known = [{one.nth for one in self.records if one.thread == t} for t in range(THREADS)]
        threads = {"all": range(THREADS), "own": (out.thread,), "none": ()}[self.waits]
        return all(known[t] >= set(range(1, out.needs[t] + 1)) for t in threads)


class Backup(Node):
    """in_turn: does it replay packets in the order in which they used the table?"""

    def __init__(self, in_turn: bool) -> None:
        self.in_turn = in_turn
        self.table = Table()
        self.snapshot = Snapshot()
        self.got: dict[str, tuple[Any, ...]] = {}
        self.early: tuple[Packet, ...] = ()
        self.asked = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if isinstance(msg, Ask):
            if not self.asked:  # one failure: it takes over once
                self.asked = True
                ctx.send("input", msg)
                ctx.send("output", msg)
        elif isinstance(msg, Snapshot):
            if not self.asked and len(msg.packets) > len(self.snapshot.packets):
                self.snapshot = msg
        elif isinstance(msg, Packet) and len(self.got) < 2:
            self.early = (*self.early, msg)
        elif isinstance(msg, Packet):
            self.forward(ctx, msg)
        else:
            self.got = {**self.got, sender: msg.items}
            if len(self.got) == 2:
                self.recover(ctx)

    def recover(self, ctx: Context) -> None:
        """Replay by turns from the snapshot to the first gap, then go on with the rest as it came."""
        self.table.ports = dict(self.snapshot.ports)
        known = self.snapshot.packets
        packets = {one.number: one for one in self.got["input"] if one.number not in known}
        turns = {one.turn: one.packet for one in self.got["output"]} if self.in_turn else {}
        turn = len(known)
        while turn in turns:
            self.forward(ctx, packets.pop(turns[turn]))
            turn += 1
        for packet in (*packets.values(), *self.early):
            self.forward(ctx, packet)

    def forward(self, ctx: Context, packet: Packet) -> None:
        none = (0,) * THREADS
        ctx.send("output", Out(packet, self.table.port(packet.flow), 0, none))


ftmb = actors(
    "ftmb",
    {"input": Input, "master": Master, "output": Output, "backup": Backup},
    network="bag",
    settings={"merges": True, "waits": "all", "in_turn": True, "at_once": True},
    allowed={"waits": ["all", "own", "none"]},
    bugs=[
        Bug("early-release", "packets leave before anything is logged", {"waits": "none"}, "same_port"),
        Bug("replay-order", "the backup replays packets as they arrived", {"in_turn": False}, "same_port"),
        Bug("own-thread-only", "packets wait for records of their own thread", {"waits": "own"}, "same_port"),
        Bug("missing-dependency", "a thread forgets what the other one did", {"merges": False}, "same_port"),
        Bug("snapshot-torn", "threads go on while a snapshot is taken", {"at_once": False}, "same_port"),
    ],
    prefix=[
        put("master", "snapshot"),
        put("input", "packet", {"flow": "a"}),
        put("input", "packet", {"flow": "b"}),
        put("backup", "takeover"),
    ],
    items=(0, 2),
    steps=100,
)  # fmt: skip


@ftmb.input("input", flow=["a", "b", "c", "d"])
def packet(flow: str) -> str:
    return flow


@ftmb.input("master", weight=0.2)
def snapshot() -> Snapshot:
    return Snapshot()


@ftmb.input("backup", weight=0.2)
def takeover() -> Ask:
    return Ask()


@ftmb.invariant
def same_port(view: View) -> str | None:
    """A flow leaves by one port, and a port is that of one flow."""
    released = sorted(view["output"].released)
    for flow, port in released:
        for other, its in released:
            if (flow == other) != (port == its):
                return f"flow {flow} left by port {port}, flow {other} by port {its}"
    return None
