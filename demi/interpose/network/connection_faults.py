"""What can happen to a message on its way, and who lets it: one class for all ways of intercepting.

A connection is two lanes, so whatever happens to a message is a message taken out of a lane, and
others put into it.

Not here: which message it happens to, and when (`service_faults.py`).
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
    """What is asked of a world of nodes that talk over connections."""

    def work(self, node: int, function: Callable[[], Any]) -> None:
        """Do something at a node, and let it run until it waits."""

    def later(self, node: int, seconds: float, function: Callable[[], Any]) -> None:
        """Do something when so much time has passed at a node."""


class MessageActions:
    """What carries the messages of a world; see `Wire`."""

    def __init__(self, world: Connecting, ports: Ports) -> None:
        self._world, self._ports, self._net = world, ports, ports.net

    def between(self, src: int, dst: int) -> Sequence[Event]:
        return self._net.channel(dst, src)

    def packet(self, event: Event) -> WirePacket:
        found: WirePacket = self._net.peek(event)
        return found

    def connects(self, packet: WirePacket) -> bool:
        return packet.op == CONNECT

    def datagram(self, packet: WirePacket) -> bool:
        return packet.op == DATAGRAM

    def way(self, event: Event) -> object:
        return self._net.lane_of(event)

    def refuse(self, event: Event) -> None:
        packet, lane = self.packet(event), self._net.lane_of(event)
        self._net.drop(event)
        if packet.op == CONNECT and packet.args.answer:
            self._net.push(packet.args.back, WirePacket(REFUSED, REFUSED))
        else:
            self._sever(lane)

    @staticmethod
    def _sever(lane: Lane) -> None:
        lane.begin.severed()
        if lane.end is not None:
            lane.end.severed()

    def lose(self, event: Event) -> None:
        self._net.drop(event)

    def delay(self, event: Event, seconds: float) -> None:
        lane = self._net.lane_of(event)
        self._hold(lane, lane.dst if self._ports.first else lane.src, seconds)

    def _hold(self, lane: Lane, node: int, seconds: float) -> None:
        """Messages of a lane take longer; `node` counts the time."""
        self._net.hold(lane, DELAY)
        self._world.later(node, seconds, partial(self._net.unhold, lane, DELAY))

    def answer(self, event: Event, label: str, data: bytes) -> None:
        packet, client = self.packet(event), self._net.lane_of(event).begin
        self._net.drop(event)
        if client.framing.exchange is not None:
            client.framing.exchange.unask()
        client.opens = packet.args  # the server has still to be told of the connection
        self._net.push(client.inn, _answer(packet, label, data))

    def replace(self, event: Event, label: str, data: bytes) -> None:
        self._net.replace(event, _answer(self.packet(event), label, data))

    def halve(self, event: Event, seconds: float | None) -> None:
        packet, lane = self.packet(event), self._net.lane_of(event)
        half = len(packet.data) // 2
        first, rest = packet.data[:half], packet.data[half:]
        self._net.replace(event, WirePacket(DATA, f"part of {packet.label}", rest, packet.call))
        if seconds is None or seconds:
            if packet.kind:
                self._net.notes.append((ARRIVED, lane.src, lane.dst, packet))
            if seconds:
                self._hold(lane, lane.dst, seconds)
            self._arrives(lane, replace(packet, data=first))
        else:
            self._arrives(lane, replace(packet, data=first, kind=""))
            self._sever(lane)

    def _arrives(self, lane: Lane, packet: WirePacket) -> None:
        self._world.work(lane.dst, partial(self._ports.arrive, lane, packet))

    def repeat(self, event: Event) -> None:
        packet = self.packet(event)
        if packet.op == DATAGRAM:
            self._net.push(self._net.lane_of(event), packet)
        else:
            self._ports.duplicate(event)

    def misdirect(self, src: int, dst: int, seconds: float) -> None:
        self._net.misdirected[src, dst] = self._ports.now(src) + seconds


def _answer(packet: WirePacket, label: str, data: bytes) -> WirePacket:
    read = getattr(data, "read", packet.read)
    return WirePacket(DATA, label, bytes(data), packet.call, RESPONSE, read)


class ConnectionFaults(Pauses, ServiceFaults, Faults):
    """All that may happen to nodes that talk over connections.  Their datagrams can be lost."""

    __slots__ = ("_ports",)

    refused: ClassVar[Mapping[Kind, str]] = NO_START

    def __init__(self, world: Any, what: str, ports: Ports) -> None:
        super().__init__(world, what)
        self._ports = ports

    @property
    def _wire(self) -> MessageActions:  # type: ignore[override]
        return MessageActions(self._world, self._ports)
