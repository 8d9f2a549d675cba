"""HTTP/2, and gRPC on it: a call and its answer are one message each, a streamed message is one of its own.

The frames of a call are written in one go, so a message is all that was written up to the
end of a call's half, to the next streamed message or to where the sender waits; settings, pings and window
updates belong to what follows them and are messages only where nothing does.

`KV/Put` labels a request, `OK KV/Put` its answer by status; other requests are named as in HTTP/1.1. Headers
are compressed with what was said before: without the package `hpack`, messages have the names of their
frames.  Protocol buffers are read without their schema: field numbers and what their contents look like.

Sources: RFC 9113; gRPC over HTTP2; the encoding of protocol buffers, version 3.  Not here: pushed responses,
compressed gRPC messages; signs, floats and packed lists, which only a schema can tell from other values.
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
    json_or_text,
    named,
    value_of,
    whole_frames,
)

DEPTH_MAX = 16  # of nested messages
_FIXED = {1: 8, 5: 4}  # wire type -> bytes


def read_protobuf(data: bytes) -> Any:
    """Field number -> value, a list where it occurs several times; `value_of` for other bytes."""
    found = _fields(data, 0)
    return value_of(data) if found is None else found


def _fields(data: bytes, depth: int) -> dict[str, Any] | None:
    shown: dict[str, Any] = {}
    at = 0
    while at < len(data):
        key, at = _number(data, at)
        number, wire = key >> 3, key & 7
        if at < 0 or not number or depth > DEPTH_MAX:
            return None
        value: Any
        if wire == 0:
            value, at = _number(data, at)
        elif wire == 2:
            size, at = _number(data, at)
            value = (
                _field_bytes(data[at : at + size], depth) if 0 <= at <= len(data) - size else None
            )
            at += size
        elif wire in _FIXED:
            value, at = int.from_bytes(data[at : at + _FIXED[wire]], "little"), at + _FIXED[wire]
        else:
            return None
        if at < 0 or at > len(data) or value is None:
            return None
        name = str(number)
        if name in shown:
            before = shown[name]
            shown[name] = [*before, value] if isinstance(before, list) else [before, value]
        else:
            shown[name] = value
    return shown


def _field_bytes(data: bytes, depth: int) -> Any:
    """A field's bytes: text, else a message, else as `value_of` has it."""
    try:
        if data.decode().isprintable():
            return value_of(data)
    except UnicodeDecodeError:
        pass
    found = _fields(data, depth + 1)
    return value_of(data) if found is None else found


