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
"""A vector clock: the number of log records of each thread."""


class Packet(NamedTuple):
    """An incoming packet, numbered in order of arrival."""

    number: int
    flow: str


class Record(NamedTuple):
    """A log record: the `nth` table access of a thread, which was access `turn` overall, for `packet`."""

    thread: int
    nth: int
    turn: int
    packet: int


class Out(NamedTuple):
    """An outgoing packet. `needs` is the vector clock of records that must be logged before its release."""

    packet: Packet
    port: int
    thread: int
    needs: Clock


class Snapshot(NamedTuple):
    """A snapshot of the NAT table, with the numbers of the packets that it includes, in access order."""

    packets: tuple[int, ...] = ()
    ports: tuple[tuple[str, int], ...] = ()


class Ask(NamedTuple):
    """The backup's request for the loggers' contents, when it takes over."""


class Kept(NamedTuple):
    """A logger's response to the backup: its packets or its records."""

    items: tuple[Any, ...]


class Table:
    """The NAT table, which assigns ports to flows in order of first use."""

    def __init__(self) -> None:
        self.ports: dict[str, int] = {}

    def port(self, flow: str) -> int:
        """Return a flow's port, assigning the next free one to a new flow."""
        return self.ports.setdefault(flow, len(self.ports) + FIRST_PORT)


class Input(Node):
    """The input logger, which numbers and stores packets and forwards them to the active NAT."""

    def __init__(self) -> None:
        self.kept: tuple[Packet, ...] = ()
        self.to = "master"

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Log and forward a packet, or hand the log to the backup that takes over."""
        if isinstance(msg, Ask):
            self.to = sender
            ctx.send(sender, Kept(self.kept))
            return
        packet = Packet(len(self.kept), msg)
        self.kept = (*self.kept, packet)
        ctx.send(self.to, packet)


class Master(Node):
    """The active NAT, with two threads that share one table.

    Attributes:
        merges: Whether a thread inherits the dependencies of the table's previous user.
        at_once: Whether the threads pause while a snapshot is taken.
    """

    def __init__(self, merges: bool, at_once: bool) -> None:
        self.merges, self.at_once = merges, at_once
        self.table = Table()
        self.turns: tuple[int, ...] = ()  # the packet of each
        self.copied: tuple[tuple[str, int], ...] = ()
        self.clocks = [(0,) * THREADS] * THREADS
        self.last: Clock = (0,) * THREADS  # of the last access

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Translate a packet and log the table access, or take a snapshot."""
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
        """Copy the table, and send the snapshot now or, in the buggy version, after a delay."""
        self.copied = tuple(self.table.ports.items())
        if self.at_once:
            self.on_timer(ctx, "copied")
        else:
            ctx.set_timer("copied", after=0.1)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Send the copied table to the backup, with the list of packets processed by now."""
        ctx.send("backup", Snapshot(self.turns, self.copied))


class Output(Node):
    """The output logger. `waits` says whose records a packet waits for: "all", "own" or "none"."""

    def __init__(self, waits: str) -> None:
        self.waits = waits
        self.records: frozenset[Record] = frozenset()
        self.held: frozenset[Out] = frozenset()
        self.released: frozenset[tuple[str, int]] = frozenset()
        self.hears = "master"

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Store a record or packet, or answer the backup; then release the packets that are ready."""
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
        """Return whether all records that a packet depends on are logged."""
        known = [
            {record.nth for record in self.records if record.thread == t} for t in range(THREADS)
        ]
        threads = {"all": range(THREADS), "own": (out.thread,), "none": ()}[self.waits]
        return all(known[t] >= set(range(1, out.needs[t] + 1)) for t in threads)


class Backup(Node):
    """The standby NAT. With `in_turn`, it replays packets in the order in which they used the table."""

    def __init__(self, in_turn: bool) -> None:
        self.in_turn = in_turn
        self.table = Table()
        self.snapshot = Snapshot()
        self.got: dict[str, tuple[Any, ...]] = {}
        self.early: tuple[Packet, ...] = ()
        self.asked = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Store a snapshot, start or continue a takeover, or translate a packet after it."""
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
        """Restore the snapshot, replay logged packets up to the first gap, and process the rest as
        they came.
        """
        self.table.ports = dict(self.snapshot.ports)
        known = self.snapshot.packets
        packets = {
            packet.number: packet for packet in self.got["input"] if packet.number not in known
        }
        turns = (
            {record.turn: record.packet for record in self.got["output"]} if self.in_turn else {}
        )
        turn = len(known)
        while turn in turns:
            self.forward(ctx, packets.pop(turns[turn]))
            turn += 1
        for packet in (*packets.values(), *self.early):
            self.forward(ctx, packet)

    def forward(self, ctx: Context, packet: Packet) -> None:
        """Translate a packet, and send it to the output logger."""
        none = (0,) * THREADS
        ctx.send("output", Out(packet, self.table.port(packet.flow), 0, none))


ftmb = actors(
    "ftmb",
    {"input": Input, "master": Master, "output": Output, "backup": Backup},
    network="bag",
    settings={"merges": True, "waits": "all", "in_turn": True, "at_once": True},
    allowed={"waits": ["all", "own", "none"]},
    bugs=[
        Bug(
            "early-release",
            "packets leave before anything is logged",
            {"waits": "none"},
            "same_port",
        ),
        Bug(
            "replay-order",
            "the backup replays packets as they arrived",
            {"in_turn": False},
            "same_port",
        ),
        Bug(
            "own-thread-only",
            "a packet waits only for the log records of its own thread",
            {"waits": "own"},
            "same_port",
        ),
        Bug(
            "missing-dependency",
            "a thread does not inherit the other thread's dependencies",
            {"merges": False},
            "same_port",
        ),
        Bug(
            "snapshot-torn",
            "the threads keep running while a snapshot is taken",
            {"at_once": False},
            "same_port",
        ),
    ],
    prefix=[
        put("master", "snapshot"),
        put("input", "packet", {"flow": "a"}),
        put("input", "packet", {"flow": "b"}),
        put("backup", "takeover"),
    ],
    items=(0, 2),
    steps=100,
)


@ftmb.input("input", flow=["a", "b", "c", "d"])
def packet(flow: str) -> str:
    """Send one packet of a flow."""
    return flow


@ftmb.input("master", weight=0.2)
def snapshot() -> Snapshot:
    """Make the master take a snapshot."""
    return Snapshot()


@ftmb.input("backup", weight=0.2)
def takeover() -> Ask:
    """Make the backup take over."""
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
