"""What etcd's servers say to one another: the messages of Raft, which travel in answers that never end.

Each piece of such an answer is one message of Raft with its type in front, so an event can
be called `heartbeat` or `append` and needs no reading of bytes.

Sources: etcd 3.4, `server/etcdserver/api/rafthttp` (streams `message` and `msgapp`) and `raftpb/raft.proto`.
Not here: the protocol of clients, which is gRPC and recognized by itself.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from demi.interpose.framing import http1
from demi.interpose.framing.base import Frame, FramedMessage, Pair, WireProtocol
from demi.interpose.framing.http2 import read_protobuf

_STREAM = "part of 200 GET /raft/stream/"
_TYPES = (
    "hup", "beat", "propose", "append", "append response", "vote", "vote response", "snapshot",
    "heartbeat", "heartbeat response", "unreachable", "snapshot status", "check quorum",
    "transfer leader", "timeout now", "read index", "read index response", "pre-vote",
    "pre-vote response",
)  # fmt: skip
_WORD = 8  # bytes of a number in front
_ENTRIES, _WHOLE = 1, 2  # the first byte of a piece of `msgapp`; 0 says that the link is alive
ALIVE = "link alive"


class Peers(WireProtocol):
    """HTTP/1.1 whose streams are cut into messages of Raft."""

    def pair(self) -> Pair:
        exchange = http1.Exchange()
        return http1.Direction(exchange, False), _Streams(http1.Direction(exchange, True))

    def begins(self, data: bytes, answers: bool) -> bool:
        return not answers and http1.START.match(data) is not None


class _Streams:
    """A direction whose pieces are named by their content."""

    def __init__(self, decoder: http1.Direction) -> None:
        self._decoder = decoder
        self.rest, self.pause = decoder.rest, decoder.pause

    def feed(self, data: bytes) -> list[Frame]:
        return [_renamed(frame) for frame in self._decoder.feed(data)]

    def whole(self, data: bytes) -> Frame | None:
        frame = self._decoder.whole(data)
        return frame and _renamed(frame)


def _renamed(frame: Frame) -> Frame:
    label, data = frame
    return _named(data, "/msgapp" in label) if label.startswith(_STREAM) else frame


@lru_cache(64)  # heartbeats come again and again
def _named(piece: bytes, appends: bool) -> Frame:
    return Frame(_label(piece, appends), FramedMessage(piece, _READ[appends]))


def _label(piece: bytes, appends: bool) -> str:
    kind, messages = _parts(piece, appends)
    if kind == _ENTRIES:
        return "append"
    message = messages[0] if messages else b""
    if len(message) > 1 and message[0] == 1 << 3 and message[1] < len(_TYPES):
        return _TYPES[message[1]]  # field 1 comes first: the type
    return ALIVE


def _parts(piece: bytes, appends: bool) -> tuple[int, list[bytes]]:
    """(what a piece of a stream holds, its messages or entries).  appends: of the stream `msgapp`."""
    body = http1.dechunked(piece)
    if not appends:
        return _WHOLE, [body[_WORD:]]
    kind, at, found = body[0] if body else 0, 1, list[bytes]()
    at += _WORD if kind == _ENTRIES else 0  # how many there are
    while kind and at + _WORD < len(body):
        size = int.from_bytes(body[at : at + _WORD], "big")
        found.append(body[at + _WORD : at + _WORD + size])
        at += _WORD + size
    return kind, found


def _reader(appends: bool) -> Callable[[bytes], Any]:
    """How the pieces of a stream read: each message by the numbers of its fields."""

    def read(data: bytes) -> Any:
        found = [read_protobuf(one) for one in _parts(data, appends)[1]]
        return found[0] if len(found) == 1 else found

    return read


_READ = {appends: _reader(appends) for appends in (False, True)}
