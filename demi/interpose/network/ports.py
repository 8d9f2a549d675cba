"""Establish connections between nodes and deliver the packets that arrive.

Names are resolved, ports looked up and connections refused directly, with no messages other than those
a program would see. Because other nodes can observe a change in who listens, such a step is marked as
dependent on all others for exploration.

A real kernel completes a connection before the server program accepts it. With `Ports.first`, the
client is therefore connected immediately and the server learns of it with the first message; otherwise
the connection request is a message of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from errno import EHOSTUNREACH
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from demi.core.calls import REFUSED as NOT_MADE
from demi.core.events import DELAY, Event
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import (
    KNOWN,
    RecognizedStream,
    streams,
)
from demi.interpose.network.datagrams import DATAGRAM, UNREACHABLE
from demi.interpose.network.echo import ECHO_PORT, answer_echo
from demi.interpose.network.streams import OUTCOME, StreamSocket, WirePacket
from demi.machine.lanes import CUT, Lane, LaneNet
from demi.machine.tcp import (
    ACCEPTED,
    ANYWHERE,
    CONNECT,
    DATA,
    PACKET,
    REFUSED,
    RESET,
    Address,
    MachinePorts,
    TcpSocket,
)
from demi.machine.udp import find_receiver

if TYPE_CHECKING:
    from demi.interpose.framing.kafka import Kafka
    from demi.interpose.python.tls import TlsConnections


class PendingConnection(msgspec.Struct, frozen=True):
    """A connection request, as the server receives it.

    Attributes:
        address: The address that the client connected to.
        peer: The client's address.
        back: The lane from the server to the client.
        answer: Whether the client is waiting to be accepted or refused.
    """

    address: Address
    peer: Address
    framing: RecognizedStream
    back: Lane
    answer: bool

    @property
    def port(self) -> int:
        """The server's port that the client asks for."""
        return self.address[1]


