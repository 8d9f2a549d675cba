"""Split HTTP/2 and gRPC streams into messages.

A request and its response are one message each, and so is each streamed gRPC message. A message
consists of all frames up to the end of a request or response, the next streamed message, or the point
where the sender waits. Settings, pings and window updates are attached to the message that follows
them, and form a message only if nothing follows.

A gRPC request is labelled like `KV/Put` and its response like `OK KV/Put`. Other requests are labelled
as in HTTP/1.1. Messages without headers or data are labelled
with their frame types. Protocol buffers are decoded without a schema, so fields are shown by number.

Sources: RFC 9113, "gRPC over HTTP2", and the proto3 encoding.

Not supported: server push, compressed gRPC messages, and the signed, floating-point and packed fields
that only a schema can identify.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any

from demi.core.calls import GRPC
from demi.interpose.framing.base import (
    VALUE_MAX,
    Frame,
    FramedMessage,
    FramingError,
    Pair,
    Read,
    WireProtocol,
    compute_label,
    json_or_text,
    value_of,
    whole_frames,
)
from demi.interpose.framing.protobuf import read_protobuf

STATUS = tuple(GRPC)
_SHOWN = (":status", ":method", ":path")


@dataclass(slots=True)
class Http2Call:
    """The state of one HTTP/2 stream: a request and its response.

    Attributes:
        partial: For each direction, the bytes of a gRPC message that is still incomplete.
        id: The call id that the transport assigns; empty until then.
    """

    name: str
    grpc: bool
    id: str = ""
    partial: dict[bool, bytes] = field(default_factory=dict)


class Half:
    """The request or response part of an HTTP/2 call that one message carries.

    Attributes:
        over: Whether this message ends its direction of the stream.
    """

    def __init__(self, stream: int, answers: bool, calls: dict[int, Http2Call]) -> None:
        """Start an empty part of this stream's call: its response if `answers`, else its request."""
        self.stream = stream
        self.over = False
        self._answers = answers
        self._calls = calls
        self._call = calls.get(stream)
        self._headers: dict[str, str] = {}
        self._body = b""
        self._messages: list[bytes] = []

    def headers(self, headers: dict[str, str]) -> None:
        """Record decoded headers or trailers."""
        self._headers |= headers
        if self._call is None and ":path" in headers:
            grpc = headers.get("content-type", "").startswith("application/grpc")
            path = headers[":path"].partition("?")[0]
            name = (
                path.rpartition("/")[0].rpartition(".")[2].lstrip("/")
                + "/"
                + path.rpartition("/")[2]
            )
            self._call = Http2Call(name if grpc else f"{headers.get(':method')} {path}", grpc)
            self._calls[self.stream] = self._call

    def data(self, body: bytes) -> None:
        """Record the payload of a DATA frame, splitting it into gRPC messages for a gRPC call."""
        call = self._call
        if call is None or not call.grpc:
            self._body += body
            return
        body = call.partial.pop(self._answers, b"") + body
        while len(body) >= 5 and len(body) >= (end := 5 + int.from_bytes(body[1:5], "big")):
            self._messages.append(body[5:end])
            body = body[end:]
        if body:
            call.partial[self._answers] = body

    def has_complete_messages(self) -> bool:
        """Return whether complete gRPC messages were read, so that more data starts a new one."""
        call = self._call
        return bool(self._messages) and call is not None and self._answers not in call.partial

    @property
    def call(self) -> Http2Call | None:
        """The call that this belongs to, or None if its headers could not be decoded."""
        return self._call

    def label(self) -> str:
        """Return the name of the call, preceded by its status once that is known."""
        assert self._call is not None
        name = self._call.name
        headers = self._headers
        if self._answers and self.over:
            self._calls.pop(self.stream, None)
        if not self._call.grpc:
            if ":status" in headers and self.over:
                return f"{headers[':status']} {name}"
            return name if ":path" in headers and self.over else f"part of {name}"
        if "grpc-status" in headers:
            return f"{_status(headers['grpc-status'])} {name}"
        return name if headers or self._messages or not self.over else f"end {name}"

    def read(self, data: bytes) -> Any:
        """Return the decoded headers and body for display.

        `data` is ignored, because compressed headers cannot be decoded in isolation.
        """
        headers = self._headers
        shown: dict[str, object] = {}
        if self._call is not None and self._call.grpc:
            if "grpc-status" in headers:
                shown["status"] = _status(headers["grpc-status"])
            if headers.get("grpc-message"):
                shown["error"] = headers["grpc-message"]
            said = [read_protobuf(message) for message in self._messages]
            return shown | ({"message": said[0] if len(said) == 1 else said} if said else {})
        shown |= {name[1:]: headers[name] for name in _SHOWN if name in headers}
        if self._body:
            small = len(self._body) <= VALUE_MAX
            shown["body"] = json_or_text(self._body) if small else value_of(self._body)
        return shown


