"""Parse, build and rewrite Ethernet frames.

A frame is parsed once, on entering the network, and its headers travel with its bytes. The parser knows
Ethernet, VLAN tags, ARP, IPv4, IPv6, TCP, UDP and ICMP. A truncated frame just has fewer headers.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import ABSENT, NO_HEADERS, VLAN_PRESENT, Headers

BROADCAST = 0xFFFFFFFFFFFF
LLDP_GROUPS = frozenset((0x0180C200000E, 0x0180C2000003, 0x0180C2000000))
ARP = 0x0806
IPV4 = 0x0800
IPV6 = 0x86DD
VLAN = 0x8100
LLDP = 0x88CC
TAGS = frozenset((VLAN, 0x88A8))  # of customers and of providers
TCP = 6
UDP = 17
ICMP = 1
ICMPV6 = 58
ARP_REQUEST = 1
ARP_REPLY = 2
ECHO_REQUEST = 8
ECHO_REPLY = 0
SYN = 0x02
ACK = 0x10
_PING_DATA = b"demi ping."


class Packet(NamedTuple):
    """A packet in the network: its headers without in_port and metadata, and its bytes."""

    headers: Headers
    data: bytes


@lru_cache(maxsize=4096)
def parse(data: bytes) -> Packet:
    """Parse an Ethernet frame into a packet with its header fields."""
    h = list(NO_HEADERS)
    if len(data) < 14:
        return Packet(tuple(h), data)
    h[oxm.ETH_DST] = int.from_bytes(data[0:6], "big")
    h[oxm.ETH_SRC] = int.from_bytes(data[6:12], "big")
    kind = (data[12] << 8) | data[13]
    offset = 14
    h[oxm.VLAN_VID] = 0
    tags = []
    while kind in TAGS and len(data) >= offset + 4:
        tag, kind = struct.unpack_from("!HH", data, offset)
        tags.append(1 << 15 | tag >> 13 << 12 | tag & 0xFFF)
        offset += 4
    h[oxm.INNER] = sum(
        tag << oxm.TAG_BITS * depth for depth, tag in enumerate(tags[1 : 1 + oxm.DEEP])
    )
    if tags:
        h[oxm.VLAN_VID], h[oxm.VLAN_PCP] = VLAN_PRESENT | tags[0] & 0xFFF, tags[0] >> 12 & 7
    h[oxm.ETH_TYPE] = kind
    if kind == ARP and len(data) >= offset + 28:
        _parse_arp(h, data, offset)
    elif kind == IPV4 and len(data) >= offset + 20:
        h[oxm.IP_DSCP], h[oxm.IP_PROTO] = data[offset + 1] >> 2, data[offset + 9]
        h[oxm.IPV4_SRC], h[oxm.IPV4_DST] = struct.unpack_from("!II", data, offset + 12)
        if not (data[offset + 6] & 0x1F or data[offset + 7]):  # a later fragment has no ports
            _parse_transport(h, data, offset + (data[offset] & 15) * 4)
    elif kind == IPV6 and len(data) >= offset + 40:
        h[oxm.IP_PROTO] = data[offset + 6]
        h[oxm.IPV6_SRC] = int.from_bytes(data[offset + 8 : offset + 24], "big")
        h[oxm.IPV6_DST] = int.from_bytes(data[offset + 24 : offset + 40], "big")
        _parse_transport(h, data, offset + 40)
    return Packet(tuple(h), data)


def _parse_arp(h: list[int], data: bytes, offset: int) -> None:
    """Read the ARP fields at offset `offset` into the header list `h`."""
    h[oxm.ARP_OP] = struct.unpack_from("!H", data, offset + 6)[0]
    h[oxm.ARP_SHA] = int.from_bytes(data[offset + 8 : offset + 14], "big")
    h[oxm.ARP_SPA] = int.from_bytes(data[offset + 14 : offset + 18], "big")
    h[oxm.ARP_THA] = int.from_bytes(data[offset + 18 : offset + 24], "big")
    h[oxm.ARP_TPA] = int.from_bytes(data[offset + 24 : offset + 28], "big")


def _parse_transport(h: list[int], data: bytes, offset: int) -> None:
    """Read the TCP, UDP or ICMP fields at offset `offset` into the header list `h`."""
    if len(data) < offset + 4:
        return
    first, second = struct.unpack_from("!HH", data, offset)
    if h[oxm.IP_PROTO] == TCP:
        h[oxm.TCP_SRC] = first
        h[oxm.TCP_DST] = second
    elif h[oxm.IP_PROTO] == UDP:
        h[oxm.UDP_SRC] = first
        h[oxm.UDP_DST] = second
    elif h[oxm.IP_PROTO] == ICMP:
        h[oxm.ICMPV4_TYPE], h[oxm.ICMPV4_CODE] = data[offset], data[offset + 1]
    elif h[oxm.IP_PROTO] == ICMPV6:
        h[oxm.ICMPV6_TYPE], h[oxm.ICMPV6_CODE] = data[offset], data[offset + 1]
        if data[offset] in (135, 136) and len(data) >= offset + 24:
            h[oxm.ND_TARGET] = int.from_bytes(data[offset + 8 : offset + 24], "big")


def push_vlan(data: bytes, ethertype: int) -> bytes:
    """Insert a new outer VLAN tag into a frame, copying the id and priority of any existing one."""
    vid = data[14:16] if _has_vlan_tag(data) else b"\0\0"
    return data[:12] + struct.pack("!H", ethertype) + vid + data[12:]


def pop_vlan(data: bytes) -> bytes:
    """Remove a frame's outer VLAN tag, if it has one."""
    return data[:12] + data[16:] if _has_vlan_tag(data) else data


