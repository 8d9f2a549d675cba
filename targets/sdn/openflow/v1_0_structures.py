"""Convert the ports, matches and actions of OpenFlow 1.0 (specification 1.0.0, section 5.2).

Decoders return the structures of the 1.3 switch model, and raise `Malformed` with an error code of 1.0.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence

from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Action
from demi.targets.sdn.openflow.oxm import VLAN_PRESENT, Match
from demi.targets.sdn.openflow.wire import Malformed, Port
from demi.targets.sdn.packets import ARP, ICMP, IPV4, TCP, UDP

MATCH = struct.Struct("!IH6s6sHBxHBB2xIIHH")
_PORT_MAX = 0xFF00
_NO_VLAN = 0xFFFF
_ALL_WILDCARDS = (1 << 22) - 1
_WILDCARDS = {
    "in_port": 1 << 0,
    "dl_vlan": 1 << 1,
    "dl_src": 1 << 2,
    "dl_dst": 1 << 3,
    "dl_type": 1 << 4,
    "nw_proto": 1 << 5,
    "tp_src": 1 << 6,
    "tp_dst": 1 << 7,
    "dl_vlan_pcp": 1 << 20,
    "nw_tos": 1 << 21,
}
_PREFIX_SHIFTS = {"nw_src": 8, "nw_dst": 14}
"""Where the wildcards hold the number of ignored bits of each address."""
_ORDER = (
    *("in_port", "dl_src", "dl_dst", "dl_vlan", "dl_vlan_pcp", "dl_type"),
    *("nw_tos", "nw_proto", "nw_src", "nw_dst", "tp_src", "tp_dst"),
)
_ETHERNET = {
    "in_port": oxm.IN_PORT,
    "dl_src": oxm.ETH_SRC,
    "dl_dst": oxm.ETH_DST,
    "dl_vlan": oxm.VLAN_VID,
    "dl_vlan_pcp": oxm.VLAN_PCP,
    "dl_type": oxm.ETH_TYPE,
}
_NETWORK = {
    ARP: {"nw_proto": oxm.ARP_OP, "nw_src": oxm.ARP_SPA, "nw_dst": oxm.ARP_TPA},
    IPV4: {
        "nw_tos": oxm.IP_DSCP,
        "nw_proto": oxm.IP_PROTO,
        "nw_src": oxm.IPV4_SRC,
        "nw_dst": oxm.IPV4_DST,
    },
}
_TRANSPORT = {
    TCP: {"tp_src": oxm.TCP_SRC, "tp_dst": oxm.TCP_DST},
    UDP: {"tp_src": oxm.UDP_SRC, "tp_dst": oxm.UDP_DST},
    ICMP: {"tp_src": oxm.ICMPV4_TYPE, "tp_dst": oxm.ICMPV4_CODE},
}
_NAMES = {
    index: name
    for fields in (_ETHERNET, *_NETWORK.values(), *_TRANSPORT.values())
    for name, index in fields.items()
}
_OUTPUT = 0
_STRIP_VLAN = 3
_ENQUEUE = 11
_VENDOR = 0xFFFF
_SETTERS = {
    1: (2, (oxm.VLAN_VID,)),
    2: (1, (oxm.VLAN_PCP,)),
    4: (6, (oxm.ETH_SRC,)),
    5: (6, (oxm.ETH_DST,)),
    6: (4, (oxm.IPV4_SRC,)),
    7: (4, (oxm.IPV4_DST,)),
    8: (1, (oxm.IP_DSCP,)),
    9: (2, (oxm.TCP_SRC, oxm.UDP_SRC)),
    10: (2, (oxm.TCP_DST, oxm.UDP_DST)),
}
"""For each action that sets a field: the bytes of its value, and the fields of which a packet has one."""
_BAD_TYPE, _BAD_LENGTH, _BAD_VENDOR, _BAD_PORT, _BAD_ARGUMENT = ((2, n) for n in (0, 1, 2, 4, 5))


def widen_port(port: int) -> int:
    """Return the 32-bit number of a port. Reserved ports keep their distance from the highest number."""
    return port if port <= _PORT_MAX else port | 0xFFFF0000


def narrow_port(port: int) -> int:
    """Return the 16-bit number of a port."""
    return port & 0xFFFF


def _to_model(index: int, value: int) -> int:
    """Convert the value of a field to the form that it has in OpenFlow 1.3."""
    if index == oxm.IN_PORT:
        return widen_port(value)
    if index == oxm.VLAN_VID:
        return 0 if value == _NO_VLAN else VLAN_PRESENT | value & 0xFFF
    return value >> 2 if index == oxm.IP_DSCP else value & oxm.full_mask(index)


def _from_model(index: int, value: int) -> int:
    """Convert the value of a field to the form that it has in OpenFlow 1.0."""
    if index == oxm.IN_PORT:
        return narrow_port(value)
    if index == oxm.VLAN_VID:
        return value & 0xFFF if value else _NO_VLAN
    return value << 2 if index == oxm.IP_DSCP else value


def decode_match(data: bytes, offset: int) -> tuple[Match, bool]:
    """Decode an ofp_match, and say whether it is exact. Fields of other protocols are ignored."""
    wildcards, *values = MATCH.unpack_from(data, offset)
    given = {
        name: int.from_bytes(value, "big") if isinstance(value, bytes) else value
        for name, value in zip(_ORDER, values, strict=True)
        if not wildcards & _WILDCARDS.get(name, 0)
    }
    fields = _ETHERNET | _NETWORK.get(given.get("dl_type", 0), {})
    if given.get("dl_type") == IPV4:
        fields |= _TRANSPORT.get(given.get("nw_proto", 0), {})
    if given.get("dl_vlan") == _NO_VLAN:
        del fields["dl_vlan_pcp"]
    terms = []
    for name, index in fields.items():
        ignored_bits = wildcards >> _PREFIX_SHIFTS[name] & 63 if name in _PREFIX_SHIFTS else 0
        mask = oxm.full_mask(index) >> ignored_bits << ignored_bits
        if name in given and mask:
            terms.append((index, _to_model(index, given[name]) & mask, mask))
    return tuple(sorted(terms)), not wildcards & _ALL_WILDCARDS


def encode_match(match: Match) -> bytes:
    """Encode a match that `decode_match` has returned."""
    wildcards = _ALL_WILDCARDS
    for shift in _PREFIX_SHIFTS.values():
        wildcards &= ~(31 << shift)  # It ignores 32 bits of an address, not 63.
    values = dict.fromkeys(_ORDER, 0)
    for index, value, mask in match:
        name = _NAMES[index]
        values[name] = _from_model(index, value)
        if name in _PREFIX_SHIFTS:
            wildcards &= ~(63 << _PREFIX_SHIFTS[name])
            wildcards |= (32 - mask.bit_count()) << _PREFIX_SHIFTS[name]
        else:
            wildcards &= ~_WILDCARDS[name]
    port, source, destination, *rest = values.values()
    return MATCH.pack(wildcards, port, source.to_bytes(6), destination.to_bytes(6), *rest)


def decode_actions(data: bytes) -> tuple[Action, ...]:
    """Decode a list of actions. Raises Malformed. Open vSwitch accepts an output to the invalid port 0."""
    actions: list[Action] = []
    while data:
        length = int.from_bytes(data[2:4])
        if length < 8 or length % 8 or length > len(data):
            raise Malformed(f"an action of {length} bytes", _BAD_LENGTH)
        actions += _decode_action(int.from_bytes(data[:2]), data[4:length])
        data = data[length:]
    return tuple(actions)


def _decode_action(kind: int, body: bytes) -> Iterator[Action]:
    """Yield the actions of the model that one action of OpenFlow 1.0 stands for. Raises Malformed."""
    if kind == _VENDOR:
        raise Malformed("an action of a vendor", _BAD_VENDOR)
    if kind > _ENQUEUE:
        raise Malformed(f"action type {kind} does not exist", _BAD_TYPE)
    if len(body) != (12 if kind in (4, 5, _ENQUEUE) else 4):
        raise Malformed(f"an action of type {kind} with {len(body) + 4} bytes", _BAD_LENGTH)
    if kind == _STRIP_VLAN:
        yield ("pop_vlan",)
    elif kind in _SETTERS:
        size, fields = _SETTERS[kind]
        value = int.from_bytes(body[:size])
        if value > {oxm.VLAN_VID: 0xFFF, oxm.VLAN_PCP: 7}.get(fields[0], value):
            raise Malformed(f"{oxm.FIELDS[fields[0]].name} cannot be {value}", _BAD_ARGUMENT)
        yield from (("set", index, _to_model(index, value)) for index in fields)
    else:
        port = widen_port(int.from_bytes(body[:2]))
        if port == Port.ANY or Port.MAX < port < Port.IN_PORT:
            raise Malformed(f"output to port {narrow_port(port):#x}", _BAD_PORT)
        if kind == _ENQUEUE:
            yield ("queue", int.from_bytes(body[8:]))
        yield ("output", port, int.from_bytes(body[2:4]) if kind == _OUTPUT else 0)


def encode_actions(actions: Sequence[Action]) -> bytes:
    """Encode actions that `decode_actions` has returned."""
    setters = {fields[0]: (kind, size) for kind, (size, fields) in _SETTERS.items()}
    encoded = b""
    before: Action = ()
    for action in actions:
        match action:
            case ("output", int(port), _) if before[:1] == ("queue",):
                encoded += struct.pack("!HHH6xI", _ENQUEUE, 16, narrow_port(port), before[1])
            case ("output", int(port), int(max_length)):
                encoded += struct.pack("!HHHH", _OUTPUT, 8, narrow_port(port), max_length)
            case ("pop_vlan",):
                encoded += struct.pack("!HH4x", _STRIP_VLAN, 8)
            case ("set", int(index), int(value)) if index in setters:
                kind, size = setters[index]
                body = _from_model(index, value).to_bytes(size).ljust(12 if size > 4 else 4, b"\0")
                encoded += struct.pack("!HH", kind, 4 + len(body)) + body
        before = action
    return encoded


def encode_ports(descriptions: bytes) -> bytes:
    """Convert port descriptions of OpenFlow 1.3 to ofp_phy_port structures."""
    features = 0x00C0  # 10GB_FD | COPPER
    return b"".join(
        struct.pack(
            "!H6s16s6I", narrow_port(number), mac, name, config, state & 1, *[features] * 3, 0
        )
        for number, mac, name, config, state in struct.iter_unpack("!I4x6s2x16sII24x", descriptions)
    )
