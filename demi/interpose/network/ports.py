"""Who connects to whom in one run, and what becomes of a message that arrives.

Who listens at a node is known to its machine, so a name is resolved, a port looked up and a
connection refused without any message but the ones a program would see; a change of who listens can be seen
by others, and is marked as such for exploration.

The kernel of a listening machine completes a connection before its program knows.  So a client may be
connected at once, and the server learns of it with the first message (`first`); else it is asked by a message
of its own.  Not here: the sockets (`streams.py`, `datagrams.py`), what may arrive (`machine/lanes.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from errno import EHOSTUNREACH
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from demi.core.calls import REFUSED as NOT_MADE
from demi.core.events import Event
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import FIRST, KNOWN, RecognizedStream, as_version_2, streams
from demi.interpose.network.datagrams import DATAGRAM, UNREACHABLE
from demi.interpose.network.streams import OUTCOME, StreamSocket, WirePacket
from demi.machine.lanes import CUT, Lane, LaneNet
from demi.machine.rules import Rules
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
from demi.machine.udp import hearer, nearest

if TYPE_CHECKING:
    from demi.interpose.python.tls import TlsConnections


class PendingConnection(msgspec.Struct, frozen=True):
    """What a server is told of a new connection.  address: that was asked for; answer: the client waits."""

    address: Address
    peer: Address
    framing: RecognizedStream
    back: Lane
    answer: bool

    @property
    def port(self) -> int:
        return self.address[1]


class Ports:
    """The connections of a run.  host(index): the node that is up, or None.

    framing(port) -> how its streams are cut; None: recognized by what is written.  rules: of the machine.
    first: see above.  unfinished: ends that have written part of a message in this step, in order; opening:
    those that were connected in it.  inside: what a node sends to itself is an event, too.
    """

    first = inside = True
    whole = True  # are long messages read at once?
    nameless = False  # is every datagram called the same?
    cut_off = EHOSTUNREACH  # what `connect` says where a link is cut

    def __init__(
        self, net: LaneNet, host: Callable[[int], Any], framing: Callable[[int], MakeDecoder | None],
        rules: Rules,
    ) -> None:  # fmt: skip
        self.net, self.rules = net, rules
        self._host, self._framing = host, framing
        self._known = FIRST if rules.few_protocols else KNOWN
        if rules.naive_database_labels:
            self._known = tuple(map(as_version_2, self._known))
            self._framing = lambda port: as_version_2(framing(port))
        self._nowhere: set[str] = set()  # to which addresses datagrams went
        self._off: dict[int, dict[Lane, WirePacket]] = {}
        self._kept: dict[int, dict[int, dict[TcpSocket, None]]] = {}  # of nodes that are down
        self.unfinished: dict[Any, None] = {}
        self.opening: dict[Any, None] = {}
        self.refused: dict[tuple[int, int], int] = {}  # where nobody listened -> who asked last
        self.out_of_reach: dict[str, None] = {}  # see `RunDiagnostics.loopback_only_listeners`

    @cached_property
    def tls(self) -> TlsConnections:
        """The TLS connections of Python nodes in this run."""
        from demi.interpose.python.tls import TlsConnections  # processes do not need `ssl`

        return TlsConnections()

    # ---- what a way of intercepting says

    def find(self, host: Any, address: Address) -> int | None:
        """The index of the node behind an address, as seen from a node."""
        raise NotImplementedError

    def rests(self, host: Any) -> bool:
        """Does a node wait for something outside?"""
        raise NotImplementedError

    def name_of_end(self, end: Any) -> str:
        """What the end of what a socket sends is called."""
        raise NotImplementedError

    def stands_for(self, end: Any, index: int) -> bool:
        """Does something else answer in the place of a node?"""
        return False

    def chosen(self, packet: WirePacket) -> bool:
        """What stands for a node has several answers, and this one arrives."""
        raise NotImplementedError

    def astray(self, sock: Any, data: bytes, address: Address) -> None:
        """A datagram is for nobody here: it is lost, and so is one for everybody."""
        to = address[0]
        if to not in self._nowhere:
            self._nowhere.add(to)
            self.tells(
                f"{sock.host.name} sends datagrams to {to}, which is no node; groups and broadcasts are not"
                " simulated"
            )

    def loses(self, lane: Lane) -> bool:
        """Is a datagram lost on its way?"""
        way = lane.src, lane.dst
        return way in self.net.cut or (way in self.net.held and not self.rules.silent)

    def numeric(self, host: Any, address: Address) -> Address:
        """The address that a program of a node means by a name."""
        return address

    def name_datagram(self, data: bytes, port: int) -> tuple[str, Any]:
        """The label of a datagram to a port, and how it reads."""
        return DATAGRAM, None

    def reports(self, host: Any, port: int) -> tuple[Callable[[str], None], Callable[[], None]]:
        """Who is told that a framing was given up, and that there is none."""
        return (lambda why: None), (lambda: None)

    def tells(self, why: str) -> None:
        """Something that whoever runs the system should know."""

    # ---- for machines

    def leaves(self, op: str, src: TcpSocket, dst: TcpSocket | None, data: bytes) -> None:
        """Something leaves a machine that no program has sent; see `Post`."""
        assert isinstance(src, StreamSocket)
        if op == CONNECT:
            self.connects(src)
        else:
            src.push(WirePacket(op, op))

    def connects(self, end: Any) -> None:
        """A program asks for a connection."""
        host, net = end.host, self.net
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
            self.not_made(end, index)
            end.take(REFUSED)
            if index is None or way in net.cut:
                end.error = EHOSTUNREACH if index is None else self.cut_off
            return
        out, inn = net.connection(host.index, index)
        port = end.remote[1]
        asks, answers = streams(self._framing(port), *self.reports(host, port), self._known)
        end.joins(out, inn, asks)
        if self.stands_for(end, index):
            end.take(ACCEPTED)
            return
        peer = self._host(index) if self.first else None
        known = peer is not None and self.listener(peer, end.remote) is not None and not out.holds
        opening = PendingConnection(end.remote, end.local, answers, inn, not known)
        if known:
            end.opens = opening
            self.opening[end] = None
            end.take(ACCEPTED)
        else:
            net.push(out, WirePacket(CONNECT, CONNECT, args=opening))

    def listener(self, host: Any, address: Address) -> Any:
        """Who takes a connection to an address of a node."""
        found = host.machine.listener(address)
        if found is None and host.machine.listener(("127.0.0.1", address[1])) is not None:
            why = f"{host.name} listens at 127.0.0.1:{address[1]}, which no other node reaches"
            self.out_of_reach[why] = None
            self.tells(why)
        return found

    def not_made(self, end: Any, index: int | None) -> None:
        """Whoever is served here did not get the connection that it needed."""
        if end.needed_by and index is not None:
            self.net.notes.append((NOT_MADE, end.host.index, index, end.needed_by))

    # ---- for the world

    def cut(self, a: int, b: int, one_way: bool) -> None:
        """A link is cut.  One way, it stalls connections; else these end.  Datagrams are lost."""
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
            end.severed()

    def heal(self, a: int, b: int, one_way: bool) -> None:
        """It delivers again."""
        self.net.free_way(a, b)
        if not one_way:
            self.net.free_way(b, a)
            self.net.cut.difference_update(((a, b), (b, a)))

    @property
    def is_done(self) -> bool:
        """Has `flush` nothing to do?"""
        return not (self.unfinished or self.opening)

    def flush(self) -> None:
        """The step is over: what was begun and not finished is sent as it is, by nodes at rest."""
        if not (self.unfinished or self.opening):  # `is_done` without its call
            return
        for end in self._of_nodes_at_rest(self.unfinished):
            if not end.lost:
                end.flush()
        # Of those that have said nothing yet, the server may speak first.
        for end in self._of_nodes_at_rest(self.opening):
            if end.opens is not None and not end.lost:
                end.push(WirePacket(CONNECT, CONNECT))

    def _of_nodes_at_rest(self, ends: dict[Any, None]) -> Iterable[Any]:
        """Take out the ends whose nodes wait for something outside."""
        if not ends:
            return ()
        found = [end for end in ends if self.rests(end.host)]
        for end in found:
            del ends[end]
        return found

    def now(self, node: int) -> float:
        """Seconds at a node that is up."""
        found: float = self._host(node).machine.now()
        return found

    def dies(self, host: Any, off: bool) -> None:
        """The program of a node is gone.  off: so is its machine, which answers nothing until it starts."""
        for end in [*host.machine.connections]:
            end.vanish(off)
        if self.rules.silent:
            return
        if off:
            self._off.setdefault(host.index, {})
        else:
            self._kept[host.index] = host.machine.kept()

    def starts(self, machine: MachinePorts, node: int) -> MachinePorts:
        """A program begins on a machine, where another one may have run a moment ago.

        In every second run its messages come as packets do, and so they do in explorations, whose seed is 0:
        a program that is right then is right where they come whole.
        """
        if not (self.whole or self.rules.silent):
            machine.packet = PACKET
        machine.used.update(self._kept.pop(node, {}))
        return machine

    def switch_on(self, node: int) -> None:
        """It is there again; what others tried to send to it meanwhile is sent once more, as TCP does."""
        for lane, packet in self._off.pop(node, {}).items():
            if not lane.begin.lost:
                self.net.push(lane, packet)

    def forget(self) -> None:
        """The run is over: a message that somebody keeps knows who carried it, and nobody else."""
        ended: Any = self
        ended.net = ended._host = ended.unfinished = ended.opening = None

    def waiting(self) -> list[str]:
        """What is sent again and again to nodes without power, for a digest."""
        return [
            f"{node} {packet.label}" for node, all_ in self._off.items() for packet in all_.values()
        ]

    def arrive(self, lane: Lane, packet: WirePacket) -> bool:
        """A message reached its node.  False: nobody received it."""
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
            return host is not None and self.hears(host, packet)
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
        heard = end.receive(packet)
        return heard

    def hears(self, host: Any, packet: WirePacket) -> bool:
        """A datagram reached a node that is up.  False: nobody received it."""
        address, sender, asks = packet.args
        there = host.machine.datagrams.get(address[1], ())
        sock: Any
        if len(there) == 1:
            (sock,) = there
            if sock.local[0] == ANYWHERE and not sock.remote[1]:  # as most: it hears everybody
                sock.hears(packet.data, sender)
                return True
        sock = nearest(there) if self.rules.silent else hearer(there, address, sender)
        if sock is not None:
            sock.hears(packet.data, sender)
            return True
        if asks is not None and not self.rules.silent:  # its machine says so (ICMP)
            asks.unreachable(host.index)
        return False

    def _accepted(self, host: Any, lane: Lane, opening: PendingConnection) -> bool:
        """Does the node take the connection?  If not, its machine tells the client."""
        listener = self.listener(host, opening.address) if host is not None else None
        if listener is None:
            self.refused[lane.dst, opening.port] = lane.src
            if not opening.back.deaf:
                op = REFUSED if opening.answer else RESET
                self.net.push(opening.back, WirePacket(op, op))
            return False
        made: Any = host.machine.child(listener, opening.address, opening.peer)
        made.joins(opening.back, lane, opening.framing)
        if opening.answer and (self.rules.silent or not opening.back.deaf):
            self.net.push(opening.back, WirePacket(ACCEPTED, ACCEPTED))
        listener.wakes()
        return True

    def duplicate(self, event: Event) -> None:
        """A request arrives once more, as a retry by somebody in between whose answer nobody reads."""
        packet, lane = self.net.peek(event), self.net.lane_of(event)
        again, back = self.net.connection(lane.src, lane.dst)
        back.deaf = True
        client = lane.begin
        address = client.remote
        ask, reply = streams(self._framing(address[1]), known=self._known)
        ask.feed(packet.data)  # so that the reply is recognized
        opening = PendingConnection(
            address, (next(iter(client.ports.addresses)), 1), reply, back, False
        )
        self.net.push(again, replace(packet, args=opening))
