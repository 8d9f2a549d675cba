"""The UDP sockets of nodes: a datagram is a message, which may arrive in any order or not at all.

Not here: who hears whom (`machine/udp.py`).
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
"""Its lane; the `args` of a message: where it ends, its sender, and who is told if nobody is there; and: does
it arrive at once?"""


class DatagramSocket(UdpSocket):
    """A UDP socket of a node.  known: how to reach whom it has sent something."""

    __slots__ = ("host", "known", "outgoing", "wires")

    def __init__(self, ports: MachinePorts, host: Any, wires: Any) -> None:
        super().__init__(ports)
        self.host, self.wires = host, wires
        self.known: dict[Address, _Way] = {}
        self.outgoing: list[Any] | None = None  # see `StreamSocket`

    def wakes(self) -> None:
        """Something has arrived: who waits for it may look."""
        raise NotImplementedError

    def post(self, data: bytes, address: Address) -> None:
        way = self._way(address)
        if way is not None:
            self.known[address] = way
            self.send(data, address)
        else:
            self.wires.astray(self, data, address)

    def connect(self, address: Address) -> int:
        self.known.clear()
        return super().connect(address)

    def disconnect(self) -> int:
        self.known.clear()
        return super().disconnect()

    def send(self, data: bytes, address: Address | None = None) -> int:
        known, size = self.known.get(address or self.remote), len(data)
        if known is None or self.error or self.shut or size > LARGEST:
            return super().send(data, address)
        lane, args, near = known
        wires = self.wires
        net = wires.net
        if self.outgoing is not None:
            self.outgoing.append((lane.dst, 0, data))
        if (net.cut or net.held) and wires.loses(lane):
            return size  # on the way, as datagrams are
        label, read = _UNNAMED if wires.nameless else wires.name_datagram(data, args[0][1])
        packet = WirePacket(DATAGRAM, label, data, "", "", read, args)
        if near:
            wires.hears(self.host, packet)
        else:
            net.push(lane, packet)
        return size

    def _way(self, address: Address) -> _Way | None:
        """How to reach whom a program names so, as what, and what it sees of this socket; None: no way."""
        host, wires = self.host, self.wires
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

    def hears(self, data: bytes, sender: Address) -> None:
        """A datagram has come for this one."""
        self.buffer.append((data, sender))
        self.wakes()

    def unreachable(self, node: int) -> None:
        """Nobody has the port there to which it is connected, and it will be told."""
        wires = self.wires
        if node == self.host.index and not wires.inside:
            self.refused()
        else:
            lane = wires.net.datagrams(node, self.host.index)
            wires.net.push(lane, WirePacket(UNREACHABLE, REFUSED, args=self))

    def _leave(self) -> None:
        super()._leave()
        self.known.clear()

    def refused(self) -> None:
        """It is told."""
        if not self.gone:
            self.error = ECONNREFUSED
            self.wakes()
