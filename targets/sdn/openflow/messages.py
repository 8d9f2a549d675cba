"""Decode the OpenFlow messages that a switch receives, and encode those that it sends.

Decoders raise `Malformed`, which carries the error code for the reply. Flow-mods, packet-outs and
group-mods can also be encoded, for built-in controllers (specification 1.3.5, sections 7.3 and 7.4).
"""

from __future__ import annotations

import json
import struct
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from demi.targets.sdn.openflow.actions import (
    DUPLICATE_INSTRUCTION,
    Action,
    Instructions,
    decode_actions,
    decode_instructions,
    encode_actions,
    encode_instructions,
)
from demi.targets.sdn.openflow.oxm import Match, decode_match, encode_match
from demi.targets.sdn.openflow.wire import NO_BUFFER, Malformed, Message, Port, Type, pack

ADD, MODIFY, MODIFY_STRICT, DELETE, DELETE_STRICT = range(5)
SEND_FLOW_REMOVED = 1
CHECK_OVERLAP = 2
RESET_COUNTS = 4
TABLE_ALL = 255
_FLOW_MOD = struct.Struct("!QQBBHHHIIIHxx")
_PORT = struct.Struct("!I4x6s2x16sIIIIIIII")
LINK_DOWN = 1
PORT_DOWN = 1
LIVE = 4
# bits of a port's configuration
NO_RECEIVE = 4
NO_FLOOD = 16
NO_FORWARD = 32
NO_PACKET_IN = 64
TEN_GIGABIT = 0x0840  # 10GB_FD | COPPER
# reasons of a PacketIn
NO_MATCH = 0
BY_ACTION = 1
IDLE, HARD, DELETED, GROUP_DELETED = range(4)  # reasons of a flow_removed
EXPERIMENTER = 0x64656D69  # whose messages of type EXPERIMENTER are ours
PORT_ADDED, PORT_DELETED, PORT_MODIFIED = range(3)


class FlowMod(NamedTuple):
    """A decoded OpenFlow flow-mod message, which adds, modifies or deletes flow entries."""

    command: int
    table: int
    priority: int
    match: Match
    instructions: Instructions
    cookie: int = 0
    cookie_mask: int = 0
    idle: int = 0
    hard: int = 0
    buffer: int = NO_BUFFER
    out_port: int = Port.ANY
    out_group: int = Port.ANY
    flags: int = 0


class PacketOut(NamedTuple):
    """A decoded OpenFlow packet-out message. `data` is empty if it refers to a buffer."""

    in_port: int
    actions: tuple[Action, ...]
    data: bytes
    buffer: int = NO_BUFFER


class Bucket(NamedTuple):
    """One bucket of an OpenFlow group. Its `watch_port` is ANY if it watches no port."""

    actions: tuple[Action, ...]
    weight: int = 0
    watch_port: int = Port.ANY
    watches_group: bool = False


class GroupMod(NamedTuple):
    """A decoded OpenFlow group-mod message.

    Attributes:
        command: 0 to add, 1 to modify, 2 to delete.
        kind: 0 for all, 1 for select, 2 for indirect, 3 for fast failover.
    """

    command: int
    kind: int
    group: int
    buckets: tuple[Bucket, ...]


class PortInfo(NamedTuple):
    """The description of a switch port that controllers receive. `up` says whether it has a link."""

    number: int
    mac: int
    name: str
    up: bool
    config: int = 0
    state_when_up: int = 0


def decode_flow_mod(message: Message, *, refuses_repeats: bool = False) -> FlowMod:
    """Decode a flow-mod message. Raises Malformed."""
    return _decode_flow_mod(bytes(8) + message.data[8:], refuses_repeats)


