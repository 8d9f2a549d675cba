"""Simulate the TCP sockets of nodes: split what they write into messages and attribute calls.

Written bytes are split into frames when they are sent (`demi/interpose/framing`), and each direction of
a connection is a lane. Messages in flight are therefore plain data in every runtime. Subclasses decide
how calls get their ids and who is woken when a socket changes.

`machine/tcp.py` implements the TCP states, and `ports.py` establishes connections.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from demi.core.calls import BROKEN, REQUEST, RESPONSE
from demi.machine.lanes import Lane, LaneNet
from demi.machine.tcp import (
    CLOSED,
    DATA,
    FIN,
    FIN_WAIT,
    REFUSED,
    RESET,
    SYN_SENT,
    TIME_WAIT,
    MachinePorts,
    TcpSocket,
)

if TYPE_CHECKING:
    from demi.interpose.framing.recognize import RecognizedStream


class WirePacket(msgspec.Struct, frozen=True):
    """A message in flight on the simulated network.

    It is a Struct because its fields are read three times as fast as a named tuple's.

    Attributes:
        op: What happens when it arrives, such as data, a connection request or a reset.
        call: The id of the call that it belongs to.
        kind: `request`, `response` or empty.
        read: Decodes `data` for display and fingerprints; with None the raw bytes are shown.
    """

    op: str
    label: str
    data: bytes = b""
    call: str = ""
    kind: str = ""
    read: Any = None
    args: Any = None
    record_type: int = 0
    """On a TLS connection, how to encrypt `data` if it is not the application's; see `tls.py`."""


OUTCOME = (
    "outcome"  # an `op`: one of several answers that something in the place of a node may give
)


