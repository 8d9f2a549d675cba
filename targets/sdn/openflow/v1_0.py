"""Translate between a controller that speaks OpenFlow 1.0 and the switch model, which speaks 1.3.

The translation happens at the controller's end of a connection, so traces show every message in its 1.3
form. What a 1.0 switch does differently, such as asking the controller when no entry matches, is
switched on by the message `AS_1_0`. The optional packet buffers are here too, since only applications
for 1.0 rely on them. Sections are those of specification 1.0.0.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator

from demi.targets.sdn.network.multiparts import MORE, in_parts
from demi.targets.sdn.network.switch import ALL_TABLES
from demi.targets.sdn.network.table import covers
from demi.targets.sdn.openflow import messages, oxm
from demi.targets.sdn.openflow import v1_0_structures as old
from demi.targets.sdn.openflow.actions import Instructions, decode_instructions
from demi.targets.sdn.openflow.messages import AS_1_0, FlowMod, PacketOut
from demi.targets.sdn.openflow.wire import HEADER, NO_BUFFER, Malformed, Port, Type, pack

VERSION = 1
EXACT_PRIORITY = 0xFFFF
REQUESTS_KEPT = 1000
BUFFERS = 4096
_PORT_MOD, _STATS_REQUEST, _STATS_REPLY, _BARRIER_REQUEST, _BARRIER_REPLY = range(15, 20)
_QUEUES_REQUEST = 20
_QUEUES_REPLY = 21
_DESCRIPTION, _FLOWS, _AGGREGATE, _TABLES, _PORTS, _QUEUES = range(6)
_CAPABILITIES = 0x87  # statistics of flows, tables and ports, and IP addresses in ARP packets
_ACTIONS = 0xFFF
_EMERGENCY = 4
_FEATURES_BYTES = 24  # of the reply's body in 1.3, after which the switch appends its ports
_UNCHANGED = (
    Type.ERROR,
    Type.ECHO_REQUEST,
    Type.ECHO_REPLY,
    Type.FEATURES_REQUEST,
    Type.GET_CONFIG_REQUEST,
    Type.SET_CONFIG,
)
_BAD_VERSION = 1, 0
_ERRORS = {(5, 1): (3, 0), (5, 3): (3, 1), (7, 0): (4, 0), (7, 1): (4, 1), (1, 12): (1, 6)}
"""The errors of the switch model that have other numbers in 1.0."""


def _pack(kind: int, body: bytes, xid: int) -> bytes:
    """Prefix a message body with a header of OpenFlow 1.0."""
    return HEADER.pack(VERSION, kind, 8 + len(body), xid) + body


class Translator:
    """Translates the messages of one connection."""

    def __init__(self, table_size: int, has_buffers: bool = True) -> None:
        self._table_size = table_size
        self._has_buffers = has_buffers
        self._flows = b""
        """The parts of a reply with statistics so far."""
        self._requests: dict[tuple[int, int], bytes] = {}
        """The latest messages of the controller, by their type in 1.3 and their transaction id."""
        self._statistics: deque[bytes] = deque()
        """The requests for statistics that are not answered yet. A switch answers in order."""
        self._problems: deque[tuple[tuple[int, int], bytes]] = deque()
        self._buffers: dict[int, tuple[int, bytes]] = {}
        """The ingress port and the bytes of each buffered packet, oldest first."""
        self._next_buffer = 1

    # ---- from the controller

    def to_switch(self, data: bytes) -> tuple[list[bytes], str]:
        """Return the 1.3 messages for one message of the controller, and what is wrong with it, if anything.

        The switch must carry them out in one step, as `Switch.message` does when they are joined.
        A wrong message is passed on as one of another version, so that its error keeps its place among the
        switch's replies.
        """
        try:
            try:
                translated = list(self._translate_request(data))
            except struct.error:
                raise Malformed(f"a message of type {data[1]} is cut short") from None
        except Malformed as problem:
            self._problems.append((problem.code, data))
            return [_pack(0xFF, data[8:64], int.from_bytes(data[4:8]))], str(problem)
        for message in translated:
            key = message[1], int.from_bytes(data[4:8])
            self._requests.pop(key, None)
            self._requests[key] = data
        while len(self._requests) > REQUESTS_KEPT:
            del self._requests[next(iter(self._requests))]
        return translated, ""

    def _translate_request(self, data: bytes) -> Iterator[bytes]:
        """Yield the 1.3 messages for one message of the controller. Raises Malformed or struct.error."""
        version, kind, _, xid = HEADER.unpack_from(data)
        if version != VERSION:
            raise Malformed(f"OpenFlow version {version} is not 1.0", _BAD_VERSION)
        if kind == Type.HELLO:
            yield AS_1_0
        elif kind in _UNCHANGED:
            yield pack(kind, data[8:], xid)
        elif kind == Type.FLOW_MOD:
            yield from self._flow_mod(_decode_flow_mod(data), xid)
        elif kind == Type.PACKET_OUT:
            out = _decode_packet_out(data)
            yield messages.encode_packet_out(self._unbuffer(out), xid)
        elif kind == _PORT_MOD:
            port, *rest = struct.unpack_from("!H6sIII4x", data, 8)
            body = struct.pack("!I4x6s2xIII4x", old.widen_port(port), *rest)
            yield pack(Type.PORT_MOD, body, xid)
        elif kind == _BARRIER_REQUEST:
            yield pack(Type.BARRIER_REQUEST, b"", xid)
        elif kind in (_STATS_REQUEST, _QUEUES_REQUEST):
            yield pack(Type.MULTIPART_REQUEST, _statistics_request(data), xid)
            self._statistics.append(data)
        elif kind == Type.EXPERIMENTER:
            raise Malformed("the switch has no extensions of vendors", (1, 3))
        else:
            raise Malformed(f"the switch does not accept messages of type {kind}", (1, 1))

    def _flow_mod(self, mod: FlowMod, xid: int) -> Iterator[bytes]:
        """Yield a flow-mod, and a packet-out that applies its actions to the buffer that it names."""
        if not self._has_buffers:
            yield messages.encode_flow_mod(mod, xid)
            return
        yield messages.encode_flow_mod(mod._replace(buffer=NO_BUFFER), xid)
        if mod.buffer != NO_BUFFER and mod.command < messages.DELETE:
            port, _ = self._buffers.get(mod.buffer, (Port.ANY, b""))
            out = PacketOut(port, mod.instructions.apply, b"", mod.buffer)
            yield messages.encode_packet_out(self._unbuffer(out), xid)

    def _unbuffer(self, out: PacketOut) -> PacketOut:
        """Put a buffered packet into a packet-out. An unknown buffer is left for the switch to refuse."""
        if out.buffer not in self._buffers:
            return out
        return out._replace(data=self._buffers.pop(out.buffer)[1], buffer=NO_BUFFER)

    # ---- to the controller

    def _packet_in(self, body: bytes) -> bytes:
        """Buffer the packet of a packet-in, and return the message's body, which has all its bytes."""
        match, end = oxm.decode_match(body, 16)
        port = match[0][1]
        packet = body[end + 2 :]
        number = self._next_buffer
        if self._has_buffers:
            self._next_buffer += 1
            self._buffers[number] = port, packet
            self._buffers.pop(number - BUFFERS, None)
        else:
            number = NO_BUFFER
        return struct.pack("!IHHBx", number, len(packet), old.narrow_port(port), body[6]) + packet

    def to_controller(self, data: bytes) -> bytes:
        """Return the 1.0 form of a message of the switch, which is empty if it is part of a later one."""
        _, kind, _, xid = HEADER.unpack_from(data)
        body = data[8:]
        if kind == Type.MULTIPART_REPLY:
            return self._statistics_reply(body, xid)
        if kind == Type.ERROR:
            body = self._error(body, xid)
        elif kind == Type.FEATURES_REPLY:
            sizes = BUFFERS if self._has_buffers else 0, ALL_TABLES
            ports = old.encode_ports(body[_FEATURES_BYTES:])
            body = body[:8] + struct.pack("!IB3xII", *sizes, _CAPABILITIES, _ACTIONS) + ports
        elif kind == Type.PACKET_IN:
            body = self._packet_in(body)
        elif kind == Type.FLOW_REMOVED:
            match, _ = oxm.decode_match(body, 40)
            # Compared with 1.3, the table and the hard timeout are padding.
            rest = body[:11] + b"\0" + body[12:22] + b"\0\0" + body[24:40]
            body = old.encode_match(match) + rest
        elif kind == Type.PORT_STATUS:
            body = body[:8] + old.encode_ports(body[8:])
        elif kind == Type.BARRIER_REPLY:
            return _pack(_BARRIER_REPLY, body, xid)
        return _pack(kind, body, xid)

    def _error(self, body: bytes, xid: int) -> bytes:
        """Return the body of an error, with the codes of 1.0 and the request as the controller sent it."""
        kind, number = struct.unpack_from("!HH", body)
        if (kind, number) == _BAD_VERSION and self._problems:
            code, request = self._problems.popleft()
        else:
            code = _ERRORS.get((kind, number), (kind, number))
            request = self._requests.get((body[5], xid), b"")
        return struct.pack("!HH", *code) + request[:64]

    def _statistics_reply(self, reply: bytes, xid: int) -> bytes:
        """Return the answer to the oldest open request for statistics (section 5.3.5)."""
        body = reply[8:]
        self._flows += body
        if int.from_bytes(reply[2:4]) & MORE:
            return b""
        request = self._statistics.popleft()
        body = self._flows
        self._flows = b""
        if request[1] == _QUEUES_REQUEST:
            return _pack(_QUEUES_REPLY, request[8:10] + bytes(6), xid)
        kind = int.from_bytes(request[8:10])
        parts = list[bytes]()
        if kind == _FLOWS:
            *parts, body = in_parts(_selected_flows(body, request))
        elif kind == _AGGREGATE:
            flows = list(_selected_flows(body, request))
            packets = sum(int.from_bytes(flow[72:80]) for flow in flows)
            size = sum(int.from_bytes(flow[80:88]) for flow in flows)
            body = struct.pack("!QQI4x", packets, size, len(flows))
        elif kind == _TABLES:
            body = (
                struct.pack("!B3x32sII", 0, b"flows", (1 << 22) - 1, self._table_size) + body[4:24]
            )
        elif kind == _PORTS:
            ports = struct.iter_unpack("!2x2s4x96s8x", body)
            body = b"".join(number + bytes(6) + counters for number, counters in ports)
        elif kind == _QUEUES:
            body = b""
        earlier = (
            _pack(_STATS_REPLY, struct.pack("!HH", kind, MORE) + part, xid) for part in parts
        )
        return b"".join(earlier) + _pack(_STATS_REPLY, struct.pack("!HH", kind, 0) + body, xid)


