"""Reproduce the network behaviour of machine version 1, so that its traces still replay.

In that version, a crashed node or a closed connection sent no reset: packets that arrived there were
silently lost. See `Rules`.
"""

from __future__ import annotations

from collections.abc import Iterable
from errno import ECONNRESET
from functools import partial
from typing import Any

from demi.interpose.network.nodes import FIRST_PORT, NodePorts, NodeSocket
from demi.interpose.network.streams import WirePacket
from demi.machine.tcp import (
    ACCEPTED,
    CLOSED,
    CONNECT,
    ENDLESS,
    FIN,
    RESET,
    SYN_SENT,
    Address,
    MachinePorts,
    TcpSocket,
)


class SilentMachine(MachinePorts):
    """The ports of a node in machine version 1, where a listener took its port on all addresses."""

    __slots__ = ()
    lax = True

    def owns(self, address: str) -> bool:
        """Return True, since machine version 1 let a socket bind to any address."""
        return True

    def taken(self, by: TcpSocket, address: Address) -> bool:
        """Return whether the port has a listener, on whichever address."""
        return address[1] in self.listening

    def listener(self, address: Address) -> TcpSocket | None:
        """Return the first socket that listens on the port, on whichever address, or None."""
        return next(iter(self.listening.get(address[1], ())), None)


class SilentSocket(NodeSocket):
    """A TCP socket in machine version 1, where writes to a closed peer were silently lost."""

    __slots__ = ()

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.silenced = True

    def tell(self, op: str, data: bytes = b"") -> None:
        """Send a control packet. Before a FIN or a reset, send what is left of an incomplete message."""
        if self.joined and op in (FIN, RESET):
            self.wires.unfinished.pop(self, None)
            for frame in self.framing.rest():
                self._send(frame)
            self.push(WirePacket(op, op))
        else:
            super().tell(op, data)

    def push(self, packet: WirePacket) -> None:
        """Put a packet in flight, or discard it silently if the peer no longer listens."""
        if not self.out.deaf:
            self.net.push(self.out, packet)

    def close(self) -> None:
        """Close the socket, discarding unread data so that the peer gets no reset for it."""
        self.buffer.clear()
        if self.joined and self.state == SYN_SENT:
            self.gone = True
        elif not self.gone:
            TcpSocket.close(self)

    def _deafen(self) -> None:
        """Stop listening, and close the connections that were waiting to be accepted."""
        waiting = [*self.backlog]
        self.backlog.clear()
        super()._deafen()
        for connection in waiting:
            connection.close()

    def receive(self, packet: WirePacket) -> bool:
        """Handle a packet that has arrived, and return False if no program receives it."""
        op = packet.op
        before = self.state
        if self.gone:
            self.host.serving = self.serving
            if op == ACCEPTED:
                self.push(WirePacket(RESET, RESET))
            return False
        found = super().receive(packet)
        if op == RESET and before == SYN_SENT:
            self.error = ECONNRESET
        return found

    def reset_after_cut(self) -> None:
        """Stop sending, and send this socket a reset, because its link was cut."""
        self.out.deaf = True
        self.net.push(self.inn, WirePacket(RESET, RESET))


class SilentPorts(NodePorts):
    """The network of machine version 1, where a partition or crash reset both ends of a connection."""

    def machine(self, host: Any) -> MachinePorts:
        """Create the ports of a starting node, whose connections have no flow control."""
        made = SilentMachine(
            (host.address,),
            self.leaves,
            changed=self.kernel.notify_waiters,
            now=partial(self.kernel.now, host),
            make=partial(SilentSocket, host=host, wires=self),
            first_port=FIRST_PORT,
        )
        made.window = ENDLESS
        return made

    def connects(self, end: Any) -> None:
        """Fill in a client socket's numeric addresses, and start connecting it."""
        found = self.named(end.host, end.remote[0])
        if found is not None:
            end.remote = found.address, end.remote[1]
            end.local = end.host.address, end.local[1]
        super().connects(end)

    def cut(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes, dropping their messages and resetting their connections.

        With `one_way`, only hold back the messages from `a` to `b`.
        """
        if one_way:
            self.net.hold_way(a, b)
            return
        self.net.cut.update(((a, b), (b, a)))
        for src, dst in ((a, b), (b, a)):  # an end that is to be told is told
            self.net.lose(src, dst, lambda packet: packet.op != RESET)
        self._break(a, b)

    def _break(self, a: int, b: int) -> None:
        """Reset all connections between two nodes."""
        first = self.kernel.hosts[a]
        other = self.kernel.hosts[b]
        first.past.append(("broken", other.name))
        other.past.append(("broken", first.name))
        for lane in (*self.net.lanes(a, b), *self.net.lanes(b, a)):
            self.net.unhold(lane, "delay")
        asked = [end for host in (first, other) for end in self._between(host, {a, b})]
        joined = [(end, end.out.end) for end in asked if end.out.end is not None]
        joined.sort(key=lambda ends: [(end.host.index, end.local) for end in ends])
        for ends in joined:
            for end in ends:
                self._reset(end)
        begun = [end for end in asked if end.out.end is None]
        for end in sorted(begun, key=lambda end: end.local):
            self._reset(end)

    @staticmethod
    def _between(host: Any, nodes: set[int]) -> Iterable[Any]:
        """Yield the client ends that `host` has of connections between the two `nodes`."""
        for end in host.machine.connections:
            if {end.out.src, end.out.dst} == nodes and not end.framing.answers:
                yield end

    def _reset(self, end: Any) -> None:
        """Send a reset to one end of a connection, unless it is down or already has one."""
        told = any(self.net.flight[event].op == RESET for event in self.net.on(end.inn))
        if end.host.up and not (end.lost or told or end.out.deaf):
            end.reset_after_cut()

    def close_crashed_node(self, host: Any, off: bool) -> None:
        """Drop the messages to a crashed node, and reset all of its connections."""
        self.flush()
        for other in self.kernel.hosts:
            if other is not host:
                self.net.lose(other.index, host.index)
                self.net.lose(host.index, other.index, lambda packet: packet.op == CONNECT)
                self._break(host.index, other.index)
        for end in host.machine.connections:
            end.gone = True
            end.state = CLOSED
