"""Simulated connections between pysyncobj nodes.

Each end learns of a connect or disconnect from a notice that travels in the channel, so an event still
affects only one node. Losing a connection drops its messages in flight, like a TCP reset. Stalling a
direction only delays them.
"""

from __future__ import annotations

from bisect import insort

from demi.core.events import Event, remove_sorted
from demi.core.world import Step
from demi.interpose.network.model import Fifo
from demi.targets.pysyncobj.machine import Packet, pack

CONNECTED = "connected"
DISCONNECTED = "disconnected"
_UP: Packet = (CONNECTED, b"", bytes)
_DOWN: Packet = (DISCONNECTED, b"", bytes)
Pair = tuple[int, int]


class Connections:
    """The connections between all nodes of a run.

    Attributes:
        step: The step in which sends and losses are recorded.
        held: The stalled (source, destination) directions.
        told: The (node, peer) pairs in which the node considers itself connected.
        open: Those of them whose connection really exists.
        cut: The partitioned pairs, lower index first.
    """

    def __init__(self, enabled: list[Event], nodes: int) -> None:
        self.network = Fifo(enabled, nodes, False)
        self.held: set[Pair] = set()
        self.step = Step((0, 0, 0, 0))
        self._enabled = enabled
        self.up = {(a, b) for b in range(nodes) for a in range(b)}
        self.open = {(a, b) for a in range(nodes) for b in range(nodes) if a != b}
        self.told = set(self.open)
        self.cut: set[Pair] = set()

    def push(self, src: int, dst: int, packet: object) -> None:
        """Put a packet in flight, and record it in the current step."""
        event = self.network.push(src, dst, packet)
        if self.held and (src, dst) in self.held:
            remove_sorted(self._enabled, event)
        step = self.step
        if step.sent:
            step.sent.append(event)
        else:
            step.sent = [event]

    def drop(self, event: Event) -> None:
        """Drop a message in flight, and record the loss in the current step."""
        self.network.drop(event)
        step = self.step
        if event in step.sent:  # sent and lost in one step: it never was
            step.sent = [sent_event for sent_event in step.sent if sent_event != event]
        else:
            step.lost = [*step.lost, event]

    def hold(self, src: int, dst: int) -> None:
        """Stall delivery from `src` to `dst`."""
        self.held.add((src, dst))
        for event in self.network.channel(dst, src)[:1]:
            remove_sorted(self._enabled, event)

    def unhold(self, src: int, dst: int) -> None:
        """Resume delivery from `src` to `dst`."""
        if (src, dst) in self.held:
            self.held.discard((src, dst))
            for event in self.network.channel(dst, src)[:1]:
                insort(self._enabled, event)

    def post(self, src: int, dst: int, message: dict[str, object]) -> None:
        """Send a library message, or drop it if the sender's connection no longer exists."""
        if (src, dst) in self.open:
            self.push(src, dst, pack(message))

    def connect(self, a: int, b: int) -> None:
        """Connect two nodes unless they are partitioned, and queue a notice for each."""
        pair = (a, b) if a < b else (b, a)
        if pair not in self.cut and pair not in self.up:
            self.up.add(pair)
            self.push(b, a, _UP)
            self.push(a, b, _UP)

    def disconnect(self, a: int, b: int) -> None:
        """Close the connection between two nodes, dropping its messages and queueing notices."""
        pair = (a, b) if a < b else (b, a)
        if pair in self.up:
            self.up.discard(pair)
            self._end(a, b)
            self._end(b, a)

    def _end(self, src: int, dst: int) -> None:
        """Drop one direction's messages, and queue a disconnect notice if the receiver needs one."""
        self.open.discard((dst, src))
        pending = False
        for event in self.network.channel(dst, src):
            if self.network.peek(event)[0] == DISCONNECTED:
                pending = True
            else:
                self.drop(event)
        if (dst, src) in self.told and not pending:
            self.push(src, dst, _DOWN)

    def died(self, node: int, others: list[int]) -> None:
        """Close all connections of a crashed node, and drop everything in flight to it."""
        for other in others:
            self.disconnect(node, other)
            self.told.discard((node, other))
            for event in self.network.channel(node, other):
                self.drop(event)

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes or, with `one_way`, stall the direction from `a` to `b`."""
        if one_way:
            self.hold(a, b)
        else:
            self.cut.add((min(a, b), max(a, b)))
            self.disconnect(a, b)

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Undo `sever`: release the stalled messages, and allow the pair to reconnect."""
        self.unhold(a, b)
        if not one_way:
            self.unhold(b, a)
            self.cut.discard((min(a, b), max(a, b)))

    def save(self) -> list[object]:
        """Return the connection state as sorted lists, for the world's digest."""
        return [
            sorted(self.up),
            sorted(self.open),
            sorted(self.told),
            sorted(self.cut),
            sorted(self.held),
        ]