@lru_cache(maxsize=4096)  # All runs install much the same entries, under other transaction ids.
def _decode_flow_mod(data: bytes, refuses_repeats: bool) -> FlowMod:
    if len(data) < 8 + _FLOW_MOD.size + 8:
        raise Malformed("a flow_mod is cut short")
    head = _FLOW_MOD.unpack_from(data, 8)
    cookie, mask, table, command, idle, hard, priority, buffer, out_port, out_group, flags = head
    if command > DELETE_STRICT:
        raise Malformed(f"flow_mod command {command}", (5, 6))  # FLOW_MOD_FAILED, BAD_COMMAND
    match, offset = decode_match(data, 8 + _FLOW_MOD.size)
    instructions = decode_instructions(data, offset, refuses_repeats=refuses_repeats)
    return FlowMod(
        command,
        table,
        priority,
        match,
        instructions,
        cookie,
        mask,
        idle,
        hard,
        buffer,
        out_port,
        out_group,
        flags,
    )


def encode_flow_mod(mod: FlowMod, xid: int = 0) -> bytes:
    """Encode a flow-mod message, as a controller sends it."""
    head = _FLOW_MOD.pack(
        mod.cookie,
        mod.cookie_mask,
        mod.table,
        mod.command,
        mod.idle,
        mod.hard,
        mod.priority,
        mod.buffer,
        mod.out_port,
        mod.out_group,
        mod.flags,
    )
    body = head + encode_match(mod.match) + encode_instructions(mod.instructions)
    return pack(Type.FLOW_MOD, body, xid)


def decode_packet_out(message: Message) -> PacketOut:
    """Decode a packet-out message. Raises Malformed."""
    data = message.data
    if len(data) < 24:
        raise Malformed("a packet_out is cut short")
    buffer, in_port, length = struct.unpack_from("!IIH", data, 8)
    if 24 + length > len(data):
        raise Malformed("the actions of a packet_out are cut short", (2, 1))
    actions = decode_actions(data, 24, 24 + length)
    return PacketOut(in_port, actions, data[24 + length :], buffer)


def split_buffered(data: bytes) -> tuple[bytes, bytes]:
    """Return a message, and the packet-out that follows it if it is a flow-mod of 1.0 with a buffer."""
    length = int.from_bytes(data[2:4])
    first, rest = data[:length], data[length:]
    is_joined = first[1:2] == bytes([Type.FLOW_MOD]) and rest[1:2] == bytes([Type.PACKET_OUT])
    return (first, rest) if is_joined else (data, b"")


def encode_packet_out(out: PacketOut, xid: int = 0) -> bytes:
    """Encode a packet-out message, as a controller sends it."""
    actions = encode_actions(out.actions)
    head = struct.pack("!IIH6x", out.buffer, out.in_port, len(actions))
    return pack(Type.PACKET_OUT, head + actions + out.data, xid)


def decode_group_mod(message: Message) -> GroupMod:
    """Decode a group-mod message. Raises Malformed."""
    data = message.data
    if len(data) < 16:
        raise Malformed("a group_mod is cut short")
    command, kind, group = struct.unpack_from("!HBxI", data, 8)
    if command > 2 or kind > 3:
        raise Malformed(
            f"group_mod command {command} of type {kind}", (6, 11 if command > 2 else 10)
        )
    buckets = []
    offset = 16
    while offset < len(data):
        if len(data) - offset < 16:
            raise Malformed("a bucket is cut short", (6, 12))
        length, weight, watch, watched_group = struct.unpack_from("!HHII", data, offset)
        if length < 16 or offset + length > len(data):
            raise Malformed(f"a bucket of {length} bytes", (6, 12))
        buckets.append(
            Bucket(
                decode_actions(data, offset + 16, offset + length),
                weight,
                watch,
                watched_group != Port.ANY,
            )
        )
        offset += length
    return GroupMod(command, kind, group, tuple(buckets))


def encode_group_mod(mod: GroupMod, xid: int = 0) -> bytes:
    """Encode a group-mod message, as a controller sends it."""
    body = struct.pack("!HBxI", mod.command, mod.kind, mod.group)
    for bucket in mod.buckets:
        actions = encode_actions(bucket.actions)
        body += struct.pack(
            "!HHII4x", 16 + len(actions), bucket.weight, bucket.watch_port, Port.ANY
        )
        body += actions
    return pack(Type.GROUP_MOD, body, xid)


