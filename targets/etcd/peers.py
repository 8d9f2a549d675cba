"""Decode the Raft messages that etcd servers exchange in streaming HTTP responses.

Each chunk is one Raft message, so events get labels such as `heartbeat` or `append`. The format is that
of etcd 3.4: `server/etcdserver/api/rafthttp` (streams `message` and `msgapp`) and `raftpb/raft.proto`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

from demi.interpose.framing import http1
from demi.interpose.framing.base import Frame, FramedMessage, Pair, WireProtocol
from demi.interpose.framing.protobuf import read_protobuf

_STREAM = "part of 200 GET /raft/stream/"
_TYPES = (
    "hup",
    "beat",
    "propose",
    "append",
    "append response",
    "vote",
    "vote response",
    "snapshot",
    "heartbeat",
    "heartbeat response",
    "unreachable",
    "snapshot status",
    "check quorum",
    "transfer leader",
    "timeout now",
    "read index",
    "read index response",
    "pre-vote",
    "pre-vote response",
)
_WORD = 8  # bytes of a number in front
_ENTRIES, _WHOLE = 1, 2  # the first byte of a piece of `msgapp`; 0 says that the link is alive
ALIVE = "link alive"


class Peers(WireProtocol):
    """etcd's peer protocol: HTTP/1.1 whose streamed responses are split into Raft messages."""

    def pair(self) -> Pair:
        """Return new decoders for the request and response directions of a connection."""
        exchange = http1.Exchange()
        return http1.Direction(exchange, False), _Streams(http1.Direction(exchange, True))

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes of a connection are an HTTP request."""
        return not answers and http1.START.match(data) is not None


class _Streams:
    """An HTTP response decoder that labels each stream chunk with its Raft message type."""

    def __init__(self, decoder: http1.Direction) -> None:
        self._decoder = decoder
        self.rest, self.pause = decoder.rest, decoder.pause

    def feed(self, data: bytes) -> list[Frame]:
        """Decode more bytes, and return the frames that are now complete."""
        return [_relabel(frame) for frame in self._decoder.feed(data)]

    def whole(self, data: bytes) -> Frame | None:
        """Return the frame if `data` is exactly one complete message, or else None."""
        frame = self._decoder.whole(data)
        return frame and _relabel(frame)


def _relabel(frame: Frame) -> Frame:
    """Label a frame by its Raft message type, if it is a chunk of a Raft stream."""
    label, data = frame
    return _raft_frame(data, "/msgapp" in label) if label.startswith(_STREAM) else frame


@lru_cache(64)  # heartbeats come again and again
def _raft_frame(piece: bytes, appends: bool) -> Frame:
    """Build the frame for a chunk of a Raft stream. `appends` means the `msgapp` stream."""
    return Frame(_label(piece, appends), FramedMessage(piece, _READ[appends]))


def _label(piece: bytes, appends: bool) -> str:
    """Return the Raft message type of a stream chunk, or "link alive" for a keep-alive."""
    kind, messages = _split_chunk(piece, appends)
    if kind == _ENTRIES:
        return "append"
    message = messages[0] if messages else b""
    if len(message) > 1 and message[0] == 1 << 3 and message[1] < len(_TYPES):
        return _TYPES[message[1]]  # field 1 comes first: the type
    return ALIVE


def _split_chunk(piece: bytes, appends: bool) -> tuple[int, list[bytes]]:
    """Split a stream chunk into its kind and its encoded messages or entries."""
    body = http1.dechunked(piece)
    if not appends:
        return _WHOLE, [body[_WORD:]]
    kind, offset, found = body[0] if body else 0, 1, list[bytes]()
    offset += _WORD if kind == _ENTRIES else 0  # how many there are
    while kind and offset + _WORD < len(body):
        size = int.from_bytes(body[offset : offset + _WORD], "big")
        found.append(body[offset + _WORD : offset + _WORD + size])
        offset += _WORD + size
    return kind, found


def _reader(appends: bool) -> Callable[[bytes], object]:
    """Return the function that decodes a stream's chunks for display."""

    def read(data: bytes) -> object:
        """Decode a chunk's protobuf messages, keyed by field number."""
        found = [read_protobuf(message) for message in _split_chunk(data, appends)[1]]
        return found[0] if len(found) == 1 else found

    return read


_READ = {appends: _reader(appends) for appends in (False, True)}
