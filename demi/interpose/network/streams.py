"""The TCP sockets of nodes: which bytes of a connection are one message, and whose call it is.

What is written is cut into frames at the send (`demi/interpose/framing`), and a direction of a
connection is a lane, so a message in flight is data, whatever runs the nodes at its ends.

The ways of intercepting differ in who names a call and who is told that a socket has changed: that is what a
subclass says.  Not here: the states of a connection (`machine/tcp.py`), who connects to whom (`ports.py`).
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
    """One message; a Struct, whose fields are read three times as fast as those of a named tuple.

    op: what arriving does.  call: the causal id of the request it belongs to.  kind: request, response or
    empty.  read: the parser of `data` for people and fingerprints; None shows the bytes.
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
    """A TCP socket of a node.

    out, inn: the lanes of its connection; framing: cuts what it sends; joined: it has them, else its peer is
    in the same node.  asked: the ids of the calls whose answers it waits for, in order.  opens: a client that
    the server has not been told of: what to tell it.  needed_by: the call for which its program connects.
    wires: see `Ports`.  outgoing: notes of what leaves, (receiver, lane, bytes), for a digest.
    """

    __slots__ = (
        "asked", "framing", "host", "inn", "joined", "needed_by", "net", "opens", "out", "outgoing", "wires",
    )  # fmt: skip

    out: Lane
    inn: Lane
    framing: RecognizedStream

    def __init__(self, ports: MachinePorts, host: Any, wires: Any) -> None:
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
        """It has a connection, or asks for one."""
        self.out, self.inn, self.framing, self.joined = out, inn, framing, True
        inn.end = out.begin = self
        self.ports.connections.append(self)

    @property
    def lost(self) -> bool:
        """Does its program hear nothing of it any more?"""
        return self.gone or self.state == CLOSED

    # ---- what a way of intercepting says

    def begins(self) -> None:
        """Its program connects: for which call?"""

    def begins_call(self, alone: bool) -> str:
        """The id of a request that is being sent.  alone: no other one waits for its answer here."""
        raise NotImplementedError

    def answers_call(self) -> str:
        """The id of the request that is being answered."""
        raise NotImplementedError

    def wakes(self) -> None:
        """Something has arrived: who waits for it may look."""
        raise NotImplementedError

    # ---- what leaves

    def tell(self, op: str, data: bytes = b"") -> None:
        if not self.joined:
            super().tell(op, data)
            return
        if self.framing.pending and op in (FIN, RESET):
            self.flush()
        self.push(WirePacket(op, self.wires.name_of_end(self) if op == FIN else op))

    def writes(self, data: bytes) -> None:
        if not self.joined:
            super().writes(data)
            return
        if self.outgoing is not None:
            self.outgoing.append((self.out.dst, self.out.number, data))
        framing = self.framing
        one = framing.whole(data)
        if one is not None:
            self._send(one)
            return
        for frame in framing.goes_on(data):
            self._send(frame)
        if framing.pending:
            self.wires.unfinished[self] = None

    def flush(self) -> None:
        """Send what is not a whole message: the program has come to rest without finishing it."""
        for frame in self.framing.part():
            self._send(frame)

    def _send(self, frame: Any) -> None:
        label, data = frame
        kind = call = ""
        framing = self.framing
        exchange = framing.exchange
        if exchange is not None and exchange.calls:
            if framing.answers:
                kind, call = RESPONSE, self.answers_call()
                if exchange.upgraded and label.startswith("101"):
                    exchange.calls = False
            else:
                kind, call = REQUEST, self.begins_call(True)
        read = None
        if type(data) is not bytes:  # the program is given bytes, not our class
            shared = getattr(data, "call", None)
            if shared is not None:
                kind, call = self._one_of_many(shared)
            read, data = getattr(data, "read", None), bytes(data)
        packet = WirePacket(DATA, label, data, call, kind, read)
        if self.opens is None and not self.out.deaf:
            self.net.push(self.out, packet)
        else:
            self.push(packet)
        if kind == REQUEST and self.net.on_request is not None:
            self.net.on_request()

    def _one_of_many(self, shared: Any) -> tuple[str, str]:
        """(kind, id) of a message whose connection has several calls at once; a call is asked once.

        shared: see `demi.interpose.framing.FramedMessage.call`.
        """
        if self.framing.answers:
            return (RESPONSE, shared.id) if shared.id else ("", "")
        if shared.id:
            return "", ""
        shared.id = self.begins_call(False)
        return REQUEST, shared.id

    def push(self, packet: WirePacket) -> None:
        """Send; the first message of a client opens the connection.

        What only a machine would hear, since the program of the other end has closed it, is no event.
        """
        out, net = self.out, self.net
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
        """No program at the other end would read it."""
        self.net.step.wide = True  # earlier, it would have been sent

    # ---- what ends it

    def close(self) -> None:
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
        self.hears_no_more(asks or self.wires.rules.silent)

    def hears_no_more(self, nothing: bool = False) -> None:
        """What is on its way to a program that has closed.  nothing: that is not answered, either."""
        net, out, inn = self.net, self.out, self.inn
        if nothing:
            inn.deaf = True
            net.clear(inn)
        elif out.end is not None and out.end.gone:  # nobody is left to be told
            for lane in (inn, out):
                if lane.queue:
                    net.clear(lane)
        elif inn.queue:
            for event in [one for one in net.on(inn) if net.flight[one].op != DATA]:
                net.drop(event)

    def unanswered(self) -> None:
        """The connection ends: no answer comes any more."""
        if self.asked:
            self.net.notes += [(BROKEN, self.out.src, self.out.dst, call) for call in self.asked]
            self.asked = {}

    def vanish(self, off: bool) -> None:
        """The program died.  Its machine closes what it had open, unless that is off as well."""
        if self.gone:
            return
        if not self.lost:
            self.unanswered()
            if not off:
                self.close()
                net = self.net
                if not self.silenced and any(
                    net.flight[one].op == DATA for one in net.on(self.inn)
                ):
                    self.silenced = True
                    self.push(WirePacket(RESET, RESET))
                if self.state == FIN_WAIT and not self.silenced:
                    self.free_at = self.ports.now() + TIME_WAIT
        self.ends_here(False)

    def ends_here(self, deaf: bool) -> None:
        """No program has it any more.  deaf: nor does its machine answer."""
        self.gone, self.state = True, CLOSED
        self.inn.deaf = deaf or self.inn.deaf
        self.net.clear(self.inn)

    def severed(self) -> None:
        """The link is cut: what is in flight to this end is lost and it will be told."""
        if not self.lost:
            self.net.clear(self.inn)
            self.net.push(self.inn, WirePacket(RESET, RESET))

    # ---- what arrives

    def receive(self, packet: WirePacket) -> bool:
        """A message arrived.  False: no program receives it."""
        op, heard = packet.op, not self.gone
        if op in (RESET, REFUSED) and heard:
            self.unanswered()
        self.take(op, packet.data, self)
        if heard:
            self.wakes()
        return heard
