"""Functions of third parties in the network of a carrier: each meets the packets of its owner, and no others.

    demi fuzz carrier --bug no-mark
    demi explore carrier --set addresses=1 --any-order      a packet between two changes of owner

An address is leased to one party at a time, and its packets pass through the function that this party has put
into the carrier's box.  When the address goes to another party, the new function is installed in a free slot
first; then the edge sends new packets there, with a mark behind those that are on their way to the old one;
and only when the mark has passed does the old function leave, so that its slot can be used again.

After Panda et al., "Open network interfaces for carrier networks", CCR 2016, which asks for interfaces that
are safe for the carrier; how functions come and go is left open there, and this is one way.  Not here: what a
function does to a packet, and whether its code can be trusted.
"""

from __future__ import annotations

from typing import NamedTuple

from demi.authoring.faults import input as put
from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

PARTIES = ("ann", "bob", "cat")
ADDRESSES = ("x", "y", "z")


class Packet(NamedTuple):
    """A packet for a slot of the box. `of` is the address's owner at ingress; only invariants read it."""

    address: str
    slot: int
    of: str


class Change(NamedTuple):
    """A request to lease an address to another party."""

    address: str
    party: str


class Install(NamedTuple):
    """A command to install a party's network function in a slot."""

    slot: int
    party: str


class Remove(NamedTuple):
    """A command to remove the network function from a slot."""

    slot: int


class Steer(NamedTuple):
    """A command to the edge: send this address's packets to the slot, on behalf of the party."""

    address: str
    slot: int
    party: str


class Carrier(Node):
    """The carrier's controller, which changes the owner of one address at a time.

    Attributes:
        marks: Whether the old function stays until a marker behind its packets has passed.
        installs_first: Whether the edge is updated only after the new function is installed.
        in_place: Whether the new function overwrites the old one's slot.
    """

    def __init__(self, addresses: int, marks: bool, installs_first: bool, in_place: bool) -> None:
        """Give each of the first `addresses` addresses its own slot in the box. The class describes the
        flags.
        """
        self.marks, self.installs_first, self.in_place = marks, installs_first, in_place
        self.slots = {address: slot for slot, address in enumerate(ADDRESSES[:addresses])}
        self.free = addresses
        self.changes: tuple[Change, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Queue a change of owner, or advance the current one when a step is acknowledged."""
        if isinstance(msg, Change):
            if msg.address in self.slots:
                self.changes = (*self.changes, msg)
                if len(self.changes) == 1:
                    self.begin(ctx)
        elif msg == "installed" and self.installs_first:
            self.steer(ctx)
        elif msg == ("passed" if self.marks else "steered"):
            self.end(ctx)

    def begin(self, ctx: Context) -> None:
        """Begin the oldest pending change by installing the new owner's function."""
        address, party = self.changes[0]
        ctx.send("box", Install(self.slots[address] if self.in_place else self.free, party))
        if not self.installs_first:
            self.steer(ctx)

    def steer(self, ctx: Context) -> None:
        """Tell the edge to send the address's packets to the new function."""
        address, party = self.changes[0]
        ctx.send("edge", Steer(address, self.slots[address] if self.in_place else self.free, party))

    def end(self, ctx: Context) -> None:
        """Remove the old function, and begin the next pending change."""
        address = self.changes[0].address
        if not self.in_place:
            old, self.slots[address] = self.slots[address], self.free
            ctx.send("box", Remove(old))
            self.free = old
        self.changes = self.changes[1:]
        if self.changes:
            self.begin(ctx)


class Edge(Node):
    """The carrier's edge router. `rules` maps each address to its slot and owner."""

    def __init__(self, addresses: int) -> None:
        """Steer each of the first `addresses` addresses to its own slot, owned by the first party."""
        self.rules = {
            address: (slot, PARTIES[0]) for slot, address in enumerate(ADDRESSES[:addresses])
        }

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Update a steering rule, or forward a packet to its slot in the box."""
        if isinstance(msg, Steer):
            self.rules[msg.address] = (msg.slot, msg.party)
            ctx.send("box", "mark")
            ctx.send("carrier", "steered")
        elif msg in self.rules:
            slot, party = self.rules[msg]
            ctx.send("box", Packet(msg, slot, party))


class Box(Node):
    """The box that runs the parties' network functions.

    Attributes:
        functions: The owner of the function in each slot.
        strays: The (packet owner, function owner) pairs of packets seen by the wrong party.
        bare: The owners of packets that met no function.
    """

    def __init__(self, addresses: int) -> None:
        """Install the first party's function in one slot for each of the `addresses` addresses."""
        self.functions = dict.fromkeys(range(addresses), PARTIES[0])
        self.strays: tuple[tuple[str, str], ...] = ()
        self.bare: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Install or remove a function, process a packet, or acknowledge a marker."""
        if isinstance(msg, Install):
            self.functions[msg.slot] = msg.party
            ctx.send("carrier", "installed")
        elif isinstance(msg, Remove):
            del self.functions[msg.slot]
        elif isinstance(msg, Packet):
            party = self.functions.get(msg.slot)
            if party is None:
                self.bare = (*self.bare, msg.of)
            elif party != msg.of:
                self.strays = (*self.strays, (msg.of, party))
        else:
            ctx.send("carrier", "passed")


carrier = actors(
    "carrier",
    {"carrier": Carrier, "edge": Edge, "box": Box},
    settings={"addresses": 2, "marks": True, "installs_first": True, "in_place": False},
    allowed={"addresses": range(1, len(ADDRESSES) + 1)},
    bugs=[
        Bug(
            "no-mark",
            "a network function is removed while its packets are in flight",
            {"marks": False},
            "served",
        ),
        Bug(
            "rule-before-function",
            "packets are sent to a slot that has no function yet",
            {"installs_first": False},
            "served",
        ),
        Bug(
            "replaced-in-place",
            "an address changes its owner while packets for it are in flight",
            {"in_place": True},
            "own_packets",
        ),
    ],
    prefix=[
        put("carrier", "lease", {"address": "x", "party": "bob"}),
        put("edge", "packet", {"address": "x"}),
        put("carrier", "lease", {"address": "x", "party": "cat"}),
    ],
    items=(0, 4),
)


@carrier.input("edge", weight=3.0, address=list(ADDRESSES))
def packet(address: str) -> str:
    """Send a packet to an address."""
    return address


@carrier.input("carrier", address=list(ADDRESSES), party=list(PARTIES))
def lease(address: str, party: str) -> Change:
    """Lease an address to a party."""
    return Change(address, party)


@carrier.invariant
def own_packets(view: View) -> str | None:
    """Nobody's function sees a packet of another party."""
    for owner, party in view["box"].strays:
        return f"the function of {party} saw a packet of {owner}"
    return None


@carrier.invariant
def served(view: View) -> str | None:
    """Every packet passes through the function of its owner."""
    for owner in view["box"].bare:
        return f"a packet of {owner} passed through no function"
    return None