def _decode_flow_mod(data: bytes) -> FlowMod:
    """Decode a flow-mod (section 5.3.3). An entry without wildcards outranks all others (section 3.4)."""
    match, is_exact = old.decode_match(data, 8)
    cookie, command, idle, hard, priority, buffer, port, flags = struct.unpack_from(
        "!QHHHHIHH", data, 48
    )
    if command > messages.DELETE_STRICT:
        raise Malformed(f"flow_mod command {command}", (3, 4))
    if flags & _EMERGENCY:
        raise Malformed("the switch has no emergency entries", (3, 0))
    return FlowMod(
        command,
        0,
        EXACT_PRIORITY if is_exact else priority,
        match,
        Instructions(old.decode_actions(data[72:])),
        cookie,
        idle=idle,
        hard=hard,
        buffer=buffer,
        out_port=old.widen_port(port),
        flags=flags,
    )


def _decode_packet_out(data: bytes) -> PacketOut:
    """Decode a packet-out (section 5.3.6)."""
    buffer, port, length = struct.unpack_from("!IHH", data, 8)
    if 16 + length > len(data):
        raise Malformed("the actions of a packet_out are cut short")
    actions = old.decode_actions(data[16 : 16 + length])
    return PacketOut(old.widen_port(port), actions, data[16 + length :], buffer)


