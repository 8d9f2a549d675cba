"""What clients of ZooKeeper and its servers say to one another: requests by their type, and answers.

A request begins with its number and type, an answer with its number, and numbers begin at
1, so a 0 in front is how a session begins.

Source: ZooKeeper 3.8, `zookeeper.jute` and `ZooDefs.OpCode`.
"""

from __future__ import annotations

import struct
from typing import Any

from demi.interpose.framing.base import Pair, Readable, WireProtocol, length_prefixed, value_of

_TYPES = {
    1: "create", 2: "delete", 3: "exists", 4: "getData", 5: "setData", 6: "getACL", 7: "setACL",
    8: "getChildren", 9: "sync", 11: "ping", 12: "getChildren2", 13: "check", 14: "multi",
    15: "create2", 22: "multiRead", -11: "closeSession",
}  # fmt: skip
_WITH_PATH = {1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 13, 15}
_EVENT, _PING = -1, -2  # numbers of answers that nobody asked for, or that answer a ping


def _request(body: bytes) -> str:
    number, kind = struct.unpack_from(">ii", body)
    return "session" if not number else _TYPES.get(kind, f"type {kind}")


def _answer(body: bytes) -> str:
    (number,) = struct.unpack_from(">i", body)
    if number in (0, _EVENT, _PING):
        return {0: "session", _EVENT: "event", _PING: "ping"}[number]
    (error,) = struct.unpack_from(">i", body, 12)
    return f"error {error}" if error else "ok"


def _read_request(data: bytes) -> Any:
    """The path that it is about, where it is about one."""
    number, kind, size = struct.unpack_from(">iii", data.ljust(16), 4)
    return value_of(data[16 : 16 + size]) if number and kind in _WITH_PATH else ""


def _read_answer(data: bytes) -> Any:
    """What follows its header: text between bytes that are none."""
    return value_of(data[20:])


class Clients(WireProtocol):
    """The port of clients."""

    def pair(self) -> Pair:
        return (
            Readable(length_prefixed(label=_request)(), _read_request),
            Readable(length_prefixed(label=_answer)(), _read_answer),
        )

    def begins(self, data: bytes, answers: bool) -> bool:
        return False  # nothing tells it from other messages with their length in front
