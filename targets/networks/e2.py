"""A firewall is split in two while flows pass through it: each flow must stay with the half that knows it.

    demi fuzz e2 --bug rule-before-exception

What is new may go anywhere and what is known may not, so exceptions for known flows come
before the rule for new ones, and nobody knows which flows are known while packets are on their way.

After Palkar et al., "E2: a framework for NFV applications", SOSP'15 (affinity of flows during
scaling).  The switch holds packets back and sends a mark behind those that it has sent already; when the mark
arrives, the old half lists its flows.
"""

from __future__ import annotations

from typing import NamedTuple

from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

OLD, NEW, HOLD = "old", "new", ""


class Packet(NamedTuple):
    """A packet of a flow. `opens` marks the flow's first packet."""

    flow: str
    opens: bool


class Flows(NamedTuple):
    """The list of flows for which the old firewall instance has state."""

    names: tuple[str, ...]


class Rule(NamedTuple):
    """The switch's default rule: the firewall instance for flows without an exception, or HOLD."""

    to: str


class Exceptions(NamedTuple):
    """The flows that the switch must keep sending to the old firewall instance."""

    flows: tuple[str, ...]


class Client(Node):
    """A client that sends packets, marking the first one of each flow."""

    def __init__(self) -> None:
        self.opened: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        """Send one packet of the named flow to the switch."""
        ctx.send("switch", Packet(msg, msg not in self.opened))
        self.opened = (*self.opened, msg)


class Switch(Node):
    """The switch in front of both firewall instances. With `expires`, exceptions time out."""

    def __init__(self, expires: bool) -> None:
        self.expires = expires
        self.rule = OLD
        self.exceptions: tuple[str, ...] = ()
        self.held: tuple[Packet, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Take a packet, a new default rule or a list of exceptions, and forward what can be forwarded."""
        if isinstance(msg, Packet):
            self.held = (*self.held, msg)
        elif isinstance(msg, Rule):
            self.rule = msg.to
            if msg.to == HOLD:
                ctx.send(OLD, "mark")
        elif isinstance(msg, Exceptions):
            self.exceptions = msg.flows
            for flow in msg.flows if self.expires else ():
                ctx.set_timer(f"silent {flow}", after=60.0)
        self.forward(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Remove the exception of a flow whose idle timer has fired."""
        self.exceptions = tuple([flow for flow in self.exceptions if not name.endswith(f" {flow}")])

    def forward(self, ctx: Context) -> None:
        """Forward the held packets by exception or default rule, keeping those that must still wait."""
        left = []
        for packet in self.held:
            to = OLD if packet.flow in self.exceptions else self.rule
            if to == HOLD:
                left.append(packet)
            else:
                ctx.send(to, packet)
        self.held = tuple(left)


class Firewall(Node):
    """A stateful firewall instance. `flows` are those it knows, and `strays` those it wrongly received."""

    def __init__(self) -> None:
        self.flows: tuple[str, ...] = ()
        self.strays: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Track a packet's flow, or report the known flows to the controller."""
        if not isinstance(msg, Packet):
            ctx.send("controller", Flows(self.flows))
        elif msg.opens:
            self.flows = (*self.flows, msg.flow)
        elif msg.flow not in self.flows:
            self.strays = (*self.strays, msg.flow)


class Controller(Node):
    """The controller that splits the firewall.

    Attributes:
        exceptions_first: Whether it installs the exceptions before the new default rule.
        marks: Whether it drains the packets in flight before listing the flows.
    """

    def __init__(self, exceptions_first: bool, marks: bool) -> None:
        self.exceptions_first, self.marks = exceptions_first, marks
        self.begun = False

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Start the split or, once the old instance has listed its flows, reprogram the switch."""
        if isinstance(msg, Flows):
            steps = [Exceptions(msg.names), Rule(NEW)]
            for step in steps if self.exceptions_first else reversed(steps):
                ctx.send("switch", step)
        elif not self.begun:
            self.begun = True
            if self.marks:
                ctx.send("switch", Rule(HOLD))
            else:
                ctx.send(OLD, "list")


e2 = actors(
    "e2",
    {"client": Client, "switch": Switch, OLD: Firewall, NEW: Firewall, "controller": Controller},
    settings={"exceptions_first": True, "marks": True, "expires": False},
    bugs=[
        Bug(
            "rule-before-exception",
            "new flows are moved before old ones have their exceptions",
            {"exceptions_first": False},
            "affinity",
        ),
        Bug(
            "no-mark",
            "the old instance lists its flows while packets are still in flight",
            {"marks": False},
            "affinity",
        ),
        Bug(
            "idle-timeout", "the exception for an idle flow expires", {"expires": True}, "affinity"
        ),
    ],
    items=(3, 6),
)


@e2.input("client", weight=4.0, flow=["a", "b"])
def packet(flow: str) -> str:
    """Send one packet of a flow."""
    return flow


@e2.input("controller")
def split() -> str:
    """Split the firewall into two instances."""
    return "split"


@e2.invariant
def affinity(view: View) -> str | None:
    """Every packet meets the half that knows its flow."""
    for name in (OLD, NEW):
        if view[name].strays:
            return f"{name} gets a packet of flow {view[name].strays[0]}, which it does not know"
    return None
