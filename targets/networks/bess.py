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
"""The class of each flow."""
PRICE = {"gold": 1, "plain": 2}
"""What a packet takes from the share of its class: on a full wire, gold sends two for each one of plain."""


class Packet(NamedTuple):
    """The nth of its flow."""

    flow: str
    nth: int


class Mark(NamedTuple):
    """Stands behind the last packet of a flow that moves."""

    flow: str


class Batch(NamedTuple):
    """What leaves a core at once."""

    items: tuple[Packet | Mark, ...]


class Room(NamedTuple):
    """The wire takes so many packets more."""

    packets: int


class Move(NamedTuple):
    """A flow goes to the other core."""

    flow: str


def packets_in(items: tuple[Packet | Mark, ...]) -> tuple[Packet, ...]:
    """Without the marks."""
    return tuple(one for one in items if isinstance(one, Packet))


def first(items: tuple[Packet | Mark, ...], most: int) -> tuple[Packet | Mark, ...]:
    """The first packets, at most so many, with all marks that stand between and right behind them."""
    for at, one in enumerate(items):
        if isinstance(one, Packet):
            if not most:
                return items[:at]
            most -= 1
    return items


class Card(Node):
    """waits_for: what must a mark have passed before its flow goes on: the wire, the core, or nobody?

    taken: packets of each flow that came in.  held: what came while their flow was moving.
    """

    def __init__(self, waits_for: str) -> None:
        self.waits_for = waits_for
        self.core = dict.fromkeys(FLOWS, CORES[0])
        self.taken = dict.fromkeys(FLOWS, 0)
        self.held: dict[str, tuple[Packet, ...]] = {}

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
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
        self.core[flow] = next(one for one in CORES if one != self.core[flow])


class Core(Node):
    """keeps_rest: does a packet of a batch for which the wire has no room go back to its queue?

    counts_part: does a class pay for a batch of which only a part has left?  spent: what the classes have
    had of their shares since both began to wait, as the core counts; had: as it is.  unfair: a class that
    was served before one that had had less.
    """

    def __init__(
        self, batch: int, room: int, queue: int, waits_for: str, keeps_rest: bool, counts_part: bool
    ) -> None:
        self.batch, self.room, self.queue = batch, room, queue
        self.waits_for, self.keeps_rest, self.counts_part = waits_for, keeps_rest, counts_part
        self.waiting: dict[str, tuple[Packet | Mark, ...]] = dict.fromkeys(PRICE, ())
        self.spent = dict.fromkeys(PRICE, 0)
        self.had = dict.fromkeys(PRICE, 0)
        self.dropped: tuple[Packet, ...] = ()
        self.unfair = ""

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if isinstance(msg, Room):
            self.room += msg.packets
        else:
            self.put(msg)
        while self.serve(ctx):
            pass

    def put(self, item: Packet | Mark) -> None:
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
        """Sends one batch, if there is one that can leave."""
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
            for one in leaving:
                if isinstance(one, Mark):
                    ctx.send("card", one)
        ctx.send("wire", Batch(leaving))
        return True


class Wire(Node):
    """sent: all packets, in the order in which they left."""

    def __init__(self, waits_for: str) -> None:
        self.waits_for = waits_for
        self.sent: tuple[Packet, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Batch) -> None:
        packets = packets_in(msg.items)
        self.sent = (*self.sent, *packets)
        if packets:
            ctx.send(sender, Room(len(packets)))
        if self.waits_for == "wire":
            for one in msg.items:
                if isinstance(one, Mark):
                    ctx.send("card", one)


bess = actors(
    "bess",
    {"card": Card, **dict.fromkeys(CORES, Core), "wire": Wire},
    settings={
        "batch": 2, "room": 1, "queue": 4,
        "waits_for": "wire", "keeps_rest": True, "counts_part": True,
    },
    allowed={
        "batch": range(1, 33), "room": range(1, 33), "queue": range(1, 1025),
        "waits_for": ["wire", "core", "nobody"],
    },
    bugs=[
        Bug("moves-at-once", "a flow moves while its packets wait", {"waits_for": "nobody"}, "in_order"),
        Bug(
            "mark-turns-early", "a flow moves while its packets are on their way to the wire",
            {"waits_for": "core"}, "in_order",
        ),
        Bug("half-sent", "what the wire has no room for is gone", {"keeps_rest": False}, "all_accounted"),
        Bug(
            "half-counted", "a class does not pay for a batch of which only a part has left",
            {"counts_part": False}, "fair_shares",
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
)  # fmt: skip


@bess.input("card", weight=6.0, flow=list(FLOWS))
def packet(flow: str) -> str:
    return flow


@bess.input("card", flow=list(FLOWS))
def move(flow: str) -> Move:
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
        known = sum(one.flow == flow for packets in lists for one in packets)
        if known != taken:
            return f"{taken - known} of {taken} packets of {flow} are nowhere"
    return None
