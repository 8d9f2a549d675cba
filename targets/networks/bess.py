"""Packets pass through several cores: in order within a flow, with fair shares, and none lost but by a rule.

    demi fuzz bess --bug moves-at-once
    demi explore bess --any-order       three packets and a move, in every order

The card gives each flow to one core.  A core has a queue for each class of traffic and hands packets in
batches to the wire, as many as there is room for; the class that has had the least of its share comes
first. A packet that finds its queue full is dropped and counted, which is the only rule by which one is
lost.  To move a flow to the other core, the card holds its packets back and sends a mark behind those that
wait; it goes on when the mark comes back from the wire.

After Han et al., "SoftNIC: a software NIC to augment hardware", 2015, later called BESS.  The paper leaves
open how flows move between cores; this is one way.  Not here: what modules do to packets, and how fast they
are.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from demi.authoring.faults import input as put
from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

CORES = ("core1", "core2")
FLOWS = {"g1": "gold", "g2": "gold", "p1": "plain"}
"""The traffic class of each flow."""
PRICE = {"gold": 1, "plain": 2}
"""The cost of one packet per traffic class. On a saturated wire, gold sends twice as many as plain."""


class Packet(NamedTuple):
    """A packet, identified by its flow and its position `nth` in that flow."""

    flow: str
    nth: int


class Mark(NamedTuple):
    """A marker that follows the last packet of a flow on its old core."""

    flow: str


class Batch(NamedTuple):
    """The packets and markers that a core sends to the wire together."""

    items: tuple[Packet | Mark, ...]


class Room(NamedTuple):
    """A flow-control credit: the wire can take this many more packets."""

    packets: int


class Move(NamedTuple):
    """A command to move a flow to the other core."""

    flow: str


def packets_in(items: tuple[Packet | Mark, ...]) -> tuple[Packet, ...]:
    """Return the packets among the items, without the markers."""
    return tuple(item for item in items if isinstance(item, Packet))


def first(items: tuple[Packet | Mark, ...], most: int) -> tuple[Packet | Mark, ...]:
    """Return the longest prefix of the items that has at most `most` packets."""
    for index, item in enumerate(items):
        if isinstance(item, Packet):
            if not most:
                return items[:index]
            most -= 1
    return items


class Card(Node):
    """The network card, which assigns flows to cores.

    Attributes:
        waits_for: What a marker must pass before a moved flow resumes: "wire", "core" or "nobody".
        taken: How many packets of each flow have arrived.
        held: The packets held back while their flow moves.
    """

    def __init__(self, waits_for: str) -> None:
        self.waits_for = waits_for
        self.core = dict.fromkeys(FLOWS, CORES[0])
        self.taken = dict.fromkeys(FLOWS, 0)
        self.held: dict[str, tuple[Packet, ...]] = {}

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Start or finish moving a flow, or pass a new packet to its flow's core."""
        if isinstance(msg, Move):
            if msg.flow not in self.held:
                if self.waits_for == "nobody":
                    self.turn(msg.flow)
                else:
                    self.held = {**self.held, msg.flow: ()}
                    ctx.send(self.core[msg.flow], Mark(msg.flow))
        elif isinstance(msg, Mark):
            self.turn(msg.flow)
            for packet in self.held[msg.flow]:
                ctx.send(self.core[msg.flow], packet)
            self.held = {flow: held for flow, held in self.held.items() if flow != msg.flow}
        else:
            self.taken[msg] += 1
            packet = Packet(msg, self.taken[msg])
            if msg in self.held:
                self.held = {**self.held, msg: (*self.held[msg], packet)}
            else:
                ctx.send(self.core[msg], packet)

    def turn(self, flow: str) -> None:
        """Assign a flow to the other core."""
        self.core[flow] = next(core for core in CORES if core != self.core[flow])


