"""The framing of AMQP 0-9-1 (RabbitMQ), in which a method and its content form one message.

Labels are the method names of the specification, and a publication also has its routing key, as in
`basic.publish orders`. TLS and AMQP 1.0 are not supported.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    FramingError,
    Pair,
    WireProtocol,
    json_or_text,
    make_label,
    value_of,
)

_BEGIN = b"AMQP\0\0\x09\x01"
# bytes in front of a frame; the byte behind it
_HEAD = 7
_LAST = 0xCE
_METHOD = 1
_CONTENT = 2
_BODY = 3
_BEAT = 8
_SHOWN = 1000  # bytes of JSON that are read
_METHODS = {
    10: "connection: start=10 start-ok=11 secure=20 secure-ok=21 tune=30 tune-ok=31 open=40 open-ok=41"
    " close=50 close-ok=51 blocked=60 unblocked=61",
    20: "channel: open=10 open-ok=11 flow=20 flow-ok=21 close=40 close-ok=41",
    40: "exchange: declare=10 declare-ok=11 delete=20 delete-ok=21 bind=30 bind-ok=31 unbind=40 unbind-ok=51",
    50: "queue: declare=10 declare-ok=11 bind=20 bind-ok=21 purge=30 purge-ok=31 delete=40 delete-ok=41"
    " unbind=50 unbind-ok=51",
    60: "basic: qos=10 qos-ok=11 consume=20 consume-ok=21 cancel=30 cancel-ok=31 publish=40 return=50"
    " deliver=60 get=70 get-ok=71 get-empty=72 ack=80 reject=90 recover-async=100 recover=110"
    " recover-ok=111 nack=120",
    85: "confirm: select=10 select-ok=11",
    90: "tx: select=10 select-ok=11 commit=20 commit-ok=21 rollback=30 rollback-ok=31",
}
_NAMES = {
    (number, int(method.partition("=")[2])): f"{text.partition(':')[0]}.{method.partition('=')[0]}"
    for number, text in _METHODS.items()
    for method in text.partition(":")[2].split()
}
_ARGUMENTS = {
    "queue.declare": "- queue",
    "queue.declare-ok": "queue messages:I consumers:I",
    "queue.bind": "- queue exchange key",
    "queue.purge": "- queue",
    "queue.delete": "- queue",
    "exchange.declare": "- exchange type",
    "basic.consume": "- queue consumer",
    "basic.get": "- queue",
    "basic.publish": "- exchange key",
    "basic.deliver": "consumer number:Q again:? exchange key",
    "basic.get-ok": "number:Q again:? exchange key messages:I",
    "basic.return": "code:H why exchange key",
    "basic.ack": "number:Q several:?",
    "basic.nack": "number:Q several,requeue:bits",
    "basic.reject": "number:Q requeue:?",
    "connection.close": "code:H why",
    "channel.close": "code:H why",
}
"""The leading arguments of each method: strings, numbers with a struct format, flags that share a byte, and
`-` for two unused bytes.
"""
_WITH_CONTENT = frozenset(("basic.publish", "basic.return", "basic.deliver", "basic.get-ok"))


class Amqp(WireProtocol):
    """AMQP 0-9-1 without TLS."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        return Buffered(_cut), Buffered(_cut)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are AMQP's protocol header."""
        return not answers and data.startswith(_BEGIN)


def _cut(buffer: bytearray) -> Iterator[Frame]:
    """Remove and yield the complete methods at the start of the buffer. Raises FramingError."""
    while buffer:
        if buffer[:4] == b"AMQP"[: len(buffer)]:  # the version that one side speaks
            end = len(_BEGIN) if len(buffer) >= len(_BEGIN) else 0
        else:
            end = _end(buffer)
        if not end:
            return
        data = bytes(buffer[:end])
        del buffer[:end]
        yield Frame(_label(data), FramedMessage(data, _read))


def _frames(buffer: bytes | bytearray) -> Iterator[tuple[int, int, bytes, int]]:
    """Yield (type, channel, content, end offset) for each complete AMQP frame. Raises FramingError."""
    offset = 0
    while offset + _HEAD <= len(buffer):
        kind, channel, size = struct.unpack_from(">BHI", buffer, offset)
        if kind not in (_METHOD, _CONTENT, _BODY, _BEAT) or size > FRAME_MAX:
            raise FramingError(f"not AMQP 0-9-1: {bytes(buffer[offset : offset + 20]).hex()}")
        end = offset + _HEAD + size + 1
        if end > len(buffer):
            return
        if buffer[end - 1] != _LAST:
            raise FramingError("a frame of AMQP without its end")
        yield kind, channel, bytes(buffer[offset + _HEAD : end - 1]), end
        offset = end


def _end(buffer: bytes | bytearray) -> int:
    """Return where the first method and its content end, or 0 if they are incomplete."""
    left: dict[int, int] = {}  # channel -> bytes of content that are to come, and 1 for their size
    for kind, channel, content, end in _frames(buffer):
        if kind == _METHOD and _name(content) in _WITH_CONTENT:
            left[channel] = 1
        elif kind == _CONTENT:
            left[channel] = int.from_bytes(content[4:12], "big")
        elif kind == _BODY:
            left[channel] = left.get(channel, 0) - len(content)
        if not any(size > 0 for size in left.values()):
            return end
    return 0


def _name(content: bytes) -> str:
    """Return the name of the method in a frame, such as `queue.declare`."""
    numbers = struct.unpack_from(">HH", content)
    return _NAMES.get(numbers, "method {}.{}".format(*numbers))


def _label(data: bytes) -> str:
    """Return the event label of an AMQP message."""
    if data.startswith(b"AMQP"):
        return "begin"
    kind, _, content, _ = next(_frames(data))
    if kind != _METHOD:
        return "heartbeat" if kind == _BEAT else "content"
    name = _name(content)
    if name != "basic.publish":
        return name
    said = _arguments(name, content)
    return make_label(f"{name} {said['key'] or said['exchange']}".rstrip())


def _arguments(name: str, content: bytes) -> dict[str, object]:
    """Decode the leading arguments of a method frame."""
    found: dict[str, object] = {}
    offset = 4
    for word in _ARGUMENTS.get(name, "").split():
        argument, _, form = word.partition(":")
        if argument == "-":
            offset += 2
        elif form == "bits":
            for position, flag in enumerate(argument.split(",")):
                found[flag] = bool(content[offset] >> position & 1)
            offset += 1
        elif form:
            (found[argument],) = struct.unpack_from(f">{form}", content, offset)
            offset += struct.calcsize(f">{form}")
        else:
            end = offset + 1 + content[offset]
            found[argument] = value_of(content[offset + 1 : end])
            offset = end
    return found


def _read(data: bytes) -> Any:
    """Decode a message for display: its method's arguments and its content."""
    if data.startswith(b"AMQP"):
        return ".".join(map(str, data[5:]))
    frames = list(_frames(data))
    kind, channel, content, _ = frames[0]
    if kind != _METHOD:
        return ""
    name = _name(content)
    said = _arguments(name, content)
    if name in _WITH_CONTENT:
        body = b"".join(
            part for frame_type, on, part, _ in frames if frame_type == _BODY and on == channel
        )
        said["data"] = json_or_text(body) if len(body) <= _SHOWN else value_of(body)
    return said