class StreamSocket(TcpSocket):
    """A simulated TCP socket of a node.

    Attributes:
        out: The lane of its connection that it sends on.
        inn: The lane that it receives on.
        framing: Splits what it sends into messages.
        joined: Whether it has lanes; a connection within one node has none.
        asked: The ids of the calls whose responses it awaits, in order.
        opens: The connection request to attach to its first message, until that is sent.
        needed_by: The call for which its program is connecting.
        wires: The `Ports` of the run.
        outgoing: A record of (receiver, lane, bytes) for each write, for a state digest.
    """

    __slots__ = (
        "asked",
        "framing",
        "host",
        "inn",
        "joined",
        "needed_by",
        "net",
        "opens",
        "out",
        "outgoing",
        "wires",
    )

    out: Lane
    inn: Lane
    framing: RecognizedStream

    def __init__(self, ports: MachinePorts, host: Any, wires: Any) -> None:
        """Create an unconnected TCP socket on the node `host`. `ports` holds that machine's port tables,
        and `wires` is the run's network (`Ports`).
        """
        TcpSocket.__init__(self, ports)
        self.host = host
        self.wires = wires
        self.net: LaneNet = wires.net
        self.opens: Any = None
        self.asked: dict[str, Any] = {}
        self.joined = False
        self.needed_by = ""
        self.outgoing: list[Any] | None = None

    def joins(self, out: Lane, inn: Lane, framing: RecognizedStream) -> None:
        """Attach the socket to the two lanes of a connection."""
        self.out = out
        self.inn = inn
        self.framing = framing
        self.joined = True
        inn.end = out.begin = self
        self.ports.connections.append(self)

    @property
    def lost(self) -> bool:
        """Whether the socket is closed, so that its program receives nothing more."""
        return self.gone or self.state == CLOSED

    # ---- what a way of intercepting says

    def begins(self) -> None:
        """Record which call the program is serving as it starts to connect."""

    def begins_call(self, alone: bool) -> str:
        """Return the id for a request that is being sent.

        `alone` is true if no other request on this connection can be awaiting its response.
        """
        raise NotImplementedError

    def answers_call(self) -> str:
        """Return the id of the request that is being answered."""
        raise NotImplementedError

    def wakes(self) -> None:
        """Wake whatever waits for this socket, because something has arrived."""
        raise NotImplementedError

    # ---- what leaves

    def tell(self, op: str, data: bytes = b"") -> None:
        """Send a control packet to the peer. Before a FIN or a reset, send any incomplete message."""
        if not self.joined:
            super().tell(op, data)
            return
        if self.framing.pending and op in (FIN, RESET):
            self.flush()
        self.push(WirePacket(op, self.wires.name_of_end(self) if op == FIN else op))

    def writes(self, data: bytes) -> None:
        """Split the bytes that the program has written into messages, and send the complete ones."""
        if not self.joined:
            super().writes(data)
            return
        if self.outgoing is not None:
            self.outgoing.append((self.out.dst, self.out.number, data))
        framing = self.framing
        single = framing.whole(data)
        if single is not None:
            self._send(single)
            return
        for frame in framing.feed_continuation(data):
            self._send(frame)
        if framing.pending:
            self.wires.unfinished[self] = None

    def flush(self) -> None:
        """Send the incomplete message, because the program went idle without finishing it."""
        for frame in self.framing.part():
            self._send(frame)

    def _send(self, frame: Any) -> None:
        """Send one frame as a packet, marked as the request or response of a call if it is one."""
        label, data = frame
        kind = call = ""
        framing = self.framing
        exchange = framing.exchange
        if exchange is not None and exchange.calls:
            if framing.answers:
                kind = RESPONSE
                call = self.answers_call()
                if exchange.upgraded and label.startswith("101"):
                    exchange.calls = False
            else:
                kind = REQUEST
                call = self.begins_call(True)
        read = None
        if type(data) is not bytes:  # the program is given bytes, not our class
            shared = getattr(data, "call", None)
            if shared is not None:
                kind, call = self._one_of_many(shared)
            read = getattr(data, "read", None)
            data = bytes(data)
        packet = WirePacket(DATA, label, data, call, kind, read)
        if self.opens is None and not self.out.deaf:
            self.net.push(self.out, packet)
        else:
            self.push(packet)
        if kind == REQUEST and self.net.on_request is not None:
            self.net.on_request()

    def _one_of_many(self, shared: Any) -> tuple[str, str]:
        """Return (kind, call id) for a message on a connection with concurrent calls.

        Only a call's first message counts as its request. `shared` is `FramedMessage.call`.
        """
        if self.framing.answers:
            return (RESPONSE, shared.id) if shared.id else ("", "")
        if shared.id:
            return "", ""
        shared.id = self.begins_call(False)
        return REQUEST, shared.id

    def push(self, packet: WirePacket) -> None:
        """Send a packet; a client's first packet also opens the connection.

        A control packet for a peer that has already closed its socket creates no event.
        """
        out = self.out
        net = self.net
        if out.deaf:
            self.unheard(packet)
            return
        if self.opens is not None:
            packet = replace(packet, args=self.opens)
            self.opens = None
        elif packet.op != DATA and out.end is not None and out.end.gone:
            self.unheard(packet)
            return
        net.push(out, packet)

    def unheard(self, packet: WirePacket) -> None:
        """Discard a packet that no program would read, and mark the step as affecting other nodes."""
        self.net.step.wide = True  # earlier, it would have been sent

    # ---- what ends it

    def close(self) -> None:
        """Close the socket, mark its unanswered calls as broken, and drop packets that can have no effect."""
        if self.gone:
            return
        if not self.joined:
            TcpSocket.close(self)
            return
        self.unanswered()
        asks = self.state == SYN_SENT
        TcpSocket.close(self)
        if asks:  # given up: the server may still accept, and is told
            self.push(WirePacket(RESET, RESET))
        self.hears_no_more(asks)

    def hears_no_more(self, nothing: bool = False) -> None:
        """Drop the packets in flight to a closed socket that can have no effect.

        With `nothing`, all of them are dropped and none is answered with a reset.
        """
        net = self.net
        out = self.out
        inn = self.inn
        if nothing:
            inn.deaf = True
            net.clear(inn)
        elif out.end is not None and out.end.gone:  # nobody is left to be told
            for lane in (inn, out):
                if lane.queue:
                    net.clear(lane)
        elif inn.queue:
            for event in [event for event in net.on(inn) if net.flight[event].op != DATA]:
                net.drop(event)

    def unanswered(self) -> None:
        """Mark the calls that still await a response as broken, because the connection is ending."""
        if self.asked:
            self.net.notes += [(BROKEN, self.out.src, self.out.dst, call) for call in self.asked]
            self.asked = {}

    def vanish(self, off: bool) -> None:
        """Handle the crash of the program: its machine closes the socket, unless it is `off` too."""
        if self.gone:
            return
        if not self.lost:
            self.unanswered()
            if not off:
                self.close()
                net = self.net
                if not self.silenced and any(
                    net.flight[event].op == DATA for event in net.on(self.inn)
                ):
                    self.silenced = True
                    self.push(WirePacket(RESET, RESET))
                if self.state == FIN_WAIT and not self.silenced:
                    self.free_at = self.ports.now() + TIME_WAIT
        self._end_here()

    def _end_here(self) -> None:
        """Mark the socket as closed and drop its incoming packets."""
        self.gone = True
        self.state = CLOSED
        self.net.clear(self.inn)

    def reset_after_cut(self) -> None:
        """Drop the packets in flight to this socket and send it a reset, because its link was cut."""
        if not self.lost:
            self.net.clear(self.inn)
            self.net.push(self.inn, WirePacket(RESET, RESET))

    # ---- what arrives

    def receive(self, packet: WirePacket) -> bool:
        """Handle a packet that has arrived; return False if no program receives it."""
        op = packet.op
        heard = not self.gone
        if op in (RESET, REFUSED) and heard:
            self.unanswered()
        self.take(op, packet.data, self)
        if heard:
            self.wakes()
        return heard