def _status(code: str) -> str:
    """Return the name of a numeric gRPC status code."""
    return STATUS[int(code)] if code.isdigit() and int(code) < len(STATUS) else f"status {code}"


# It is imported here, since what is imported while a program runs belongs to that program.
Decompressor: Any = import_module("hpack").Decoder

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD = 9  # bytes before the content of a frame
DATA = 0
HEADERS = 1
RESET = 3
SETTINGS = 4
PING = 6
GOAWAY = 7
CONTINUATION = 9
_NAMES = (
    "data",
    "headers",
    "priority",
    "reset",
    "settings",
    "push",
    "ping",
    "goaway",
    "window_update",
    "continuation",
)
_INTERNAL_ERROR = 2
_TABLE_MAX = 1 << 32
_END_STREAM = 0x1
_ACK = 0x1
_END_HEADERS = 0x4
_PADDED = 0x8
_PRIORITY = 0x20


class Http2(WireProtocol):
    """The HTTP/2 wire protocol, without TLS and without an upgrade from HTTP/1.1."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        calls: dict[int, Http2Call] = {}
        return _Direction(calls, False), _Direction(calls, True)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are the client's preface or the server's SETTINGS frame."""
        if not answers:
            return data.startswith(PREFACE[:16])
        size = int.from_bytes(data[:3], "big")  # some servers send their settings at once
        return data[3:HEAD] == bytes([SETTINGS, 0, 0, 0, 0, 0]) and size % 6 == 0 and size < 256