def _has_vlan_tag(data: bytes | bytearray, offset: int = 12) -> bool:
    """Return whether a frame has a VLAN tag at offset `offset`."""
    return len(data) >= offset + 6 and (data[offset] << 8 | data[offset + 1]) in TAGS


def set_field(packet: Packet, index: int, value: int) -> Packet:
    """Return the packet with one header field rewritten, or unchanged if it lacks that field."""
    if index >= len(packet.headers) or (packet.headers[index] == ABSENT and index != oxm.VLAN_PCP):
        return packet
    data = bytearray(packet.data)
    offset = 14
    while _has_vlan_tag(data, offset - 2):
        offset += 4
    if index in (oxm.VLAN_VID, oxm.VLAN_PCP):
        if offset == 14:
            return packet
        tag = int(struct.unpack_from("!H", data, 14)[0])
        tag = tag & 0xF000 | value & 0xFFF if index == oxm.VLAN_VID else tag & 0x1FFF | value << 13
        struct.pack_into("!H", data, 14, tag)
        return parse(bytes(data))
    if index == oxm.IP_DSCP:
        data[offset + 1] = value << 2 | data[offset + 1] & 3
        _update_checksum(data, offset)
        return parse(bytes(data))
    where = _field_offsets(data, offset).get(index)
    if where is None:
        return packet
    size = oxm.FIELDS[index].size
    data[where : where + size] = value.to_bytes(size, "big")
    if index in (oxm.IPV4_SRC, oxm.IPV4_DST):
        _update_checksum(data, offset)
    if packet.headers[oxm.ETH_TYPE] == IPV4 and where >= offset:
        _update_transport_checksum(data, offset)
    return parse(bytes(data))


def _update_transport_checksum(data: bytearray, offset: int) -> None:
    """Recompute the checksum of the TCP, UDP or ICMP header in the IPv4 packet at `offset`, in place."""
    protocol = data[offset + 9]
    start = offset + (data[offset] & 15) * 4
    end = offset + int.from_bytes(data[offset + 2 : offset + 4])
    place = start + {TCP: 16, UDP: 6, ICMP: 2}.get(protocol, len(data))
    if place + 2 > min(end, len(data)) or (protocol == UDP and not any(data[place : place + 2])):
        return  # A datagram may do without a checksum.
    data[place : place + 2] = b"\0\0"
    covered = bytes(data[start:end])
    if protocol != ICMP:
        covered = (
            bytes(data[offset + 12 : offset + 20])
            + struct.pack("!HH", protocol, end - start)
            + covered
        )
    data[place : place + 2] = _checksum(covered + bytes(len(covered) % 2))


def _field_offsets(data: bytearray, offset: int) -> dict[int, int]:
    """Return the byte offset of each rewritable field, given the offset `offset` of the network header."""
    four = offset + (data[offset] & 15) * 4 if len(data) > offset else offset
    return {
        oxm.ETH_DST: 0,
        oxm.ETH_SRC: 6,
        oxm.ETH_TYPE: offset - 2,
        oxm.IPV4_SRC: offset + 12,
        oxm.IPV4_DST: offset + 16,
        oxm.ARP_OP: offset + 6,
        oxm.ARP_SHA: offset + 8,
        oxm.ARP_SPA: offset + 14,
        oxm.ARP_THA: offset + 18,
        oxm.ARP_TPA: offset + 24,
        oxm.TCP_SRC: four,
        oxm.TCP_DST: four + 2,
        oxm.UDP_SRC: four,
        oxm.UDP_DST: four + 2,
        oxm.ICMPV4_TYPE: four,
        oxm.ICMPV4_CODE: four + 1,
        oxm.IPV6_SRC: offset + 8,
        oxm.IPV6_DST: offset + 24,
    }


def _update_checksum(data: bytearray, offset: int) -> None:
    """Recompute the checksum of the IPv4 header at offset `offset`, in place."""
    data[offset + 10 : offset + 12] = b"\0\0"
    data[offset + 10 : offset + 12] = _checksum(bytes(data[offset : offset + 20]))


