"""What hosts send and answer: ARP, datagrams, pings and TCP handshakes, and the pings that end a run.

A *plain* host knows every address, sends datagrams and answers only ARP. A *real* one resolves addresses
first, uses its gateway for other subnets, and ignores frames that are meant for others.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, NamedTuple

from demi.targets.sdn import packets
from demi.targets.sdn.arrivals import Arrivals
from demi.targets.sdn.clock import PING, STREAM
from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.network.table import Entry
from demi.targets.sdn.network.wiring import Host, Port
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.packets import ARP, ARP_REPLY, ARP_REQUEST, ICMP, TCP, UDP, Packet

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld

Ends = tuple[int, int]
Build = Callable[[Ends, Ends], bytes]
"""Builds a frame from the (MAC, IPv4) addresses of its source and its destination."""
_ADDRESS_BYTES = 12  # of a frame. A switch may insert a tag behind them.
PAYLOAD = b"demi"
UDP_PORT = 7
TCP_PORT = 80
CLIENT_PORT = 40000
PING_PATIENCE = (0.0, 1.0, 2.0, 4.0)
"""The seconds for which each attempt of a final ping waits, once nothing is in flight."""
STREAM_PINGS = 5
STREAM_SECONDS = 4.0
"""A stream keeps entries with the usual idle timeouts in use for longer than the network has to settle."""
WAITING_MAX = 3  # packets that a host keeps for an unresolved address


Passage = tuple[str, Sequence[Entry]]
"""A switch, and the flow entries that a packet has matched there."""


class Loss(NamedTuple):
    """A frame of a ping has ended at the last of some switches, for one of that switch's reasons."""

    is_reply: bool
    hops: Sequence[Passage]
    why: str


@dataclass(slots=True)
class FinalPing:
    """A ping that is repeated until it is answered, while nothing else happens to the network."""

    src: Host
    dst: Host
    attempts: int = 0
    was_dropped: bool = False
    """A flow entry has dropped the last attempt."""
    hops: dict[bytes, list[Passage]] = field(default_factory=dict)
    """For each frame between the two hosts in the last attempt, the switches that it has reached."""
    loss: Loss | None = None
    """The last of those frames that a switch has not passed on."""