class Core(Node):
    """A CPU core with one queue per traffic class and weighted fair scheduling.

    Attributes:
        keeps_rest: Whether packets of a batch that do not fit on the wire stay queued.
        counts_part: Whether a class is charged for a partly sent batch.
        spent: Each class's usage of its share, as the core counts it.
        had: Each class's true usage of its share.
        unfair: A class that was served ahead of one with less usage.
    """

    def __init__(
        self, batch: int, room: int, queue: int, waits_for: str, keeps_rest: bool, counts_part: bool
    ) -> None:
        """Start with empty queues of `queue` packets each, batches of at most `batch` packets, and `room`
        credits for the wire. If `waits_for` is "core", this core returns markers to the card.
        """
        self.batch, self.room, self.queue = batch, room, queue
        self.waits_for, self.keeps_rest, self.counts_part = waits_for, keeps_rest, counts_part
        self.waiting: dict[str, tuple[Packet | Mark, ...]] = dict.fromkeys(PRICE, ())
        self.spent = dict.fromkeys(PRICE, 0)
        self.had = dict.fromkeys(PRICE, 0)
        self.dropped: tuple[Packet, ...] = ()
        self.unfair = ""

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Take a credit, packet or marker, and send as many batches as possible."""
        if isinstance(msg, Room):
            self.room += msg.packets
        else:
            self.put(msg)
        while self.serve(ctx):
            pass

    def put(self, item: Packet | Mark) -> None:
        """Queue a packet or marker in its traffic class, or drop the packet if that queue is full."""
        kind = FLOWS[item.flow]
        if isinstance(item, Packet) and len(packets_in(self.waiting[kind])) == self.queue:
            self.dropped = (*self.dropped, item)
            return
        if not self.waiting[kind]:
            # Who was away does not get later what it did not use; with nobody else here, all begin anew.
            others = [other for other in PRICE if self.waiting[other]]
            for tally in (self.spent, self.had):
                if others:
                    tally[kind] = max(tally[kind], *(tally[other] for other in others))
                else:
                    tally.update(dict.fromkeys(PRICE, 0))
        self.waiting[kind] = (*self.waiting[kind], item)

    def serve(self, ctx: Context) -> bool:
        """Send one batch from the class with the least usage, and return whether there was one."""
        ready = [kind for kind, items in self.waiting.items() if first(items, self.room)]
        if not ready:
            return False
        kind = min(ready, key=self.spent.__getitem__)
        batch = first(self.waiting[kind], self.batch)
        leaving = first(batch, self.room)
        sent = len(packets_in(leaving))
        for other, items in self.waiting.items():
            if sent and packets_in(items) and self.had[other] < self.had[kind]:
                self.unfair = f"{kind} before {other}"
        self.waiting[kind] = self.waiting[kind][len(leaving if self.keeps_rest else batch) :]
        self.room -= sent
        self.had[kind] += sent * PRICE[kind]
        if self.counts_part or leaving == batch:
            self.spent[kind] += sent * PRICE[kind]
        if self.waits_for == "core":
            for item in leaving:
                if isinstance(item, Mark):
                    ctx.send("card", item)
        ctx.send("wire", Batch(leaving))
        return True


class Wire(Node):
    """The outgoing link. `sent` lists all packets in the order in which they left."""

    def __init__(self, waits_for: str) -> None:
        """Start with nothing sent. If `waits_for` is "wire", the wire returns markers to the card."""
        self.waits_for = waits_for
        self.sent: tuple[Packet, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Batch) -> None:
        """Transmit a batch, return its credit to the core, and pass markers back to the card."""
        packets = packets_in(msg.items)
        self.sent = (*self.sent, *packets)
        if packets:
            ctx.send(sender, Room(len(packets)))
        if self.waits_for == "wire":
            for item in msg.items:
                if isinstance(item, Mark):
                    ctx.send("card", item)


bess = actors(
    "bess",
    {"card": Card, **dict.fromkeys(CORES, Core), "wire": Wire},
    settings={
        "batch": 2,
        "room": 1,
        "queue": 4,
        "waits_for": "wire",
        "keeps_rest": True,
        "counts_part": True,
    },
    allowed={
        "batch": range(1, 33),
        "room": range(1, 33),
        "queue": range(1, 1025),
        "waits_for": ["wire", "core", "nobody"],
    },
    bugs=[
        Bug(
            "moves-at-once",
            "a flow moves to another core while its packets are still queued",
            {"waits_for": "nobody"},
            "in_order",
        ),
        Bug(
            "mark-turns-early",
            "a flow moves to another core while its packets are in flight to the wire",
            {"waits_for": "core"},
            "in_order",
        ),
        Bug(
            "half-sent",
            "packets of a batch that do not fit on the wire are lost",
            {"keeps_rest": False},
            "all_accounted",
        ),
        Bug(
            "half-counted",
            "a traffic class is not charged for a partly sent batch",
            {"counts_part": False},
            "fair_shares",
        ),
    ],
    prefix=[
        put("card", "packet", {"flow": "g1"}),
        put("card", "packet", {"flow": "g1"}),
        put("card", "move", {"flow": "g1"}),
        put("card", "packet", {"flow": "g1"}),
    ],
    items=(0, 8),
    spacing=(0, 2),
)


@bess.input("card", weight=6.0, flow=list(FLOWS))
def packet(flow: str) -> str:
    """Inject one packet of a flow."""
    return flow


@bess.input("card", flow=list(FLOWS))
def move(flow: str) -> Move:
    """Move a flow to the other core."""
    return Move(flow)


@bess.invariant
def in_order(view: View) -> str | None:
    """Packets of a flow leave in the order in which they came."""
    last: dict[str, int] = {}
    for flow, nth in view["wire"].sent:
        if nth < last.get(flow, 0):
            return f"packet {nth} of {flow} left after packet {last[flow]}"
        last[flow] = nth
    return None


@bess.invariant
def fair_shares(view: View) -> str | None:
    """Of two classes that wait for a core, the one that has had less of its share comes first."""
    for core in CORES:
        if view[core].unfair:
            return f"{core} served {view[core].unfair}, which had had less of its share"
    return None


@bess.quiescence
def all_accounted(view: View) -> str | None:
    """Every packet has left or was dropped because its queue was full."""
    for flow, taken in view["card"].taken.items():
        lists = (view["wire"].sent, *(view[core].dropped for core in CORES))
        known = sum(packet.flow == flow for packets in lists for packet in packets)
        if known != taken:
            return f"{taken - known} of {taken} packets of {flow} are nowhere"
    return None
