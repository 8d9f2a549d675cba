"""Replies to OpenFlow multipart requests (specification 1.3.5, section 7.3.5).

Each kind of request has a function that builds the items of its reply. Queue and meter requests are
rejected.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import astuple
from typing import TYPE_CHECKING

from demi.targets.sdn.network.table import Entry, meant
from demi.targets.sdn.openflow.actions import Instructions, encode_actions, encode_instructions
from demi.targets.sdn.openflow.messages import DELETE, TABLE_ALL, FlowMod, port_descriptions
from demi.targets.sdn.openflow.oxm import decode_match, encode_match
from demi.targets.sdn.openflow.wire import Malformed, Message, Port, Type, pack

if TYPE_CHECKING:
    from demi.targets.sdn.network.switch import Switch

BODY_MAX = 0xFFFF - 16
MORE = 1
"""The flag of a reply that further ones continue."""


def answer(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Build the replies to a multipart request. Raises Malformed for an unsupported kind."""
    kind = struct.unpack_from("!H", message.data, 8)[0]
    if kind not in _ITEMS:
        raise Malformed(f"multipart request {kind}", (1, 2))  # BAD_MULTIPART
    items = _ITEMS[kind](switch, message, now)
    bodies = in_parts(items)
    return [
        pack(
            Type.MULTIPART_REPLY, struct.pack("!HH4x", kind, MORE * (left > 1)) + body, message.xid
        )
        for left, body in zip(range(len(bodies), 0, -1), bodies, strict=True)
    ]


def in_parts(items: Iterable[bytes]) -> list[bytes]:
    """Join the items of a reply into as few bodies as fit into messages."""
    bodies = [b""]
    for item in items:
        if len(bodies[-1]) + len(item) > BODY_MAX:
            bodies.append(b"")
        bodies[-1] += item
    return bodies


def _description(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the switch description (OFPMP_DESC)."""
    name = f"s{switch.dpid}".encode()
    return [struct.pack("!256s256s256s32s256s", b"demi", b"simulated", b"1", b"1", name)]


def _selected(switch: Switch, message: Message) -> list[tuple[int, Entry]]:
    """Return the entries that a request for statistics selects, each with its table."""
    wanted = message.data[16] if len(message.data) > 16 else TABLE_ALL
    tables = enumerate(switch.forwarding.tables)
    entries = [
        (number, entry)
        for number, table in tables
        if wanted in (TABLE_ALL, number)
        for entry in table
    ]
    port, group, cookie, mask = struct.unpack_from("!II4xQQ", message.data, 20)
    match, _ = decode_match(message.data, 48)
    # It selects the entries that a deletion would.
    mod = FlowMod(
        DELETE, wanted, 0, match, Instructions(), cookie, mask, out_port=port, out_group=group
    )
    return [(number, entry) for number, entry in entries if meant(mod, entry)]


def _flows(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the statistics of each flow entry (OFPMP_FLOW)."""
    items = []
    for number, entry in _selected(switch, message):
        mod = entry.mod
        age = now - entry.created
        tail = encode_match(entry.match) + encode_instructions(entry.instructions)
        times = int(age), int(age % 1 * 1e9), entry.priority, mod.idle, mod.hard
        counts = mod.flags, mod.cookie, entry.packets, entry.bytes
        items.append(struct.pack("!HBxIIHHHH4xQQQ", 48 + len(tail), number, *times, *counts) + tail)
    return items


def _aggregate(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the total counts of packets, bytes and entries (OFPMP_AGGREGATE)."""
    entries = [entry for _, entry in _selected(switch, message)]
    packets = sum(entry.packets for entry in entries)
    size = sum(entry.bytes for entry in entries)
    return [struct.pack("!QQI4x", packets, size, len(entries))]


def _tables(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the number of entries in each table (OFPMP_TABLE)."""
    tables = enumerate(switch.forwarding.tables)
    return [struct.pack("!B3xIQQ", number, len(table), 0, 0) for number, table in tables]


def _port_stats(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the port statistics (OFPMP_PORT_STATS). No port has errors."""
    wanted = struct.unpack_from("!I", message.data, 16)[0] if len(message.data) >= 20 else Port.ANY
    ports = [info.number for info in switch.infos() if wanted in (info.number, Port.ANY)]
    age = int(now), int(now % 1 * 1e9)
    return [struct.pack("!I4x4Q64xII", n, *astuple(switch.counters[n]), *age) for n in ports]


def _group_descriptions(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the groups and their buckets (OFPMP_GROUP_DESC)."""
    parts = []
    for number, mod in sorted(switch.forwarding.groups.items()):
        body = b""
        for bucket in mod.buckets:
            actions = encode_actions(bucket.actions)
            head = (16 + len(actions), bucket.weight, bucket.watch_port, Port.ANY)
            body += struct.pack("!HHII4x", *head) + actions
        parts.append(struct.pack("!HBxI", 8 + len(body), mod.kind, number) + body)
    return parts


def _empty_body(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Return an empty reply body."""
    return []


def _ports(switch: Switch, message: Message, now: float) -> list[bytes]:
    """Encode the port descriptions (OFPMP_PORT_DESC)."""
    return [port_descriptions((info,)) for info in switch.infos()]


_ITEMS = {
    0: _description,
    1: _flows,
    2: _aggregate,
    3: _tables,
    4: _port_stats,
    7: _group_descriptions,
    12: _empty_body,
    13: _ports,
}
