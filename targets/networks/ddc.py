"""Data-driven connectivity: switches turn links round by themselves until every packet arrives.

    demi explore ddc                              every packet arrives, in every order
    demi explore ddc --bug no-bounce              a packet circles for ever
    demi explore ddc --set failed= --set later=01 the link fails at some time, and each end notices by itself
    demi explore ddc --set partial=false          switches turn all their links round, which works as well

Links point towards the destination; a switch with no link out turns its links round, and one
bit in each packet tells the neighbour, so no other message is needed and no packet waits for a controller.

After Liu et al., "Ensuring connectivity via data plane mechanisms", NSDI'13: the partial reversal of Gafni
and Bertsekas, with sequence numbers of one bit.  A switch takes any link that points out; each choice is a
timer here, so that a search makes all of them.  s0 is the destination.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

from demi.authoring.nodes import actors
from demi.core.errors import TargetError, nearest
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

GRAPHS = {
    "triangle": "01 02 12",
    "ring4": "01 12 23 03",
    "ring5": "01 12 23 34 04",
    "diamond": "01 02 13 23 12",
    "k4": "01 02 03 12 13 23",
    "house": "01 12 23 03 24 34",
}
NODES = [f"s{number}" for number in range(5)]


class Packet(NamedTuple):
    """A data packet. `seq` is the sender's one-bit sequence number for the link."""

    seq: int


@dataclass(slots=True)
class Link:
    """One switch's state for a link.

    Attributes:
        out: Whether the link points away from this switch.
        sent, heard: The parity of this switch's and the neighbour's reversals.
        turn: Whether the next partial reversal includes it.
    """

    out: bool
    sent: int = 0
    heard: int = 0
    turn: bool = False


def ends(graph: str, failed: str) -> list[tuple[str, str]]:
    """Return the working links of a named graph, as pairs of switches. Raises TargetError if unknown."""
    if graph not in GRAPHS:
        raise TargetError(
            f"there is no built-in graph called {graph!r}", remedy=nearest(graph, GRAPHS)
        )
    for link in failed.split():
        if link not in GRAPHS[graph].split():
            raise TargetError(f"{graph} has no link {link!r}", remedy=GRAPHS[graph])
    left = [link for link in GRAPHS[graph].split() if link not in failed.split()]
    return [(f"s{link[0]}", f"s{link[1]}") for link in left]


def distances(graph: str) -> dict[str, int]:
    """Return each switch's hop distance to s0 in the intact graph, which sets the initial link directions."""
    found, todo = {"s0": 0}, ["s0"]
    for here in todo:
        for a, b in sorted(ends(graph, "")):
            there = {a: b, b: a}.get(here, here)
            if there not in found:
                found[there] = found[here] + 1
                todo.append(there)
    return found