class Ports:
    """The simulated network of one run: its connections, datagrams and partitions.

    Attributes:
        host: Returns the node with an index if it is up, else None.
        framing: Returns the decoder for a port, or None to detect the protocol.
        first: Whether a client connects immediately, without a message to the server.
        has_latency: Whether a client waits for the server's answer in spite of `first`.
        inside: Whether what a node sends to itself is also an event.
        unfinished: The sockets that wrote an incomplete message in this step, in order.
        opening: The sockets that connected in this step.
    """

    first = inside = True
    has_latency = False
    whole = True  # are long messages read at once?
    nameless = False  # is every datagram called the same?
    cut_off = EHOSTUNREACH  # what `connect` says where a link is cut

    def __init__(
        self,
        net: LaneNet,
        host: Callable[[int], Any],
        framing: Callable[[int], MakeDecoder | None],
    ) -> None:
        """Create the network on top of `net`, which holds the messages in flight. `host` returns a node
        by index, or None if it is down, and `framing` returns a port's decoder factory, or None to detect
        the protocol.
        """
        self.net = net
        self._host = host
        self._framing = framing
        self._known = KNOWN
        self._kafka: Kafka | None = None
        self._nowhere: set[str] = set()  # to which addresses datagrams went
        self._off: dict[int, dict[Lane, WirePacket]] = {}
        self._kept: dict[int, dict[int, dict[TcpSocket, None]]] = {}  # of nodes that are down
        self.unfinished: dict[Any, None] = {}
        self.opening: dict[Any, None] = {}
        self.refused: dict[tuple[int, int], int] = {}  # where nobody listened -> who asked last
        self.blocked: set[tuple[int, int]] = set()  # see `RunDiagnostics.blocked_directions`
        self.out_of_reach: dict[str, None] = {}  # see `RunDiagnostics.loopback_only_listeners`

    @cached_property
    def tls(self) -> TlsConnections:
        """The TLS connections of Python nodes in this run."""
        from demi.interpose.python.tls import TlsConnections  # processes do not need `ssl`

        return TlsConnections()

    def note_kafka_jar(self, name: str, path: str) -> None:
        """Recognize Kafka's protocol from now on, by the schemas in a jar that a node opens."""
        from demi.interpose.framing.kafka import Kafka  # few runs need `zipfile`

        if self._kafka is None:
            self._kafka = Kafka()
            self._known = (*self._known, self._kafka)
        self._kafka.note_jar(name, path)

    def listening_nodes(self, names: Sequence[str]) -> list[str]:
        """Return the nodes that listen at a port, or that have refused a connection."""
        dialled = {node for node, _ in self.refused}
        machines = (getattr(self._host(node), "machine", None) for node in range(len(names)))
        return [
            names[node]
            for node, machine in enumerate(machines)
            if node in dialled or (machine is not None and (machine.listening or machine.datagrams))
        ]

    # ---- what a way of intercepting says

    def find(self, host: Any, address: Address) -> int | None:
        """Return the index of the node that has an address as seen from `host`, or None."""
        raise NotImplementedError

    def is_node_idle(self, host: Any) -> bool:
        """Return whether a node is idle, waiting for something from outside."""
        raise NotImplementedError

    def name_of_end(self, end: Any) -> str:
        """Return the label of the message that says this socket has stopped sending."""
        raise NotImplementedError

    def stands_for(self, end: Any, index: int) -> bool:
        """Return whether a stub answers this socket in place of the node `index`."""
        return False

    def chosen(self, packet: WirePacket) -> bool:
        """Deliver the one response chosen among those that a stub offers."""
        raise NotImplementedError

    def drop_unroutable(self, sock: Any, data: bytes, address: Address) -> None:
        """Drop a datagram whose address belongs to no node, and warn once per address."""
        to = address[0]
        if to not in self._nowhere:
            self._nowhere.add(to)
            self.tells(
                f"{sock.host.name} sends datagrams to {to}, which is not a node; multicast "
                "and broadcast are not simulated"
            )

    def loses(self, lane: Lane) -> bool:
        """Return whether datagrams on this lane are lost because of a partition."""
        way = lane.src, lane.dst
        if way in self.net.cut or way in self.net.held:
            self.blocked.add(way)
            return True
        return False

    def numeric(self, host: Any, address: Address) -> Address:
        """Resolve an address given by a program on `host` to a numeric one."""
        return address

    def name_datagram(self, data: bytes, port: int) -> tuple[str, Any]:
        """Return (label, decoder for display) for a datagram sent to `port`."""
        return DATAGRAM, None

    def reports(self, host: Any, port: int) -> tuple[Callable[[str], None], Callable[[], None]]:
        """Return the callbacks for a failed decoder and for an unrecognized protocol on a port."""
        return (lambda why: None), (lambda: None)

    def tells(self, why: str) -> None:
        """Report a warning to the user."""

    # ---- for machines

    def leaves(self, op: str, src: TcpSocket, dst: TcpSocket | None, data: bytes) -> None:
        """Send a control packet, such as a connection request or reset, that a node's TCP stack emits."""
        assert isinstance(src, StreamSocket)
        if op == CONNECT:
            self.connects(src)
        else:
            src.push(WirePacket(op, op))

    def connects(self, end: Any) -> None:
        """Start connecting a client socket to its remote address, or refuse it if that is unreachable."""
        host = end.host
        net = self.net
        index = self.find(host, end.remote)
        end.begins()
        way = host.index, index
        down = not self.first and index not in self._off and self._host(index or 0) is None
        if (
            index is None
            or down
            or way in net.cut
            or end.ports.now() < net.misdirected.get((host.index, index), 0.0)
        ):
            self.record_failed_connection(end, index)
            end.take(REFUSED)
            if index is None:
                end.error = EHOSTUNREACH
            elif way in net.cut:
                end.error = self.cut_off
                self.blocked.add((host.index, index))
            return
        out, inn = net.connection(host.index, index)
        port = end.remote[1]
        asks, answers = streams(self._framing(port), *self.reports(host, port), self._known)
        end.joins(out, inn, asks)
        if self.stands_for(end, index):
            end.take(ACCEPTED)
            return
        peer = self._host(index) if self.first and not self.has_latency else None
        known = peer is not None and self.listener(peer, end.remote) is not None and not out.holds
        opening = PendingConnection(end.remote, end.local, answers, inn, not known)
        if known:
            end.opens = opening
            self.opening[end] = None
            end.take(ACCEPTED)
        else:
            net.push(out, WirePacket(CONNECT, CONNECT, args=opening))

    def listener(self, host: Any, address: Address) -> Any:
        """Return the socket that listens on an address of `host`, or None.

        Warns if the server listens on that port only on the loopback interface.
        """
        found = host.machine.listener(address)
        if found is None and host.machine.listener(("127.0.0.1", address[1])) is not None:
            why = f"{host.name} listens on 127.0.0.1:{address[1]}, which other nodes cannot reach"
            self.out_of_reach[why] = None
            self.tells(why)
        return found

    def record_failed_connection(self, end: Any, index: int | None) -> None:
        """Record in the call tree that a call could not get the connection it needed."""
        if end.needed_by and index is not None:
            self.net.notes.append((NOT_MADE, end.host.index, index, end.needed_by))

    # ---- for the world

    def cut(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes and drop the datagrams between them.

        A one-way partition stalls their connections; a two-way partition resets them.
        """
        net = self.net
        ways = [(a, b)] if one_way else [(a, b), (b, a)]
        for src, dst in ways:
            net.lose(src, dst, lambda packet: packet.op == DATAGRAM)
        if one_way:
            net.held.add((a, b))
            for lane in net.lanes(a, b):
                if lane.number:
                    net.hold(lane, CUT)
            return
        net.cut.update(ways)
        ends = [
            end
            for host, peer in ((self._host(a), b), (self._host(b), a))
            for end in (host.machine.connections if host is not None else ())
            if end.out.dst == peer and not end.lost
        ]
        for end in ends:
            net.clear(end.out)
        for end in ends:
            end.reset_after_cut()

    def heal(self, a: int, b: int, one_way: bool) -> None:
        """Heal a partition between two nodes, in one direction or both."""
        self.net.free_way(a, b)
        if not one_way:
            self.net.free_way(b, a)
            self.net.cut.difference_update(((a, b), (b, a)))

    @property
    def is_done(self) -> bool:
        """Whether `flush` has nothing to send."""
        return not (self.unfinished or self.opening)

    def flush(self) -> None:
        """Send the incomplete messages and pending connection requests of idle nodes, at the end of
        a step.
        """
        if not (self.unfinished or self.opening):  # `is_done` without its call
            return
        for end in self._take_idle(self.unfinished):
            if not end.lost:
                end.flush()
        # Of those that have said nothing yet, the server may speak first.
        for end in self._take_idle(self.opening):
            if end.opens is not None and not end.lost:
                end.push(WirePacket(CONNECT, CONNECT))

    def _take_idle(self, ends: dict[Any, None]) -> Iterable[Any]:
        """Remove from `ends` and return the sockets whose nodes are idle."""
        if not ends:
            return ()
        found = [end for end in ends if self.is_node_idle(end.host)]
        for end in found:
            del ends[end]
        return found

    @property
    def powered_off(self) -> Collection[int]:
        """The nodes that have lost power, and answer nothing until they start again."""
        return self._off

    def is_up(self, node: int) -> bool:
        """Return whether a node is running."""
        return self._host(node) is not None

    def now(self, node: int) -> float:
        """Return the virtual time in seconds of a node that is up."""
        found: float = self._host(node).machine.now()
        return found

    def close_crashed_node(self, host: Any, off: bool) -> None:
        """Close the connections of a crashed node.

        With `off`, the machine has lost power too and answers nothing until it starts again.
        """
        for end in [*host.machine.connections]:
            end.vanish(off)
        for lane in self.net.busy():
            if lane.src == host.index:  # The timers that would end its delays are gone.
                self.net.unhold(lane, DELAY)
        if off:
            self._off.setdefault(host.index, {})
        else:
            self._kept[host.index] = host.machine.kept()

    def starts(self, machine: MachinePorts, node: int) -> MachinePorts:
        """Set up the ports of a starting program, keeping those its predecessor left in TIME_WAIT.

        For even seeds, which includes explorations (seed 0), reads return packet-sized pieces. A
        program that handles those correctly also handles whole messages.
        """
        if not self.whole:
            machine.packet = PACKET
        machine.used.update(self._kept.pop(node, {}))
        return machine

    def switch_on(self, node: int) -> None:
        """Bring a powered-off node back, and retransmit what was sent to it meanwhile, as TCP does."""
        for lane, packet in self._off.pop(node, {}).items():
            if not lane.begin.lost:
                self.net.push(lane, packet)

    def forget(self) -> None:
        """Drop the references to the run, so that a packet kept afterwards does not keep it alive."""
        ended: Any = self
        ended.net = ended._host = ended.unfinished = ended.opening = None

    def waiting(self) -> list[str]:
        """Describe the packets awaiting retransmission to powered-off nodes, for a state digest."""
        return [
            f"{node} {packet.label}" for node, all_ in self._off.items() for packet in all_.values()
        ]

    def arrive(self, lane: Lane, packet: WirePacket) -> bool:
        """Deliver a packet to its node; return False if no program received it."""
        end: Any = lane.end
        if end is not None and not end.gone and packet.args is None:
            heard: bool = end.receive(packet)
            return heard
        if self._off and lane.dst in self._off:
            if lane.begin is not None:
                self._off[lane.dst].setdefault(lane, packet)
            return False
        host = self._host(lane.dst)
        if packet.op == DATAGRAM:
            return host is not None and self.on_datagram(host, packet)
        if packet.op == UNREACHABLE:
            packet.args.refused()
            return host is not None
        if packet.op == OUTCOME:
            return self.chosen(packet)
        if packet.args is not None and not self._accepted(host, lane, packet.args):
            return host is not None and packet.op == CONNECT
        if packet.op == CONNECT:
            return True
        end = lane.end  # the server's, since it accepted
        if end is None:
            return False
        if end.gone and packet.op == DATA:
            self.net.step.wide = True  # whether its writer still listens decides what comes of it
        return bool(end.receive(packet))

    def on_datagram(self, host: Any, packet: WirePacket) -> bool:
        """Deliver a datagram to a node that is up; return False if no socket received it."""
        address, sender, asks = packet.args
        there = host.machine.datagrams.get(address[1], ())
        sock: Any
        if len(there) == 1:
            (sock,) = there
            if sock.local[0] == ANYWHERE and not sock.remote[1]:  # as most: it hears everybody
                sock.on_datagram(packet.data, sender)
                return True
        sock = find_receiver(there, address, sender)
        if sock is not None:
            sock.on_datagram(packet.data, sender)
            return True
        if address[1] == ECHO_PORT:
            answer_echo(self, host, packet)
            return True
        if asks is not None:  # its machine says so ICMP
            asks.unreachable(host.index)
        return False

    def _accepted(self, host: Any, lane: Lane, opening: PendingConnection) -> bool:
        """Accept a connection request and return True, or refuse it if nothing listens."""
        listener = self.listener(host, opening.address) if host is not None else None
        if listener is None:
            self.refused[lane.dst, opening.port] = lane.src
            if not opening.back.deaf:
                op = REFUSED if opening.answer else RESET
                self.net.push(opening.back, WirePacket(op, op))
            return False
        made: Any = host.machine.child(listener, opening.address, opening.peer)
        made.joins(opening.back, lane, opening.framing)
        if opening.answer and not opening.back.deaf:
            self.net.push(opening.back, WirePacket(ACCEPTED, ACCEPTED))
        listener.wakes()
        return True

    def duplicate(self, event: Event) -> None:
        """Send a request again on a new connection, like a proxy's retry whose response is discarded."""
        packet = self.net.peek(event)
        lane = self.net.lane_of(event)
        again, back = self.net.connection(lane.src, lane.dst)
        back.deaf = True
        client = lane.begin
        if client is None:  # It is a duplicate itself.
            address = packet.args.address
            local = packet.args.peer
        else:
            address = client.remote
            local = (next(iter(client.ports.addresses)), 1)
        ask, reply = streams(self._framing(address[1]), known=self._known)
        ask.feed(packet.data)  # so that the reply is recognized
        opening = PendingConnection(address, local, reply, back, False)
        self.net.push(again, replace(packet, args=opening))
