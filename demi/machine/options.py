"""List the socket options that are not simulated although programs would notice their effect.

Most options only tune the kernel or network card and are accepted without effect. The ones here change
which bytes a program receives, so they must be refused. IP_PKTINFO and IPV6_RECVPKTINFO are accepted,
because a node has only one address.

Sources: socket(7), ip(7), ipv6(7), tcp(7), udp(7), RFC 3542.
"""

from __future__ import annotations

_SOCKET = 1
_IP = 0
_TCP = 6
_UDP = 17
_IPV6 = 41
_ABSENT = {
    _SOCKET: {
        26: "SO_ATTACH_FILTER",
        29: "SO_TIMESTAMP",
        35: "SO_TIMESTAMPNS",
        37: "SO_TIMESTAMPING",
        40: "SO_RXQ_OVFL",
        42: "SO_PEEK_OFF",
        50: "SO_ATTACH_BPF",
        51: "SO_ATTACH_REUSEPORT_CBPF",
        52: "SO_ATTACH_REUSEPORT_EBPF",
        60: "SO_ZEROCOPY",
        61: "SO_TXTIME",
    },
    _IP: {
        3: "IP_HDRINCL",
        4: "IP_OPTIONS",
        6: "IP_RECVOPTS",
        7: "IP_RETOPTS",
        12: "IP_RECVTTL",
        13: "IP_RECVTOS",
        20: "IP_RECVORIGDSTADDR",
        35: "IP_ADD_MEMBERSHIP",
        39: "IP_ADD_SOURCE_MEMBERSHIP",
        42: "MCAST_JOIN_GROUP",
        46: "MCAST_JOIN_SOURCE_GROUP",
    },
    _IPV6: {
        20: "IPV6_JOIN_GROUP",
        42: "MCAST_JOIN_GROUP",
        46: "MCAST_JOIN_SOURCE_GROUP",
        51: "IPV6_RECVHOPLIMIT",
        53: "IPV6_RECVHOPOPTS",
        56: "IPV6_RECVRTHDR",
        58: "IPV6_RECVDSTOPTS",
        60: "IPV6_RECVPATHMTU",
        66: "IPV6_RECVTCLASS",
    },
    _TCP: {
        14: "TCP_MD5SIG",
        19: "TCP_REPAIR",
        30: "TCP_FASTOPEN_CONNECT",
        31: "TCP_ULP",
        35: "TCP_ZEROCOPY_RECEIVE",
        36: "TCP_INQ",
    },
    _UDP: {1: "UDP_CORK", 100: "UDP_ENCAP", 103: "UDP_SEGMENT", 104: "UDP_GRO"},
}
ABSENT = {
    (level, option): name for level, names in _ABSENT.items() for option, name in names.items()
}
"""The names of the unsupported options, by (level, option)."""


def unsupported_option_name(level: int, option: int, value: bytes | int | None) -> str:
    """Return the option's name if it is unsupported and `value` enables it, else ""."""
    name = ABSENT.get((level, option), "")
    return name if name and (any(value) if isinstance(value, bytes) else value) else ""
