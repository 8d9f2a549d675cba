"""The simulated network of the `sdn` target, extended with middleboxes on its links.

A middlebox is an extra node between two ports: a frame that would enter its link enters the box. The
abstract packet (`kinds.Packet`) travels in the UDP payload, which switches ignore. Hosts respond to
requests, and a full box evicts its oldest fact.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from demi.core.events import Event
from demi.core.world import Step
from demi.targets.sdn.boxes.kinds import CLIENT, ECHO, Box, Fact, answer, question, said
from demi.targets.sdn.boxes.kinds import Packet as Datagram
from demi.targets.sdn.boxes.plan import Plan
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.flight import DELIVER, Frame, Item
from demi.targets.sdn.network.switch import ToWire
from demi.targets.sdn.network.wiring import Host, Port
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.packets import UDP, Packet, parse, udp_frame, udp_payload
from demi.targets.sdn.view import NetworkView
from demi.targets.sdn.world import NetworkWorld

ASK = b"demi"  # what the input `send` sends: a question


class BoxWorld(NetworkWorld):
    """A simulated OpenFlow network with middleboxes.

    Attributes:
        arrived: The (host, datagram) deliveries, in order.
        asked: The source, destination and wiring version of each request sent while quiescent.
    """

    def __init__(self, plan: Plan, controllers: Sequence[Controller], **options: Any) -> None:
        """Build the plan's network, and add a node for each middlebox. `options` are passed to
        `NetworkWorld`.
        """
        super().__init__(plan.topology, controllers, **options)
        self.plan = plan
        self.names = (*self.names, *plan.boxes)
        self.index = {name: i for i, name in enumerate(self.names)}
        self._memories: dict[str, dict[Fact, None]] = {}
        self.arrived: list[tuple[str, Datagram]] = []
        self.asked: list[tuple[str, str, int]] = []

    def kind(self, name: str) -> str:
        """Return the one-letter kind of a node, which is "b" for a middlebox."""
        return "b" if name in self.plan.boxes else super().kind(name)

    def reset(self, seed: int) -> Step:
        """Start a new run with empty middlebox memories."""
        self._memories = {name: {} for name in self.plan.boxes}
        self.arrived = []
        self.asked = []
        step = super().reset(seed)
        self.view = BoxView(self)
        self.view.update(self.events)
        return step

    def memory(self, box: str) -> Sequence[Fact]:
        """Return the facts that a middlebox remembers, oldest first."""
        return tuple(self._memories[box])

    # ---- hosts

    def host_sends(self, host: Host, data: bytes) -> None:
        """Send a frame from a host. A UDP test datagram becomes a tracked request."""
        packet = parse(data)
        if udp_payload(data) == ASK and packet.headers[oxm.IP_PROTO] == UDP:
            to = self.hosts.get(packet.headers[oxm.ETH_DST], "")
            if to:
                if self.view.settled:
                    self.asked.append((host.name, to, self.wiring.version))
                self._send_datagram(host, question(host.name, to))
                return
        self._send_frame(host, packet)

    def _send_datagram(self, host: Host, datagram: Datagram) -> None:
        """Wrap an abstract datagram in a frame, and send it from a host."""
        self._send_frame(host, self._encode_frame(datagram))

    def _send_frame(self, host: Host, packet: Packet) -> None:
        """Put a host's frame in flight, to the middlebox on its link or else to its switch."""
        met = self.plan.enters.get(host.name)
        if met is None:
            where, port = host.at
            if self.wiring.switches[where] is not None and host.at not in self.wiring.out:
                self.push(self.index[host.name], self.index[where], Frame(packet, port))
        else:
            self.push(self.index[host.name], self.index[met[0]], Frame(packet, met[1]))

    def _hear(self, host: Host, packet: Packet) -> None:
        """Record a datagram that reaches its host, and respond if it is a request."""
        super()._hear(host, packet)
        datagram = self._decode_frame(packet)
        if datagram is None or datagram.dst != host.name:
            return
        self.arrived.append((host.name, datagram))
        if datagram.asks:
            self._send_datagram(host, answer(datagram, host.name))

    # ---- boxes

    def _onto(self, node: int, name: str, effect: ToWire) -> None:
        """Put a switch's outgoing frame on its link, or into the middlebox on that link."""
        met = self.plan.enters.get((name, effect.port))
        if met is None:
            super()._onto(node, name, effect)
        elif self.wiring.linked((name, effect.port)):
            self.push(node, self.index[met[0]], Frame(effect.packet, met[1]))

    def _deliver(self, node: int, peer: int, item: Item) -> None:
        """Deliver an item to a node. A middlebox processes the frame and updates its memory."""
        box = self.plan.boxes.get(self.names[node])
        if box is None:
            super()._deliver(node, peer, item)
            return
        assert isinstance(item, Frame)  # nothing else is on a link
        self.causes.current.hops += 1
        datagram = self._decode_frame(item.packet)
        if datagram is None:  # a probe, or a question for an address
            self._emit_frame(box, 1 - item.port, item.packet)
            return
        memory = self._memories[box.name]
        done = box.handle(datagram, item.port, memory.__contains__)
        for fact in done.learned:
            memory.pop(fact, None)
            memory[fact] = None
            if box.size and len(memory) > box.size:
                del memory[next(iter(memory))]
        for end, emitted in done.out:
            self._emit_frame(box, end, self._encode_frame(emitted))

    def _emit_frame(self, box: Box, end: int, packet: Packet) -> None:
        """Send a frame out of one end of a middlebox's link."""
        to: Port | str = self.plan.leaves[box.name, end]
        node = self.index[box.name]
        if isinstance(to, str):
            self.push(node, self.index[to], Frame(packet, 0))
        elif self.wiring.linked(to):
            self.push(node, self.index[to[0]], Frame(packet, to[1]))

    # ---- datagrams as frames

    def payload(self, event: Event) -> Any:
        """Return the displayed payload of an event, noting whether a datagram is a request or data."""
        shown = super().payload(event)
        item = self._item(event) if event[0] == DELIVER else None
        datagram = self._decode_frame(item.packet) if isinstance(item, Frame) else None
        if datagram is not None:
            shown["says"] = "a question" if datagram.asks else f"data of {datagram.origin}"
        return shown

    def _encode_frame(self, datagram: Datagram) -> Packet:
        """Encode an abstract datagram as a UDP frame."""
        hosts = self.wiring.hosts
        ends = hosts[datagram.src].ends, hosts[datagram.dst].ends
        payload = msgspec.json.encode(datagram)
        return parse(udp_frame(*ends, datagram.dport, payload, sport=datagram.sport))

    def _decode_frame(self, packet: Packet) -> Datagram | None:
        """Decode the abstract datagram in a frame, or return None if it holds none."""
        if packet.headers[oxm.IP_PROTO] != UDP:
            return None
        try:
            return msgspec.json.decode(udp_payload(packet.data), type=Datagram)
        except msgspec.DecodeError:
            return None


class BoxView(NetworkView):
    """The invariants' view of a network, in which each middlebox shows its facts as fields."""

    world: BoxWorld

    def fields(self, node: int) -> dict[str, object] | None:
        """Return a node's observable fields: for a middlebox, the facts that it remembers."""
        name = self.names[node]
        if name not in self.world.plan.boxes:
            return super().fields(node)
        return dict(said(fact) for fact in self.world.memory(name))


__all__ = ["CLIENT", "ECHO", "BoxView", "BoxWorld"]