def _checksum(data: bytes) -> bytes:
    """Return the Internet checksum of an even number of bytes."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!H", ~(total + (total >> 16)) & 0xFFFF)


def _ip_frame(
    src: tuple[int, int], dst: tuple[int, int], protocol: int, body: bytes, vlan: int = 0
) -> bytes:
    """Build the frame of an IPv4 packet between two (MAC, IPv4) addresses."""
    fields = 0x45, 0, 20 + len(body), 0, 0, 64, protocol, 0, src[1], dst[1]
    header = bytearray(struct.pack("!BBHHHBBHII", *fields))
    _update_checksum(header, 0)
    return _ethernet_header(dst[0], src[0], IPV4, vlan) + bytes(header) + body


def ping_frame(src: tuple[int, int], dst: tuple[int, int], kind: int) -> bytes:
    """Build the frame of an ICMP echo request or reply."""
    body = struct.pack("!BxHHH", kind, 0, 1, 1) + _PING_DATA
    return _ip_frame(src, dst, ICMP, body[:2] + _checksum(body) + body[4:])


def tcp_frame(
    src: tuple[int, int], dst: tuple[int, int], ports: tuple[int, int], flags: int
) -> bytes:
    """Build the frame of one step of a TCP handshake, in which both sides count from 0."""
    numbers = 0 if flags & SYN else 1, 1 if flags & ACK else 0
    body = struct.pack("!HHIIBBH4x", *ports, *numbers, 5 << 4, flags, 0xFFFF)
    checksum = _checksum(struct.pack("!IIHH", src[1], dst[1], TCP, len(body)) + body)
    return _ip_frame(src, dst, TCP, body[:16] + checksum + body[18:])


def tcp_flags(packet: Packet) -> int:
    """Return the flags of a TCP segment in an IPv4 packet without options, or 0 if it is cut short."""
    return int.from_bytes(udp_payload(packet.data)[5:6])  # They are the 14th byte of its header.


def udp_frame(
    src: tuple[int, int],
    dst: tuple[int, int],
    port: int,
    payload: bytes,
    vlan: int = 0,
    sport: int = 1000,
) -> bytes:
    """Build the frame of a UDP datagram between two (MAC, IPv4) addresses."""
    udp = struct.pack("!HHHH", sport, port, 8 + len(payload), 0)
    return _ip_frame(src, dst, UDP, udp + payload, vlan)


def arp_frame(op: int, src: tuple[int, int], dst: tuple[int, int], vlan: int = 0) -> bytes:
    """Build a broadcast ARP request or an ARP reply. In a request, the MAC address of `dst` is 0."""
    to = dst[0] if op == ARP_REPLY else BROADCAST
    body = struct.pack("!HHBBH", 1, IPV4, 6, 4, op)
    body += src[0].to_bytes(6, "big") + src[1].to_bytes(4, "big")
    body += dst[0].to_bytes(6, "big") + dst[1].to_bytes(4, "big")
    return _ethernet_header(to, src[0], ARP, vlan) + body


def udp_payload(data: bytes) -> bytes:
    """Return the payload of a frame that `udp_frame` built, skipping any VLAN tags."""
    offset = 14
    while _has_vlan_tag(data, offset - 2):
        offset += 4
    return data[offset + 28 :]


def _ethernet_header(dst: int, src: int, kind: int, vlan: int) -> bytes:
    """Build an Ethernet header, with a VLAN tag unless `vlan` is 0."""
    tag = struct.pack("!HH", VLAN, vlan) if vlan else b""
    return dst.to_bytes(6, "big") + src.to_bytes(6, "big") + tag + struct.pack("!H", kind)


Hosts = Mapping[int, str]
"""The name of each host, by MAC address."""
NO_NAMES: Hosts = {}
NUMBERED: Hosts = {mac: f"h{mac}" for mac in range(1, 1000)}
"""The names that the built-in topologies give to small addresses."""


def mac_name(mac: int, hosts: Hosts = NO_NAMES) -> str:
    """Format a MAC address as a host name such as `h3`, as `all` or `lldp`, or else in hexadecimal."""
    if mac in hosts:
        return hosts[mac]
    if mac == BROADCAST:
        return "all"
    if mac in LLDP_GROUPS:
        return "lldp"
    if not hosts and mac in NUMBERED:
        return NUMBERED[mac]
    return ":".join(f"{byte:02x}" for byte in mac.to_bytes(6, "big"))


def brief_frame(data: bytes, hosts: Hosts = NO_NAMES) -> str:
    """Summarize a frame by protocol, source and destination, as in `udp h1>h3`."""
    h = parse(data).headers
    if h[oxm.ETH_DST] == ABSENT:
        return f"{len(data)} bytes"
    kinds = {ARP: "arp", IPV4: "ip", IPV6: "ip6", LLDP: "lldp"}
    word = kinds.get(h[oxm.ETH_TYPE], f"{h[oxm.ETH_TYPE]:#x}")
    if h[oxm.IP_PROTO] in (TCP, UDP):
        word = "tcp" if h[oxm.IP_PROTO] == TCP else "udp"
    if h[oxm.IP_PROTO] == ICMP and data.endswith(_PING_DATA):
        word = "ping" if h[oxm.ICMPV4_TYPE] == ECHO_REQUEST else "pong"
    if word == "lldp":
        return "lldp"
    tag = f" vlan {h[oxm.VLAN_VID] & 0xFFF}" if h[oxm.VLAN_VID] else ""
    return f"{word} {mac_name(h[oxm.ETH_SRC], hosts)}>{mac_name(h[oxm.ETH_DST], hosts)}{tag}"