class HostTraffic:
    """The traffic of all hosts in one run.

    Attributes:
        sent: The datagrams, pings and TCP connections that inputs have started.
        delivered: Those of them that have reached their host.
        lacks_buffers: A packet was lost because the controller expected its switch to have kept it.
        echoed: The first host that has received its own broadcast, or "".
        tried, answered: The (source, destination) pairs that have had a final ping, and any answered one.
        failed: The final ping that has just been given up, or None.
    """

    def __init__(self, world: NetworkWorld, is_real: bool) -> None:
        self._world = world
        self.is_real = is_real
        self.sent = 0
        self.delivered = 0
        self.arrivals = Arrivals()
        self.lacks_buffers = False
        self.echoed = ""
        self._broadcasts: dict[str, set[bytes]] = {}  # by host, without their addresses
        self._sent_from: dict[str, set[Port]] = {}  # by host, since the network was last empty
        # by protocol
        self._sent = Counter[int]()
        self._delivered = Counter[int]()
        self.tried: set[tuple[str, str]] = set()
        self.answered: set[tuple[str, str]] = set()
        self.failed: FinalPing | None = None
        self._final: FinalPing | None = None
        self._streams: dict[
            str, tuple[str, int]
        ] = {}  # by source: the destination and the pings left
        self._under_way: Counter[tuple[int, int]] = Counter()  # by protocol and source address
        hosts = world.wiring.hosts.values()
        for host in hosts if world.topology.has_static_arp else ():
            host.neighbours = {other.ip: other.mac for other in hosts}

    def by_protocol(self) -> dict[str, tuple[int, int]]:
        """Return how many packets of each protocol were sent, and how many of them delivered."""
        names = {UDP: "UDP", ICMP: "ICMP", TCP: "TCP"}
        return {
            names[number]: (sent, self._delivered[number]) for number, sent in self._sent.items()
        }

    # ---- sending

    def start(self, src: Host, protocol: int, to: str, port: int = 0) -> None:
        """Send a datagram, a ping or a TCP SYN to a host's name or an IPv4 address."""
        builders: dict[int, Build] = {
            UDP: partial(packets.udp_frame, port=port, payload=PAYLOAD),
            TCP: partial(packets.tcp_frame, ports=(CLIENT_PORT, port), flags=packets.SYN),
            ICMP: partial(packets.ping_frame, kind=packets.ECHO_REQUEST),
        }
        dst = self._world.wiring.hosts.get(to)
        ip = dst.ip if dst is not None else int(IPv4Address(to))
        self.sent += 1
        self._sent[protocol] += 1
        self._under_way[protocol, src.ip] += 1
        if dst is not None:
            self.arrivals.note_start(src, dst, protocol, self._world.is_empty())
        if self.is_real:
            self._route(src, ip, builders[protocol])
        else:
            mac = dst.mac if dst is not None else 0x0200 << 32 | ip
            self._world.host_sends(src, builders[protocol](src.ends, (mac, ip)))

    def begin_stream(self, src: Host, to: str) -> None:
        """Ping a host every few seconds for a while. This ends the source's earlier stream."""
        self._streams[src.name] = to, STREAM_PINGS
        self.continue_stream(src)

    def continue_stream(self, src: Host) -> None:
        """Send the next ping of a host's stream, and set the timer for the one after it."""
        to, left = self._streams[src.name]
        self._streams[src.name] = to, left - 1
        self.start(src, ICMP, to)
        world = self._world
        deadline = world.clock.now + STREAM_SECONDS if left > 1 else None
        world.clock.set(world.index[src.name], STREAM, deadline, world.current)

    def _route(self, host: Host, ip: int, build: Build) -> None:
        """Send a packet, or keep it and ask for the address of its next hop."""
        hop = host.next_hop(ip)
        if hop in host.neighbours:
            self._world.host_sends(host, build(host.ends, (host.neighbours[hop], ip)))
        elif hop:
            host.waiting[hop] = [*host.waiting.get(hop, ()), (ip, build)][-WAITING_MAX:]
            self._world.host_sends(host, packets.arp_frame(ARP_REQUEST, host.ends, (0, hop)))

    def note_frame(self, host: Host, packet: Packet) -> None:
        """Record where a host is when it sends a frame, and what it broadcasts."""
        if packet.headers[oxm.ETH_DST] == packets.BROADCAST:
            self._broadcasts.setdefault(host.name, set()).add(packet.data[_ADDRESS_BYTES:])
        if self._world.is_empty():
            self._sent_from.clear()
        self._sent_from.setdefault(host.name, set()).add(host.at)

    # ---- receiving

    def hear(self, host: Host, packet: Packet) -> None:
        """Deliver a frame to a host, which may answer it."""
        headers = packet.headers
        if headers[oxm.ETH_TYPE] == packets.LLDP:
            return
        host.heard += 1
        is_own = (headers[oxm.ETH_SRC], headers[oxm.ETH_DST]) == (host.mac, packets.BROADCAST)
        # The probes of Floodlight have the datapath id as their source, which may be a host's address.
        is_own = is_own and any(sent in packet.data for sent in self._broadcasts.get(host.name, ()))
        # A host that moves while its broadcast spreads rightly gets it at its new port.
        if is_own and self._sent_from.get(host.name) == {host.at}:
            self.echoed = self.echoed or host.name
        is_addressed = headers[oxm.ETH_DST] in (host.mac, packets.BROADCAST)
        if self.is_real and (not is_addressed or headers[oxm.VLAN_VID] > 0):
            return
        if headers[oxm.ETH_TYPE] == ARP and headers[oxm.ETH_SRC] != host.mac:
            self._hear_arp(host, headers)
        elif headers[oxm.IPV4_DST] == host.ip or (is_addressed and not self.is_real):
            self._hear_ip(host, packet)

    def _hear_arp(self, host: Host, headers: oxm.Headers) -> None:
        """Answer a request for the host's address, and learn the sender's as RFC 826 says."""
        mac = headers[oxm.ARP_SHA]
        ip = headers[oxm.ARP_SPA]
        is_target = headers[oxm.ARP_TPA] == host.ip
        if is_target and headers[oxm.ARP_OP] == ARP_REQUEST:
            self._world.host_sends(host, packets.arp_frame(ARP_REPLY, host.ends, (mac, ip)))
        if self.is_real and (is_target or ip in host.neighbours or ip in host.waiting):
            host.neighbours[ip] = mac
            for destination, build in host.waiting.pop(ip, ()):
                self._route(host, destination, build)

    def _hear_ip(self, host: Host, packet: Packet) -> None:
        """Count a packet that has arrived, and answer a ping or a step of a TCP handshake."""
        headers = packet.headers
        protocol = headers[oxm.IP_PROTO]
        source = headers[oxm.IPV4_SRC]
        flags = packets.tcp_flags(packet) if protocol == TCP else 0
        is_ping = headers[oxm.ICMPV4_TYPE] == packets.ECHO_REQUEST
        if protocol == UDP or is_ping or flags == packets.SYN:
            self._count_arrival(protocol, source)
            self.arrivals.note_arrival(host, headers)
        if not self.is_real:
            return
        if is_ping:
            self._route(host, source, partial(packets.ping_frame, kind=packets.ECHO_REPLY))
        elif headers[oxm.ICMPV4_TYPE] == packets.ECHO_REPLY:
            self._note_answer(host, source)
        elif flags & packets.SYN:
            ports = headers[oxm.TCP_DST], headers[oxm.TCP_SRC]
            answer = packets.ACK if flags & packets.ACK else packets.SYN | packets.ACK
            self._route(host, source, partial(packets.tcp_frame, ports=ports, flags=answer))

    def _count_arrival(self, protocol: int, source: int) -> None:
        """Count a packet as delivered, unless it is a further copy."""
        key = protocol, source
        if key not in self._under_way:  # The network has rewritten its source.
            key = next((other for other in +self._under_way if other[0] == protocol), key)
        if self._under_way[key]:
            self._under_way[key] -= 1
            self.delivered += 1
            self._delivered[protocol] += 1

    def _note_answer(self, host: Host, source: int) -> None:
        """Record that a host's ping was answered, which ends a final ping."""
        hosts = self._world.wiring.hosts.values()
        self.answered.update((host.name, other.name) for other in hosts if other.ip == source)
        if self._final is not None and (self._final.src, self._final.dst.ip) == (host, source):
            self.end_final_ping()

    # ---- the pings that end a run

    def begin_final_ping(self, src: Host, dst: Host) -> None:
        """Ping a host until it answers, or until the attempts are used up."""
        self.tried.add((src.name, dst.name))
        self._final = FinalPing(src, dst)
        self.repeat_final_ping()

    def repeat_final_ping(self) -> None:
        """Make the next attempt, or give up."""
        ping = self._final
        world = self._world
        assert ping is not None
        if ping.attempts == len(PING_PATIENCE):
            self.failed = ping
            self._final = None
            return
        if ping.attempts and not world.topology.has_static_arp:
            # Without an answer, a real host doubts the address that it knows, and asks again.
            ping.src.neighbours.pop(ping.src.next_hop(ping.dst.ip), None)
        deadline = world.clock.now + PING_PATIENCE[ping.attempts]
        ping.attempts += 1
        ping.was_dropped = False
        ping.hops = {}
        ping.loss = None
        self.start(ping.src, ICMP, ping.dst.name)
        world.clock.horizon = max(world.clock.horizon, deadline)
        world.clock.set(world.index[ping.src.name], PING, deadline, world.current)

    def end_final_ping(self) -> None:
        """Stop a final ping without a verdict, if one is under way."""
        world = self._world
        if self._final is not None:
            world.clock.set(world.index[self._final.src.name], PING, None, world.current)
        self._final = None
        self.failed = None

    def note_hop(self, name: str, switch: Switch, packet: Packet, is_passed_on: bool) -> None:
        """Record what a switch has just done with a packet, if that is part of a final ping."""
        ping = self._final
        if ping is None:
            return
        ends = packet.headers[oxm.ETH_SRC], packet.headers[oxm.ETH_DST]
        if set(ends) != {ping.src.mac, ping.dst.mac}:
            return
        is_reply = ends[0] != ping.src.mac
        sender = ping.dst if is_reply else ping.src
        earlier = [] if name == sender.at[0] else ping.hops.get(packet.data, [])
        hops = ping.hops[packet.data] = [*earlier, (name, switch.matched)]
        if switch.lost and not is_passed_on:
            ping.loss = Loss(is_reply, hops, switch.lost[0])

    def note_drop(self, packet: Packet) -> None:
        """Record that a flow entry has dropped a packet."""
        if self._final is not None and packet.headers[oxm.ETH_TYPE] != packets.LLDP:
            self._final.was_dropped = True