class _Direction:
    """Split one direction of an HTTP/2 connection into messages.

    `calls` holds the open calls by stream id and is shared with the other direction.
    """

    def __init__(self, calls: dict[int, Http2Call], answers: bool) -> None:
        """Create the splitter for the server's frames if `answers`, and otherwise for the client's."""
        self._calls = calls
        self._answers = answers
        self._headers: Any = Decompressor()
        # What the other side allows is for the program to check.
        self._headers.max_allowed_table_size = _TABLE_MAX
        self._buffer = bytearray()  # frames that are not complete
        self._gathered = bytearray()  # those of the message that may go on
        self._names: list[str] = []  # of the gathered frames
        self._half: Half | None = None  # what they say of a call
        self._block: bytes | None = None  # compressed headers whose end is to come
        self._begun = False
        self._reset: Http2Call | None = (
            None  # the call that the gathered frames end without an answer
        )

    def feed(self, data: bytes) -> list[Frame]:
        """Add bytes, and return the messages that they complete."""
        self._buffer += data
        return whole_frames(self._cut())

    def rest(self) -> bytes:
        """Remove and return the buffered bytes of an incomplete message."""
        left = bytes(self._gathered + self._buffer)
        self._buffer.clear()
        self._take()
        return left

    def pause(self, given: int) -> tuple[Frame, int]:
        """Emit the frames gathered so far as a message, like `Buffered.pause`."""
        data = bytes(self._gathered + self._buffer)[given:]
        if not self._gathered:
            return Frame("part", data), len(self._buffer)
        return self._message(data), len(self._buffer)

    def _cut(self) -> Iterator[Frame]:
        """Consume the complete HTTP/2 frames in the buffer and yield the messages that they finish."""
        buffer = self._buffer
        if not self._begun and not self._begin():
            return
        while len(buffer) >= HEAD:
            size = HEAD + int.from_bytes(buffer[:3], "big")
            if len(buffer) < size:
                return
            kind = buffer[3]
            flags = buffer[4]
            stream = int.from_bytes(buffer[5:HEAD], "big") & 0x7FFFFFFF
            if self._gathered and self._starts_message(kind, stream, size):
                yield self._message(bytes(self._gathered))
            over = self._read(kind, flags, stream, bytes(buffer[HEAD:size]))
            self._gathered += buffer[:size]
            del buffer[:size]
            if over:
                yield self._message(bytes(self._gathered))

    def _begin(self) -> bool:
        """Check the connection preface, and return whether it has arrived in full.

        Raises FramingError if the stream does not start like HTTP/2.
        """
        buffer = self._buffer
        if self._answers:
            if len(buffer) >= HEAD and buffer[3] != SETTINGS:
                raise FramingError(
                    f"these bytes are not an HTTP/2 frame: {bytes(buffer[:20]).hex()}"
                )
            self._begun = len(buffer) >= HEAD
        elif len(buffer) >= len(PREFACE):
            if not buffer.startswith(PREFACE):
                raise FramingError(f"these bytes are not an HTTP/2 frame: {bytes(buffer[:20])!r}")
            self._gathered += PREFACE
            del buffer[: len(PREFACE)]
            self._begun = True
        return self._begun

    def _starts_message(self, kind: int, stream: int, size: int) -> bool:
        """Return whether a frame starts a new message instead of continuing the gathered one."""
        half = self._half
        if kind in (RESET, GOAWAY):
            return True
        if half is None or kind not in (DATA, HEADERS):
            return False
        return half.stream != stream or (
            kind == DATA and size > HEAD and half.has_complete_messages()
        )

    def _read(self, kind: int, flags: int, stream: int, body: bytes) -> bool:
        """Process one HTTP/2 frame, and return True if it ends a message."""
        if kind in (DATA, HEADERS):
            if flags & _PADDED:
                body = body[1 : len(body) - body[0]]
            if kind == HEADERS and flags & _PRIORITY:
                body = body[5:]
            half = self._half or Half(stream, self._answers, self._calls)
            if kind == DATA:
                half.data(body)
            elif flags & _END_HEADERS:
                half.headers(self._decode_headers(body))
            else:
                self._block = body
            half.over = half.over or bool(flags & _END_STREAM)
            self._half = half
        elif kind == CONTINUATION and self._block is not None and self._half is not None:
            self._block += body
            if flags & _END_HEADERS:
                self._half.headers(self._decode_headers(self._block))
                self._block = None
        name = _NAMES[kind] if kind < len(_NAMES) else f"frame{kind}"
        if kind in (SETTINGS, PING) and flags & _ACK:
            name += " ack"
        if kind == RESET and stream in self._calls:
            self._reset = self._calls.pop(stream)
            name = f"reset {self._reset.name}"
        if name not in self._names:
            self._names.append(name)
        ended = self._half is not None and self._half.over and self._block is None
        return ended or kind in (RESET, GOAWAY)

    def _decode_headers(self, block: bytes) -> dict[str, str]:
        """Decode an HPACK header block."""
        return {str(name): str(value) for name, value in self._headers.decode(block)}

    def _message(self, data: bytes) -> Frame:
        """Build a message from the gathered frames.

        It is linked to its call if it is a request or the end of a response.
        """
        half = self._half
        call = self._reset if self._answers else None
        label, read = self._take()
        message = FramedMessage(data, read)
        if half is not None and (half.over or not self._answers):
            call = half.call
        message.call = call
        return Frame(label, message)

    def _take(self) -> tuple[str, Read]:
        """Return (label, decoder) for the gathered frames, and start gathering a new message."""
        half = self._half
        names = "+".join(self._names) or "preface"
        self._half = None
        self._names = []
        self._reset = None
        self._gathered.clear()
        if half is None or half.call is None:
            return names, lambda data: names
        return compute_label(lambda data: half.label(), b""), half.read


def first_frame(data: bytes) -> int:
    """Return the offset of the first DATA or HEADERS frame in a message.

    Returns -1 if there is none or the bytes are not whole HTTP/2 frames.
    """
    offset = len(PREFACE) if data.startswith(PREFACE) else 0
    found = -1
    while len(data) - offset >= HEAD:
        if found < 0 and data[offset + 3] in (DATA, HEADERS):
            found = offset
        offset += HEAD + int.from_bytes(data[offset : offset + 3], "big")
    return found if offset == len(data) else -1


def without_answer(data: bytes) -> FramedMessage:
    """Return a response preceded by a RST_STREAM frame, so that the client discards it.

    The response is still sent to keep the client's HPACK table in sync.
    """
    offset = first_frame(data)
    reset = (4).to_bytes(3, "big") + bytes([RESET, 0]) + data[offset + 5 : offset + HEAD]
    reset += _INTERNAL_ERROR.to_bytes(4, "big")
    return FramedMessage(
        data[:offset] + reset + data[offset:], lambda data: {"reset": "INTERNAL_ERROR"}
    )
