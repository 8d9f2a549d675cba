"""Simulate the echo messages of ICMP, with which entrypoints wait for another machine.

They travel as datagrams to and from a port that no UDP socket can have. Sources: RFC 792, icmp(7), raw(7).
"""

from __future__ import annotations

import struct
from ipaddress import IPv4Address
from typing import Any

from demi.interpose.network.datagrams import DATAGRAM
from demi.interpose.network.streams import WirePacket

ECHO_PORT = 1 << 16
IPPROTO_ICMP = 1
# type and code
ECHO_REQUEST = b"\x08\0"
_REPLY = b"\0\0"
HEADER_BYTES = 8
_IP_HEADER = struct.Struct("!BxH4xBB2x4s4s")  # version, length, time to live, protocol, addresses


def _with_checksum(data: bytes, offset: int) -> bytes:
    before = data[:offset]
    after = data[offset + 2 :]
    words = before + after + bytes(len(data) % 2)
    total: int = sum(word for (word,) in struct.iter_unpack("!H", words))
    return before + (-total % 0xFFFF).to_bytes(2, "big") + after


def answer_echo(ports: Any, host: Any, request: WirePacket) -> None:
    """Send the reply of a machine that is up. `ports` is its network."""
    address, sender, _ = request.args
    data = _with_checksum(_REPLY + request.data[2:], 2)
    reply = WirePacket(DATAGRAM, "echo_reply", data, args=(sender, address, None))
    if (index := ports.find(host, sender)) == host.index:
        ports.on_datagram(host, reply)
    elif not ports.loses(lane := ports.net.datagrams(host.index, index)):
        ports.net.push(lane, reply)


def with_ip_header(data: bytes, source: str, destination: str) -> bytes:
    """Return an ICMP message as a raw socket receives it."""
    ends = IPv4Address(source).packed, IPv4Address(destination).packed
    header = _IP_HEADER.pack(0x45, _IP_HEADER.size + len(data), 64, IPPROTO_ICMP, *ends)
    return _with_checksum(header, 10) + data
