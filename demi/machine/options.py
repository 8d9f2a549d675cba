"""The options of sockets that the simulated machine does not have, though a program would see what they do.

Most options tune a kernel or a network card, and are kept without an effect; those here change
which bytes a program gets, so a program that believes to have them would go wrong.  Not here: IP_PKTINFO and
IPV6_RECVPKTINFO, by which servers of DNS (Consul) ask at which address a datagram came: a node has only one.

Sources: socket(7), ip(7), ipv6(7), tcp(7), udp(7), RFC 3542.
"""

from __future__ import annotations

_SOCKET, _IP, _TCP, _UDP, _IPV6 = 1, 0, 6, 17, 41
_ABSENT = {
    _SOCKET: {
        26: "SO_ATTACH_FILTER", 29: "SO_TIMESTAMP", 35: "SO_TIMESTAMPNS", 37: "SO_TIMESTAMPING",
        40: "SO_RXQ_OVFL", 42: "SO_PEEK_OFF", 50: "SO_ATTACH_BPF", 51: "SO_ATTACH_REUSEPORT_CBPF",
        52: "SO_ATTACH_REUSEPORT_EBPF", 60: "SO_ZEROCOPY", 61: "SO_TXTIME",
    },
    _IP: {
        3: "IP_HDRINCL", 4: "IP_OPTIONS", 6: "IP_RECVOPTS", 7: "IP_RETOPTS",
        12: "IP_RECVTTL", 13: "IP_RECVTOS", 20: "IP_RECVORIGDSTADDR", 35: "IP_ADD_MEMBERSHIP",
        39: "IP_ADD_SOURCE_MEMBERSHIP", 42: "MCAST_JOIN_GROUP", 46: "MCAST_JOIN_SOURCE_GROUP",
    },
    _IPV6: {
        20: "IPV6_JOIN_GROUP", 42: "MCAST_JOIN_GROUP", 46: "MCAST_JOIN_SOURCE_GROUP",
        51: "IPV6_RECVHOPLIMIT", 53: "IPV6_RECVHOPOPTS", 56: "IPV6_RECVRTHDR", 58: "IPV6_RECVDSTOPTS",
        60: "IPV6_RECVPATHMTU", 66: "IPV6_RECVTCLASS",
    },
    _TCP: {
        14: "TCP_MD5SIG", 19: "TCP_REPAIR", 30: "TCP_FASTOPEN_CONNECT", 31: "TCP_ULP",
        35: "TCP_ZEROCOPY_RECEIVE", 36: "TCP_INQ",
    },
    _UDP: {1: "UDP_CORK", 100: "UDP_ENCAP", 103: "UDP_SEGMENT", 104: "UDP_GRO"},
}  # fmt: skip
ABSENT = {
    (level, option): name for level, names in _ABSENT.items() for option, name in names.items()
}
"""Their names, by level and option."""


def absent(level: int, option: int, value: bytes | int | None) -> str:
    """The name of an option that a program switches on and the machine does not have; else empty."""
    name = ABSENT.get((level, option), "")
    return name if name and (any(value) if isinstance(value, bytes) else value) else ""
