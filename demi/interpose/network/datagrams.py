"""Simulate the UDP sockets of nodes.

Each datagram is a message that may arrive in any order or be lost. `machine/udp.py` decides which
socket receives it.
"""

from __future__ import annotations

from errno import ECONNREFUSED
from typing import Any

from demi.interpose.network.streams import WirePacket
from demi.machine.lanes import Lane
from demi.machine.tcp import ANYWHERE, REFUSED, Address, MachinePorts
from demi.machine.udp import LARGEST, UdpSocket

DATAGRAM = "datagram"
_UNNAMED = DATAGRAM, None
UNREACHABLE = "unreachable"  # nobody has that port: what ICMP says to whoever is connected to it
_Way = tuple[Lane, tuple[Address, Address, "DatagramSocket | None"], bool]
"""A route: its lane, the packet's `args` (destination, sender, socket to notify if unreachable),
and whether delivery is immediate.
"""


class DatagramSocket(UdpSocket):
    """A simulated UDP socket of a node.

    Attributes:
        known: The cached route to each address that it has sent to.
    """

    __slots__ = ("host", "known", "outgoing", "wires")

    def __init__(self, ports: MachinePorts, host: Any, wires: Any) -> None:
        """Create a UDP socket on the node `host`. `ports` holds that machine's port tables, and `wires`
        is the run's network (`Ports`).
        """
        super().__init__(ports)
        self.host = host
        self.wires = wires
        self.known: dict[Address, _Way] = {}
        self.outgoing: list[Any] | None = None  # see `StreamSocket`

    def wakes(self) -> None:
        """Wake whatever waits for this socket, because a datagram or an error has arrived."""
        raise NotImplementedError

    def post(self, data: bytes, address: Address) -> None:
        """Send a datagram to an address whose route is not cached yet."""
        way = self._route(address)
        if way is not None:
            self.known[address] = way
            self.send(data, address)
        else:
            self.wires.drop_unroutable(self, data, address)

    def connect(self, address: Address) -> int:
        """Set the socket's peer, and forget its cached routes."""
        self.known.clear()
        return super().connect(address)

    def disconnect(self) -> int:
        """Remove the socket's peer, and forget its cached routes."""
        self.known.clear()
        return super().disconnect()

    def send(self, data: bytes, address: Address | None = None) -> int:
        """Send a datagram, by a shortcut if its route is cached. Return its size or a negative errno."""
        known = self.known.get(address or self.remote)
        size = len(data)
        if known is None or self.error or self.shut or size > LARGEST:
            return super().send(data, address)
        lane, args, near = known
        wires = self.wires
        net = wires.net
        if self.outgoing is not None:
            self.outgoing.append((lane.dst, 0, data))
        label, read = _UNNAMED if wires.nameless else wires.name_datagram(data, args[0][1])
        packet = WirePacket(DATAGRAM, label, data, "", "", read, args)
        if (net.cut or net.held) and wires.loses(lane):
            net.note_cut_off(lane, packet)  # The sender does not learn of it.
        elif near:
            wires.on_datagram(self.host, packet)
        else:
            net.push(lane, packet)
        return size

    def _route(self, address: Address) -> _Way | None:
        """Compute the route to `address`, or return None if no node has that address."""
        host = self.host
        wires = self.wires
        there = wires.numeric(host, address)
        index = wires.find(host, there)
        if index is None:
            return None
        own = self.local[0]
        if own == ANYWHERE:
            own = "127.0.0.1" if there[0].startswith("127.") else host.address
        ends = there, (own, self.local[1]), self if address == self.remote else None
        near = host.index == index and not wires.inside
        return wires.net.datagrams(host.index, index), ends, near

    def on_datagram(self, data: bytes, sender: Address) -> None:
        """Queue a datagram that has arrived for this socket."""
        self.buffer.append((data, sender))
        self.wakes()

    def unreachable(self, node: int) -> None:
        """Report to this socket that nothing is bound to its peer's port on `node`.

        Like an ICMP error, the report travels as a message unless the peer is local.
        """
        wires = self.wires
        if node == self.host.index and not wires.inside:
            self.refused()
        else:
            lane = wires.net.datagrams(node, self.host.index)
            wires.net.push(lane, WirePacket(UNREACHABLE, REFUSED, args=self))

    def _leave(self) -> None:
        """Release the socket's port, and forget its cached routes."""
        super()._leave()
        self.known.clear()

    def refused(self) -> None:
        """Set ECONNREFUSED as the socket's pending error and wake its waiters."""
        if not self.gone:
            self.error = ECONNREFUSED
            self.wakes()
