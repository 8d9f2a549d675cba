"""Decode ZooKeeper's client protocol into labelled requests and replies.

Each message starts with a transaction number, which is 0 for the session handshake. The format is that
of ZooKeeper 3.8 (`zookeeper.jute` and `ZooDefs.OpCode`).
"""

from __future__ import annotations

import struct

from demi.interpose.framing.base import Pair, Readable, WireProtocol, length_prefixed, value_of

_TYPES = {
    1: "create",
    2: "delete",
    3: "exists",
    4: "getData",
    5: "setData",
    6: "getACL",
    7: "setACL",
    8: "getChildren",
    9: "sync",
    11: "ping",
    12: "getChildren2",
    13: "check",
    14: "multi",
    15: "create2",
    22: "multiRead",
    -11: "closeSession",
}
_WITH_PATH = {1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 13, 15}
_EVENT, _PING = -1, -2  # numbers of answers that nobody asked for, or that answer a ping


def _request(body: bytes) -> str:
    """Return the operation name of a request."""
    number, kind = struct.unpack_from(">ii", body)
    return "session" if not number else _TYPES.get(kind, f"type {kind}")


def _reply_label(body: bytes) -> str:
    """Return the label of a reply: `ok`, its error code, or the kind of special message."""
    (number,) = struct.unpack_from(">i", body)
    if number in (0, _EVENT, _PING):
        return {0: "session", _EVENT: "event", _PING: "ping"}[number]
    (error,) = struct.unpack_from(">i", body, 12)
    return f"error {error}" if error else "ok"


def _read_request(data: bytes) -> object:
    """Return the znode path in a request, or "" if it has none."""
    number, kind, size = struct.unpack_from(">iii", data.ljust(16), 4)
    return value_of(data[16 : 16 + size]) if number and kind in _WITH_PATH else ""


def _read_answer(data: bytes) -> object:
    """Return the body of a reply, for display."""
    return value_of(data[20:])


class Clients(WireProtocol):
    """ZooKeeper's client protocol."""

    def pair(self) -> Pair:
        """Return new decoders for the request and response directions of a connection."""
        return (
            Readable(length_prefixed(label=_request)(), _read_request),
            Readable(length_prefixed(label=_reply_label)(), _read_answer),
        )

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return False: this protocol is never detected automatically."""
        return False  # nothing tells it from other messages with their length in front
