"""The framing of HTTP/1.1 (RFC 9112, sections 6 and 7), with whole requests and responses as messages.

A response's length can depend on its request, so both directions share an `Exchange`. Labels look like
`POST /reserve` and `200 POST /reserve`. A streamed response comes in pieces labelled like `part of 200
GET /events`. After an upgrade, the frames are WebSocket's.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from http import HTTPStatus
from typing import Any

from demi.interpose.framing.base import (
    Frame,
    FramedMessage,
    FramingError,
    ScanPosition,
    json_or_text,
    make_label,
    quickly,
    whole_frames,
)
from demi.interpose.framing.messaging import Inflater, WebSocketFrames

START = re.compile(rb"[A-Z]{3,12} [^ \r\n]+ HTTP/1\.[01]\r\n")
UPGRADES = 101
HEAD_MAX = 1 << 20  # bytes of a head; more is something else
# heads or messages, and bytes of each, that are read once
_KNOWN_MAX = 4096
_KNOWN_SIZE = 2048
Headers = Mapping[bytes, bytes]
_DULL = frozenset(
    {
        b"host",
        b"user-agent",
        b"accept",
        b"accept-encoding",
        b"content-length",
        b"content-type",
        b"date",
        b"server",
        b"connection",
        b"keep-alive",
        b"transfer-encoding",
        b"sec-websocket-key",
        b"sec-websocket-accept",
    }
)


class Exchange:
    """The state that both directions of an HTTP/1.1 connection share.

    Attributes:
        asked: The requests that have no response yet.
        calls: Whether the connection is known to carry requests and responses.
        extensions: The negotiated WebSocket extensions.
    """

    __slots__ = ("asked", "calls", "extensions", "upgraded")

    def __init__(self) -> None:
        self.asked: deque[tuple[str, str]] = deque()
        self.calls = self.upgraded = False
        self.extensions = b""

    def unask(self) -> None:
        """Forget the last request, because a fault has answered it in place of the server."""
        if self.asked:
            self.asked.pop()


class Direction:
    """Split one direction of an HTTP/1.1 connection into messages.

    `responses` is True for the direction from the server to the client.
    """

    def __init__(self, exchange: Exchange, responses: bool) -> None:
        """Create the splitter for the responses of a connection, or for its requests."""
        self._exchange = exchange
        self._responses = responses
        self._buffer = bytearray()
        self._frames: WebSocketFrames | None = None
        self._begun: _Body | None = None
        self._scan = ScanPosition()  # the first chunk of the body that is not complete

    def feed(self, data: bytes) -> list[Frame]:
        """Add bytes, and return the HTTP messages, or after an upgrade the WebSocket frames, now complete."""
        if self._exchange.upgraded and self._frames is None:
            self._frames = WebSocketFrames(self._inflater())
            data = bytes(self._buffer) + data  # written before the answer was there (RFC 9931)
            self._buffer.clear()
        if self._frames is not None:
            return self._frames.feed(data)
        frame = self.whole(data)
        if frame is not None:
            return [frame]
        self._buffer += data
        return whole_frames(self._cut())

    def whole(self, data: bytes) -> Frame | None:
        """Return `data` as a message if it is exactly one complete message, else None.

        This is a fast path, because most messages are sent in a single write.
        """
        if self._buffer or self._exchange.upgraded:
            return None
        if self._begun is not None:
            return self._begun.whole(data)
        read_one = _known_message if len(data) <= _KNOWN_SIZE else _one_message
        found = read_one(bytes(data), self._responses, self._is_response_to_head())
        if found is None:
            return None
        return quickly(Frame, (self._label(found[0], found[1]), found[2]))

    def _is_response_to_head(self) -> bool:
        """Return whether the next message is a response to HEAD, which never has a body."""
        asked = self._exchange.asked
        return self._responses and len(asked) > 0 and asked[0][0] == "HEAD"

    def _inflater(self) -> Inflater | None:
        """Return a decompressor if the WebSocket handshake agreed on permessage-deflate, else None."""
        agreed = self._exchange.extensions
        if b"permessage-deflate" not in agreed:
            return None
        side = b"server" if self._responses else b"client"
        return Inflater(side + b"_no_context_takeover" in agreed)

    def rest(self) -> bytes:
        """Remove and return the buffered bytes of an incomplete message."""
        if self._frames is not None:
            return self._frames.rest()
        left = bytes(self._buffer)
        self._buffer.clear()
        self._scan.offset = 0
        return left

    def pause(self, given: int) -> tuple[Frame, int]:
        """Emit the incomplete message as a partial frame, like `Buffered.pause`.

        Once part of a body has been emitted, the rest of it is emitted piece by piece.
        """
        if self._frames is not None:
            return self._frames.pause(given)
        buffer = self._buffer
        body = self._begun
        part = bytes(buffer[given:])
        if body is None and (end := buffer.find(b"\r\n\r\n")) >= 0:
            start, headers = head_of(bytes(buffer[:end]))
            label = self._label(start, int(start[1]) if self._responses else 0)
            body = self._begun = _Body(make_label(f"part of {label}"), headers)
            del buffer[: end + 4]
            self._scan.offset = 0
            body.skip(buffer)
        label = body.label if body is not None else "part"
        return Frame(label, FramedMessage(part, read) if not given else part), len(buffer)

    def _cut(self) -> Iterator[Frame]:
        """Remove the complete messages from the buffer and yield them."""
        buffer = self._buffer
        while buffer:
            if self._begun is not None:
                piece = self._begun.piece(buffer)
                if not piece:
                    return
                yield Frame(self._begun.label, piece)
                if self._begun.over:
                    self._begun = None
                continue
            found = _parse_first_message(
                buffer, self._responses, self._is_response_to_head(), self._scan
            )
            if found is None:
                if len(buffer) > HEAD_MAX and b"\r\n\r\n" not in buffer:
                    raise FramingError(
                        f"no end of the HTTP headers was found in {len(buffer)} bytes"
                    )
                return
            start, status, size, headers = found
            data = bytes(buffer[:size])
            del buffer[:size]
            self._scan.offset = 0
            yield Frame(self._label(start, status), FramedMessage(data, read))
            if status == UPGRADES:
                self._exchange.upgraded = True  # and carries no more calls, once this is sent
                self._exchange.extensions = headers.get(b"sec-websocket-extensions", b"")
                left = bytes(buffer)
                buffer.clear()
                if left:
                    yield from self.feed(left)

    def _label(self, start: Sequence[str], status: int) -> str:
        """Return the label of a message, such as `GET /a` or `200 GET /a`.

        Requests are remembered so that each response can be labelled with its request.
        """
        asked = self._exchange.asked
        if not self._responses:
            method = start[0]
            path = start[1].split("?", 1)[0]
            asked.append((method, path))
            return make_label(f"{method} {path}")
        if not asked:
            return str(status)
        interim = status < 200 and status != UPGRADES
        method, path = asked[0] if interim else asked.popleft()
        return make_label(f"{status} {method} {path}")


def _parse_first_message(
    data: bytes | bytearray, response: bool, to_head: bool, scan: ScanPosition
) -> tuple[Sequence[str], int, int, Headers] | None:
    """Parse the first HTTP message in `data` into (start line, status, size, headers).

    Returns None while the message is incomplete.
    """
    offset = data.find(b"\r\n\r\n") + 4
    if offset < 4:
        return None
    start, headers = head_of(bytes(data[: offset - 4]))
    status = int(start[1]) if response else 0
    size: int | None
    if response and (status < 200 or status in (204, 304) or to_head):
        size = 0
    elif b"chunked" in headers.get(b"transfer-encoding", b"").lower():
        size = chunked_size(data, offset, scan)
    elif b"content-length" in headers:
        size = int(headers[b"content-length"])
        if size < 0:
            raise FramingError(f"an HTTP message announces an invalid body length of {size} bytes")
    else:
        size = None if response else 0
    return (
        None
        if size is None or offset + size > len(data)
        else (start, status, offset + size, headers)
    )


def _one_message(
    data: bytes, response: bool, to_head: bool
) -> tuple[Sequence[str], int, FramedMessage] | None:
    """Return (start line, status, message) if `data` is exactly one HTTP message, else None.

    A response that upgrades the connection to another protocol also gives None.
    """
    try:
        found = _parse_first_message(data, response, to_head, ScanPosition())
    except FramingError, ValueError:  # `feed` says so
        return None
    if found is None or found[2] != len(data) or found[1] == UPGRADES:
        return None
    return found[0], found[1], FramedMessage(data, read)


_known_message = lru_cache(maxsize=_KNOWN_MAX)(_one_message)


class _Body:
    """An HTTP body that is emitted in pieces because its sender paused in the middle of it.

    Attributes:
        label: The label of each piece.
        over: Whether the last piece has been taken.
    """

    def __init__(self, label: str, headers: Headers) -> None:
        """Work out from the headers whether the body is chunked or has a fixed length. `label` is the
        label of its message.
        """
        self.label = label
        self._chunked = b"chunked" in headers.get(b"transfer-encoding", b"").lower()
        size = headers.get(b"content-length")
        self._left = int(size) if size is not None and not self._chunked else None
        self.over = False

    def skip(self, buffer: bytearray) -> None:
        """Discard the complete pieces in `buffer`, which were already emitted with the headers."""
        while self.piece(buffer):
            pass

    def whole(self, data: bytes) -> Frame | None:
        """Return `data` as a frame if it is exactly one chunk other than the last, else None."""
        if not self._chunked or not data:
            return None
        try:
            is_one = next_chunk(data, 0) == (len(data), False)
        except ValueError:  # `piece` says so
            return None
        return quickly(Frame, (self.label, bytes(data))) if is_one else None

    def piece(self, buffer: bytearray) -> bytes:
        """Remove and return the next piece of the body, or empty bytes if there is none yet.

        A piece is one whole chunk of a chunked body, and otherwise all the bytes available.
        """
        if self._chunked:
            size, self.over = next_chunk(buffer, 0)
        else:
            size = len(buffer) if self._left is None else min(self._left, len(buffer))
            if self._left is not None:
                self._left -= size
                self.over = not self._left
        data = bytes(buffer[:size])
        del buffer[:size]
        return data


def head_of(head: bytes) -> tuple[Sequence[str], Headers]:
    """Parse an HTTP header block into (words of the start line, headers by lower-case name).

    Raises FramingError if it is not HTTP/1.x.
    """
    return _known_head(head) if len(head) <= _KNOWN_SIZE else _head_of(head)


def _head_of(head: bytes) -> tuple[Sequence[str], Headers]:
    """Parse an HTTP header block like `head_of`, without the cache."""
    lines = head.split(b"\r\n")
    start = lines[0].decode("latin-1").split(" ", 2)
    if len(start) < 2 or not any(word.startswith("HTTP/1.") for word in start):
        raise FramingError(f"this line does not begin an HTTP/1.1 message: {lines[0][:40]!r}")
    pairs = (line.partition(b":") for line in lines[1:])
    return start, {name.strip().lower(): value.strip() for name, _, value in pairs}


_known_head = lru_cache(maxsize=_KNOWN_MAX)(_head_of)


def chunked_size(buffer: bytes | bytearray, start: int, scan: ScanPosition) -> int | None:
    """Return the size of the chunked body that begins at `start`, or None while it is incomplete."""
    scan.offset = max(scan.offset, start)
    while True:
        size, last = next_chunk(buffer, scan.offset)
        if last:
            return scan.offset + size - start
        if not size:
            return None
        scan.offset += size


def next_chunk(buffer: bytes | bytearray, offset: int) -> tuple[int, bool]:
    """Return (size, is last) for the chunk at offset `offset`; the size is 0 while it is incomplete.

    The size includes the length line and the trailing CRLF.
    """
    line = buffer.find(b"\r\n", offset)
    if line < 0:
        return 0, False
    size = int(bytes(buffer[offset:line]).split(b";")[0], 16)
    if size < 0:
        raise ValueError(f"an HTTP message announces an invalid chunk length of {size} bytes")
    if not size:
        end = buffer.find(b"\r\n\r\n", line)  # trailers end with an empty line
        return (0, False) if end < 0 else (end + 4 - offset, True)
    whole = line + 2 + size + 2 - offset
    return (whole, False) if offset + whole <= len(buffer) else (0, False)


def dechunked(body: bytes) -> bytes:
    """Decode a body that has chunked transfer encoding."""
    out = bytearray()
    offset = 0
    while (line := body.find(b"\r\n", offset)) >= 0:
        size = int(body[offset:line].split(b";")[0], 16)
        out += body[line + 2 : line + 2 + size]
        if not size:
            break
        offset = line + 2 + size + 2
    return bytes(out)


def read(data: bytes) -> Any:
    """Decode an HTTP message for display: its start line, relevant headers, and JSON or text body."""
    head, _, body = data.partition(b"\r\n\r\n")
    shown, kept = _known_words(head) if len(head) <= _KNOWN_SIZE else _decode_head(head)
    shown = dict(shown)
    if kept:
        shown["headers"] = dict(kept)
    if b"chunked" in head_of(head)[1].get(b"transfer-encoding", b"").lower():
        body = dechunked(body)
    if body:
        shown["body"] = json_or_text(body)
    return shown


def _decode_head(head: bytes) -> tuple[dict[str, object], dict[str, str]]:
    """Decode an HTTP header block for display into (fields of the start line, relevant headers)."""
    start, headers = head_of(head)
    shown: dict[str, object] = {}
    if start[0].startswith("HTTP/"):
        shown["status"] = int(start[1])
    else:
        shown["method"], shown["path"] = start[0], start[1]
    return shown, {
        name.decode("latin-1"): value.decode("latin-1")
        for name, value in sorted(headers.items())
        if name not in _DULL
    }


_known_words = lru_cache(maxsize=_KNOWN_MAX)(_decode_head)


def answer(status: int, reason: str) -> bytes:
    """Build a plain-text HTTP response, such as a proxy sends when it reports an error."""
    return (
        f"HTTP/1.1 {status} {reason}\r\nContent-Type: text/plain\r\n"
        f"Content-Length: {len(reason)}\r\n\r\n{reason}"
    ).encode()


def with_status(data: bytes, status: int) -> bytes:
    """Return the HTTP response `data` with its status replaced."""
    line, end, rest = data.partition(b"\r\n")
    version = line.split(b" ", 1)[0]
    return b"%s %d %s%s%s" % (version, status, HTTPStatus(status).phrase.encode(), end, rest)


def reply(status: int, body: bytes) -> bytes:
    """Build an HTTP response with a JSON body."""
    head = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\nContent-Type: application/json\r\n"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body
