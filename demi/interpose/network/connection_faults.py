"""Apply faults to messages in flight, for all runtimes that use simulated connections.

A connection is a pair of lanes, so every fault removes a message from a lane and possibly adds others.
`service_faults.py` decides which message a fault applies to, and when.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar, Protocol

from msgspec.structs import replace

from demi.core.calls import ARRIVED, RESPONSE
from demi.core.events import DELAY, Event, Kind
from demi.interpose.network.datagrams import DATAGRAM
from demi.interpose.network.faults import NO_START, Faults, Pauses
from demi.interpose.network.ports import Ports
from demi.interpose.network.service_faults import ServiceFaults
from demi.interpose.network.streams import WirePacket
from demi.machine.lanes import Lane
from demi.machine.tcp import CONNECT, DATA, REFUSED


class Connecting(Protocol):
    """The interface that `MessageActions` needs from a world whose nodes use connections."""

    def work(self, node: int, function: Callable[[], Any]) -> None:
        """Call `function` on a node, then let the node run until it blocks."""

    def later(self, node: int, seconds: float, function: Callable[[], Any]) -> None:
        """Call `function` on a node after `seconds` of that node's virtual time."""


class MessageActions:
    """Refuse, drop, delay, replace or duplicate messages in flight; implements `Wire`."""

    def __init__(self, world: Connecting, ports: Ports) -> None:
        self._world = world
        self._ports = ports
        self._net = ports.net

    def between(self, src: int, dst: int) -> Sequence[Event]:
        """Return the delivery events of the messages in flight from `src` to `dst`."""
        return self._net.channel(dst, src)

    def packet(self, event: Event) -> WirePacket:
        """Return the packet that a delivery event would deliver."""
        found: WirePacket = self._net.peek(event)
        return found

    def connects(self, packet: WirePacket) -> bool:
        """Return whether a packet is a connection request."""
        return packet.op == CONNECT

    def datagram(self, packet: WirePacket) -> bool:
        """Return whether a packet is a datagram."""
        return packet.op == DATAGRAM

    def way(self, event: Event) -> object:
        """Return the lane that a message travels on."""
        return self._net.lane_of(event)

    def refuse(self, event: Event) -> None:
        """Drop a message, and refuse its connection request or reset its connection."""
        packet = self.packet(event)
        lane = self._net.lane_of(event)
        self._net.drop(event)
        if packet.op == CONNECT and packet.args.answer:
            self._net.push(packet.args.back, WirePacket(REFUSED, REFUSED))
        else:
            self._sever(lane)

    @staticmethod
    def _sever(lane: Lane) -> None:
        """Reset both ends of a lane's connection."""
        for end in (lane.begin, lane.end):
            if end is not None:
                end.reset_after_cut()

    def lose(self, event: Event) -> None:
        """Drop a message in flight."""
        self._net.drop(event)

    def delay(self, event: Event, seconds: float) -> None:
        """Hold back a message, and those behind it on its lane, for `seconds`."""
        lane = self._net.lane_of(event)
        self._hold(lane, lane.dst if self._ports.first else lane.src, seconds)

    def _hold(self, lane: Lane, node: int, seconds: float) -> None:
        """Stop deliveries on a lane for `seconds`, measured by the clock of `node`, if that is up."""
        if not self._ports.is_up(node):
            return
        self._net.hold(lane, DELAY)
        self._world.later(node, seconds, partial(self._net.unhold, lane, DELAY))

    def answer(self, event: Event, label: str, data: bytes) -> None:
        """Drop a request and send the client `data` as the response instead."""
        packet = self.packet(event)
        client = self._net.lane_of(event).begin
        self._net.drop(event)
        if client is None:  # Nobody waits for the response to a duplicate.
            return
        if client.framing.exchange is not None:
            client.framing.exchange.unask()
        client.opens = packet.args  # the server has still to be told of the connection
        self._net.push(client.inn, _answer(packet, label, data))

    def replace(self, event: Event, label: str, data: bytes) -> None:
        """Replace the content of a response in flight."""
        self._net.replace(event, _answer(self.packet(event), label, data))

    def halve(self, event: Event, seconds: float | None) -> None:
        """Deliver only the first half of a message now.

        The rest follows after `seconds`, or as an ordinary event if that is None. With 0, the
        connection is reset instead.
        """
        packet = self.packet(event)
        lane = self._net.lane_of(event)
        half = len(packet.data) // 2
        first = packet.data[:half]
        rest = packet.data[half:]
        part = WirePacket(DATA, f"part of {packet.label}", rest, packet.call)
        self._net.replace(event, replace(part, record_type=packet.record_type))
        if seconds is None or seconds:
            if packet.kind:
                self._net.notes.append((ARRIVED, lane.src, lane.dst, packet))
            if seconds:
                self._hold(lane, lane.dst, seconds)
            self._deliver_now(lane, replace(packet, data=first))
        else:
            self._deliver_now(lane, replace(packet, data=first, kind=""))
            self._sever(lane)

    def _deliver_now(self, lane: Lane, packet: WirePacket) -> None:
        """Deliver a packet to the receiving end of a lane immediately."""
        self._world.work(lane.dst, partial(self._ports.arrive, lane, packet))

    def repeat(self, event: Event) -> None:
        """Send a duplicate of a datagram or request."""
        packet = self.packet(event)
        if packet.op == DATAGRAM:
            self._net.push(self._net.lane_of(event), packet)
        else:
            self._ports.duplicate(event)

    def misdirect(self, src: int, dst: int, seconds: float) -> None:
        """Make new connections from `src` to `dst` fail for the next `seconds`, as with a stale DNS
        entry.
        """
        self._net.misdirected[src, dst] = self._ports.now(src) + seconds


def _answer(packet: WirePacket, label: str, data: bytes) -> WirePacket:
    """Build a response packet with `data` for the call that `packet` belongs to."""
    read = getattr(data, "read", packet.read)
    return WirePacket(DATA, label, bytes(data), packet.call, RESPONSE, read)


class ConnectionFaults(Pauses, ServiceFaults, Faults):
    """All faults of nodes that use connections: crashes, partitions, pauses and message faults.

    Unlike in `Faults`, drops are allowed, because datagrams can be lost.
    """

    __slots__ = ("_ports",)

    refused: ClassVar[Mapping[Kind, str]] = NO_START

    def __init__(self, world: Any, what: str, ports: Ports) -> None:
        super().__init__(world, what)
        self._ports = ports

    @property
    def _wire(self) -> MessageActions:  # type: ignore[override]
        """The object that applies faults to messages in flight."""
        return MessageActions(self._world, self._ports)