def _statistics_request(data: bytes) -> bytes:
    """Return the body of the multipart request whose reply has what a request of 1.0 asks for."""
    kind = struct.unpack_from("!H2x", data, 8)[0]
    if data[1] == _QUEUES_REQUEST or kind in (_DESCRIPTION, _QUEUES):
        return struct.pack("!H6x", _DESCRIPTION)
    if kind in (_FLOWS, _AGGREGATE):
        table = struct.unpack_from("!40xB3x", data, 12)[0]
        head = struct.pack("!H6xB3xII20x", _FLOWS, table, Port.ANY, Port.ANY)
        return head + oxm.encode_match(())
    if kind == _TABLES:
        return struct.pack("!H6x", kind)
    if kind == _PORTS:
        port = struct.unpack_from("!H6x", data, 12)[0]
        return struct.pack("!H6xI4x", kind, old.widen_port(port))
    raise Malformed(f"statistics of type {kind}", (1, 3 if kind == 0xFFFF else 2))


def _selected_flows(flows: bytes, request: bytes) -> Iterator[bytes]:
    """Yield the ofp_flow_stats of those entries of a 1.3 reply that a request's match and port select."""
    wanted, _ = old.decode_match(request, 12)
    port = old.widen_port(int.from_bytes(request[54:56]))
    while flows:
        length = int.from_bytes(flows[:2])
        flow = flows[:length]
        flows = flows[length:]
        match, end = oxm.decode_match(flow, 48)
        actions = decode_instructions(flow, end).apply
        has_port = port == Port.ANY or any(action[:2] == ("output", port) for action in actions)
        if has_port and covers(wanted, match):
            rest = old.encode_match(match) + flow[4:18] + bytes(6) + flow[24:48]
            rest += old.encode_actions(actions)
            yield struct.pack("!H2x", 4 + len(rest)) + rest