class Switch(Node):
    """A switch that routes by link reversal.

    Attributes:
        links: The state of the link to each neighbour, including failed ones.
        queue: How many packets wait to leave.
        alone: The neighbours behind failed links.
        begun, arrived, lost: The packets that started here, reached s0, or came over a failed link.
    """

    def __init__(
        self,
        graph: str,
        failed: str,
        later: str,
        packets: str,
        bounce: bool,
        bits: bool,
        partial: bool,
    ) -> None:
        """Configure a switch of the named `graph`. `failed` lists the links that are down from the start,
        `later` those that fail during the run, and `packets` the switches at which packets start.

        `bounce` returns packets that arrive against a link's direction, `bits` enables the one-bit
        sequence numbers, and `partial` selects partial instead of full link reversal.
        """
        self.graph, self.failed, self.later, self.packets = graph, failed, later, packets
        self.bounce, self.bits, self.partial = bounce, bits, partial
        self.links: dict[str, Link] = {}
        self.alone: list[str] = []
        self.queue = self.begun = self.arrived = self.lost = 0

    def on_start(self, ctx: Context) -> None:
        """Point the links towards s0, schedule later link failures and queue the initial packets."""
        far, up = distances(self.graph), ends(self.graph, self.failed)
        ends(self.graph, self.later)  # raises for a link that is not there
        for number in self.packets.split():
            if f"s{number}" not in far:
                known = " ".join(name[1:] for name in far)
                raise TargetError(
                    f"{self.graph} has no switch {number!r}", remedy=f"known: {known}"
                )
        for a, b in ends(self.graph, ""):
            if ctx.name in (a, b):
                there = b if ctx.name == a else a
                out = (far[there], there) < (far[ctx.name], ctx.name)
                self.links[there] = Link(out, turn=not out)
                self.alone += [there] * ((a, b) not in up)
        me = ctx.name[1:]
        for link in self.later.split():
            if me in link:
                ctx.set_timer(f"lose s{link.replace(me, '')}", after=1.0)
        self.queue = self.begun = self.packets.split().count(ctx.name[1:])
        self.offer(ctx)

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Receive a packet: deliver it, bounce it back or queue it for forwarding."""
        if sender in self.alone:
            self.lost += 1
            return
        if ctx.name == "s0":
            self.arrived += 1
        elif self.comes_back(self.links[sender], msg.seq):
            ctx.send(sender, Packet(self.links[sender].sent))
        else:
            self.queue += 1
        self.offer(ctx)

    def comes_back(self, link: Link, seq: int) -> bool:
        """Update a link from a packet's bit, and return whether the packet must be bounced to its sender."""
        if not link.out:
            assert seq == link.heard, "a packet says that we missed a turn of the link"
        elif seq != link.heard:
            link.out, link.turn, link.heard = False, False, 1 - link.heard
        return link.out and self.bounce

    def on_timer(self, ctx: Context, name: str) -> None:
        """Notice a link failure, or forward a packet to the neighbour that the timer names."""
        if name.startswith("lose "):
            self.alone.append(name.removeprefix("lose "))
        else:
            self.queue -= 1
            if not self.ways(out=True):
                self.turn_round()
            ctx.send(name, Packet(self.links[name].sent))
        self.offer(ctx)

    def ways(self, out: bool) -> list[str]:
        """Return the neighbours behind working links that point outwards if `out`, or else inwards."""
        return [to for to, link in self.links.items() if link.out == out and to not in self.alone]

    def next_turned(self) -> list[str]:
        """Return the links that the next reversal turns around: some for partial reversal, else all."""
        back = self.ways(out=False)
        return [to for to in back if self.links[to].turn or not self.partial] or back

    def turn_round(self) -> None:
        """Reverse incoming links, because this switch has no outgoing link left."""
        turned = self.next_turned()
        for to in self.ways(out=False):
            link = self.links[to]
            link.out = to in turned
            link.sent ^= link.out and self.bits
            link.turn = not link.out

    def offer(self, ctx: Context) -> None:
        """Set one timer for each link by which a queued packet may leave, so that the scheduler chooses."""
        ways = (self.ways(out=True) or self.next_turned()) if self.queue else []
        for to in self.links:
            if to in ways:
                ctx.set_timer(to, after=1.0)
            else:
                ctx.cancel_timer(to)


ddc = actors(
    "ddc",
    dict.fromkeys(NODES, Switch),
    settings={
        "graph": "diamond",
        "failed": "01",
        "later": "",
        "network": "fifo",
        "packets": "1",
        "bounce": True,
        "bits": True,
        "partial": True,
    },
    bugs=[
        Bug(
            "no-bounce",
            "a packet sent over a reversed link is forwarded instead of bounced",
            {"bounce": False},
            "arrive",
        ),
        Bug(
            "no-sequence",
            "packets do not signal that a link was reversed",
            {"bits": False},
            "arrive",
        ),
    ],
    items=(0, 0),
    steps=300,
)


@ddc.observe
def switch(node: Switch) -> dict[str, object]:
    """Return the fields of a switch that traces show: its outgoing links and packet counts."""
    out = "".join(to[1:] for to, link in node.links.items() if link.out)
    ended = {"begun": node.begun, "arrived": node.arrived, "lost": node.lost}
    return {"out": out, "waiting": node.queue, **ended}


@ddc.eventually
def arrive(view: View) -> str | None:
    """Every packet arrives, unless it is lost with a link."""
    ended = sum(view[name].arrived + view[name].lost for name in NODES)
    return None if ended == sum(view[name].begun for name in NODES) else "packets are under way"