def _number(data: bytes, at: int) -> tuple[int, int]:
    """(the variable-length integer at `at`, where it ends); the end is negative where there is none."""
    value = shift = 0
    while 0 <= at < len(data) and shift < 70:
        value |= (data[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if not data[at - 1] & 0x80:
            return value, at
    return 0, -1


STATUS = tuple(GRPC)
_SHOWN = (":status", ":method", ":path")


@dataclass(slots=True)
class Http2Call:
    """A request and its answer.  partial: by direction, bytes of a gRPC message whose end is to come.

    id: given by who carries the messages, "" before.
    """

    name: str
    grpc: bool
    id: str = ""
    partial: dict[bool, bytes] = field(default_factory=dict)


class Half:
    """What one message says of a call.  over: this direction of the call ends with it."""

    def __init__(self, stream: int, answers: bool, calls: dict[int, Http2Call]) -> None:
        self.stream, self.over = stream, False
        self._answers, self._calls = answers, calls
        self._call = calls.get(stream)
        self._headers: dict[str, str] = {}
        self._body = b""
        self._messages: list[bytes] = []

    def headers(self, headers: dict[str, str] | None) -> None:
        """Headers or trailers; None where they cannot be read."""
        if headers is None:
            return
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

    def said_something(self) -> bool:
        """Is what would follow another message of a stream?"""
        call = self._call
        return bool(self._messages) and call is not None and self._answers not in call.partial

    @property
    def call(self) -> Http2Call | None:
        """None where the headers of the call were not read."""
        return self._call

    def label(self) -> str:
        """The call's name, with its status once that is said."""
        assert self._call is not None
        name, headers = self._call.name, self._headers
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
        """What it says, whatever the bytes: they cannot be read on their own."""
        headers = self._headers
        shown: dict[str, Any] = {}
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
    return STATUS[int(code)] if code.isdigit() and int(code) < len(STATUS) else f"status {code}"


try:  # here, as what is imported while a program runs is the program's
    Decompressor: Any = import_module("hpack").Decoder
except ImportError:
    Decompressor = None

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD = 9  # bytes before the content of a frame
DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, CONTINUATION = 0, 1, 3, 4, 6, 7, 9
_NAMES = (
    "data", "headers", "priority", "reset", "settings", "push", "ping", "goaway", "window_update",
    "continuation",
)  # fmt: skip
_INTERNAL_ERROR, _TABLE_MAX = 2, 1 << 32
_END_STREAM, _ACK, _END_HEADERS, _PADDED, _PRIORITY = 0x1, 0x1, 0x4, 0x8, 0x20


class Http2(WireProtocol):
    """HTTP/2 without TLS, from its first byte."""

    def pair(self) -> Pair:
        calls: dict[int, Http2Call] = {}
        return _Direction(calls, False), _Direction(calls, True)

    def begins(self, data: bytes, answers: bool) -> bool:
        if not answers:
            return data.startswith(PREFACE[:16])
        size = int.from_bytes(data[:3], "big")  # some servers send their settings at once
        return data[3:HEAD] == bytes([SETTINGS, 0, 0, 0, 0, 0]) and size % 6 == 0 and size < 256


class _Direction:
    """The messages of one direction.  calls: those that are open, by the number of their stream."""

    def __init__(self, calls: dict[int, Http2Call], answers: bool) -> None:
        self._calls, self._answers = calls, answers
        self._headers: Any = Decompressor() if Decompressor is not None else None
        if self._headers is not None:  # what the other side allows is for the program to check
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
        self._buffer += data
        return whole_frames(self._cut())

    def rest(self) -> bytes:
        """Bytes of a message that is not complete."""
        left = bytes(self._gathered + self._buffer)
        self._buffer.clear()
        self._take()
        return left

    def pause(self, given: int) -> tuple[Frame, int]:
        """As `Buffered.pause`: frames that are complete are a message."""
        data = bytes(self._gathered + self._buffer)[given:]
        if not self._gathered:
            return Frame("part", data), len(self._buffer)
        return self._message(data), len(self._buffer)

    def _cut(self) -> Iterator[Frame]:
        buffer = self._buffer
        if not self._begun and not self._begin():
            return
        while len(buffer) >= HEAD:
            size = HEAD + int.from_bytes(buffer[:3], "big")
            if len(buffer) < size:
                return
            kind, flags = buffer[3], buffer[4]
            stream = int.from_bytes(buffer[5:HEAD], "big") & 0x7FFFFFFF
            if self._gathered and self._apart(kind, stream, size):
                yield self._message(bytes(self._gathered))
            over = self._read(kind, flags, stream, bytes(buffer[HEAD:size]))
            self._gathered += buffer[:size]
            del buffer[:size]
            if over:
                yield self._message(bytes(self._gathered))

    def _begin(self) -> bool:
        """Is the beginning there?  Raises FramingError when it is another."""
        buffer = self._buffer
        if self._answers:
            if len(buffer) >= HEAD and buffer[3] != SETTINGS:
                raise FramingError(f"not HTTP/2: {bytes(buffer[:20]).hex()}")
            self._begun = len(buffer) >= HEAD
        elif len(buffer) >= len(PREFACE):
            if not buffer.startswith(PREFACE):
                raise FramingError(f"not HTTP/2: {bytes(buffer[:20])!r}")
            self._gathered += PREFACE
            del buffer[: len(PREFACE)]
            self._begun = True
        return self._begun

    def _apart(self, kind: int, stream: int, size: int) -> bool:
        """Does a frame begin a message of its own?"""
        half = self._half
        if kind in (RESET, GOAWAY):
            return True
        if half is None or kind not in (DATA, HEADERS):
            return False
        return half.stream != stream or (kind == DATA and size > HEAD and half.said_something())

    def _read(self, kind: int, flags: int, stream: int, body: bytes) -> bool:
        """Take in what a frame says; True when it ends a message."""
        if kind in (DATA, HEADERS):
            if flags & _PADDED:
                body = body[1 : len(body) - body[0]]
            if kind == HEADERS and flags & _PRIORITY:
                body = body[5:]
            half = self._half or Half(stream, self._answers, self._calls)
            if kind == DATA:
                half.data(body)
            elif flags & _END_HEADERS:
                half.headers(self._decompressed(body))
            else:
                self._block = body
            half.over = half.over or bool(flags & _END_STREAM)
            self._half = half
        elif kind == CONTINUATION and self._block is not None and self._half is not None:
            self._block += body
            if flags & _END_HEADERS:
                self._half.headers(self._decompressed(self._block))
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

    def _decompressed(self, block: bytes) -> dict[str, str] | None:
        if self._headers is None:
            return None
        return {str(name): str(value) for name, value in self._headers.decode(block)}

    def _message(self, data: bytes) -> Frame:
        """The message of the gathered frames.  It belongs to a call if it asks, or ends the answer."""
        half, call = self._half, self._reset if self._answers else None
        label, read = self._take()
        message = FramedMessage(data, read)
        if half is not None and (half.over or not self._answers):
            call = half.call
        message.call = call
        return Frame(label, message)

    def _take(self) -> tuple[str, Read]:
        """(label and reader of what was gathered); from here on the next message is."""
        half, names = self._half, "+".join(self._names) or "preface"
        self._half, self._names, self._reset = None, [], None
        self._gathered.clear()
        if half is None or half.call is None:
            return names, lambda data: names
        return named(lambda data: half.label(), b""), half.read


def first_frame(data: bytes) -> int:
    """Where the first frame of a call begins in a message; -1 where there is none, or it is not HTTP/2."""
    at, found = len(PREFACE) if data.startswith(PREFACE) else 0, -1
    while len(data) - at >= HEAD:
        if found < 0 and data[at + 3] in (DATA, HEADERS):
            found = at
        at += HEAD + int.from_bytes(data[at : at + 3], "big")
    return found if at == len(data) else -1


def without_answer(data: bytes) -> FramedMessage:
    """An answer behind a reset of its stream: its receiver only keeps up with the compression of headers."""
    at = first_frame(data)
    reset = (4).to_bytes(3, "big") + bytes([RESET, 0]) + data[at + 5 : at + HEAD]
    reset += _INTERNAL_ERROR.to_bytes(4, "big")
    return FramedMessage(data[:at] + reset + data[at:], lambda data: {"reset": "INTERNAL_ERROR"})