def packet_in(
    data: bytes, match: Match, *, reason: int, table: int, cookie: int, buffer: int = NO_BUFFER
) -> bytes:
    """Encode a packet-in message, with the table and cookie of the entry that caused it."""
    head = struct.pack("!IHBBQ", buffer, len(data), reason, table, cookie)
    return pack(Type.PACKET_IN, head + encode_match(match) + b"\0\0" + data)


def flow_removed(mod: FlowMod, reason: int, seconds: float, packets: int, size: int = 0) -> bytes:
    """Encode a flow-removed message for an entry that lived for `seconds`."""
    head = struct.pack(
        "!QHBBIIHHQQ",
        mod.cookie,
        mod.priority,
        reason,
        mod.table,
        int(seconds),
        int(seconds % 1 * 1e9),
        mod.idle,
        mod.hard,
        packets,
        size,
    )
    return pack(Type.FLOW_REMOVED, head + encode_match(mod.match))


def _encode_port(port: PortInfo) -> bytes:
    """Encode a port description (ofp_port)."""
    state = port.state_when_up if port.up else LINK_DOWN
    speed = 10_000_000
    return _PORT.pack(
        port.number,
        port.mac.to_bytes(6, "big"),
        port.name.encode()[:15],
        port.config,
        state,
        TEN_GIGABIT,
        TEN_GIGABIT,
        TEN_GIGABIT,
        0,
        speed,
        speed,
    )


def port_status(port: PortInfo, reason: int) -> bytes:
    """Encode a port-status message, which reports that a port was added, removed or changed."""
    return pack(Type.PORT_STATUS, struct.pack("!B7x", reason) + _encode_port(port))


def port_state(message: Message) -> tuple[int, bool]:
    """Decode a port-status message into the port number and whether that port exists and has a link."""
    reason = message.data[8]
    port = _PORT.unpack_from(message.data, 16)
    return port[0], reason != PORT_DELETED and not port[4] & LINK_DOWN


def port_descriptions(ports: tuple[PortInfo, ...]) -> bytes:
    """Encode the body of a port description reply."""
    return b"".join([_encode_port(port) for port in ports])


def features_reply(dpid: int, tables: int, xid: int, ports: tuple[PortInfo, ...] = ()) -> bytes:
    """Encode a features reply. It announces no packet buffers, so packet-ins carry whole packets.

    Only OpenFlow 1.0 has `ports` in this message.
    """
    body = struct.pack("!QIBB2xII", dpid, 0, tables, 0, 0x4F, 0) + port_descriptions(ports)
    return pack(Type.FEATURES_REPLY, body, xid)


def decode_port_descriptions(data: bytes) -> dict[int, bool]:
    """Decode a sequence of port descriptions into whether each physical port has a link."""
    ports = _PORT.iter_unpack(data)
    return {
        number: not state & LINK_DOWN for number, _, _, _, state, *_ in ports if number <= Port.MAX
    }


def extension(content: Mapping[str, object]) -> bytes:
    """Encode JSON as an experimenter message, for extensions between switches and controllers."""
    body = json.dumps(content, separators=(",", ":")).encode()
    return pack(Type.EXPERIMENTER, struct.pack("!II", EXPERIMENTER, 0) + body)


AS_1_0 = extension({"openflow": "1.0"})
"""Tells a switch that its controller speaks OpenFlow 1.0."""


def decode_extension(data: bytes) -> dict[str, Any]:
    """Decode the JSON of an experimenter message. Raises Malformed if it is another vendor's or invalid."""
    if len(data) < 16 or struct.unpack_from("!I", data, 8)[0] != EXPERIMENTER:
        raise Malformed("an unknown experimenter", (1, 3))
    try:
        content = json.loads(data[16:])
    except ValueError as problem:
        raise Malformed("an extension of the message is not valid JSON", (1, 6)) from problem
    if not isinstance(content, dict):
        raise Malformed("an extension of the message is not a JSON object", (1, 6))
    return content


def error(code: tuple[int, int], about: bytes, xid: int) -> bytes:
    """Encode an error message that quotes the first 64 bytes of the offending request."""
    experimenter = b"ONF\0" if code == DUPLICATE_INSTRUCTION else b""
    return pack(Type.ERROR, struct.pack("!HH", *code) + experimenter + about[:64], xid)
