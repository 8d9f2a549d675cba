"""Split WebSocket, NATS, MQTT, Maelstrom and JSON Lines streams into messages.

WebSocket (RFC 6455, section 5): each frame is one message. Client masks are random, so frames are
displayed and matched unmasked. Compressed frames (permessage-deflate, RFC 7692) are decompressed when
they are sent, because each depends on all earlier ones.

NATS (the NATS client protocol): each message is a line of text, for some verbs followed by a payload.
Labels look like `PUB orders.new` and `MSG orders.new`. Reply subjects that a client generates are
shortened to `_INBOX`.

MQTT 3.1, 3.1.1 and 5 (OASIS standards, chapters 2 and 3): each control packet is one message, labelled
like `PUBLISH room/door` or `PUBACK`. The packet layout depends on the version in the client's CONNECT,
so both directions share it.

Maelstrom (its protocol document): each line is a JSON object, labelled with the `type` in its `body`.

JSON Lines: each line is a JSON object, labelled with its `type`.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterator
from functools import partial

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    FramingError,
    Lines,
    Pair,
    Readable,
    WireProtocol,
    compute_label,
    json_or_text,
    value_of,
)

_OPCODES = {0: "continuation", 1: "text", 2: "binary", 8: "close", 9: "ping", 10: "pong"}
_TAIL = b"\0\0\xff\xff"  # ends each compressed message, and is not sent
CONTENT_MAX = 1 << 20  # bytes of a decompressed message that are shown


class Inflater:
    """Decompress the WebSocket messages of one direction (permessage-deflate).

    If `fresh` is true, the compression context is reset after each message.
    """

    def __init__(self, fresh: bool) -> None:
        """Create a decompressor; with `fresh`, it is reset after each message."""
        self._fresh = fresh
        self._compressed = False
        self._state = zlib.decompressobj(-zlib.MAX_WBITS)

    def content(self, data: bytes) -> bytes | None:
        """Return the decompressed payload of a frame, or None if it is not compressed.

        Raises zlib.error for invalid data.
        """
        opcode = data[0] & 0x0F
        last = bool(data[0] & 0x80)
        if opcode:
            if opcode >= 8:  # these may stand between the frames of a message
                return None
            self._compressed = bool(data[0] & 0x40)
        if not self._compressed:
            return None
        body = frame_body(data) + (_TAIL if last else b"")
        content = self._state.decompress(body, CONTENT_MAX)
        while left := self._state.unconsumed_tail:  # for the messages behind it
            self._state.decompress(left, CONTENT_MAX)
        if last and self._fresh:
            self._state = zlib.decompressobj(-zlib.MAX_WBITS)
        return content


class WebSocketFrames(Buffered):
    """Split one direction of a WebSocket connection into frames.

    `inflater` is given if the handshake agreed on compression.
    """

    def __init__(self, inflater: Inflater | None = None) -> None:
        super().__init__(self._frames)
        self._inflater = inflater

    def _content(self, data: bytes) -> bytes | None:
        """Return the decompressed payload of a frame, or None if it cannot be decompressed."""
        if self._inflater is not None:
            try:
                return self._inflater.content(data)
            except zlib.error:
                self._inflater = None
        return None

    def _frames(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove the complete WebSocket frames from `buffer` and yield them."""
        while (layout := frame_layout(buffer)) is not None:
            offset, size, _ = layout
            if len(buffer) < offset + size:
                return
            data = bytes(buffer[: offset + size])
            del buffer[: offset + size]
            content = self._content(data)
            read_it = read_frame if content is None else partial(read_frame, content=content)
            yield Frame(frame_label(data, content), FramedMessage(data, read_it))


def frame_layout(buffer: bytes | bytearray) -> tuple[int, int, bytes] | None:
    """Parse a WebSocket frame header into (payload offset, payload size, mask).

    The mask is empty for an unmasked frame. Returns None while the header is incomplete.
    """
    if len(buffer) < 2:
        return None
    size = buffer[1] & 0x7F
    offset = 2
    wide = {126: 2, 127: 8}.get(size, 0)
    if len(buffer) < offset + wide:
        return None
    if wide:
        size = int.from_bytes(buffer[offset : offset + wide], "big")
        offset += wide
    if size > FRAME_MAX:
        raise FramingError(f"a WebSocket frame announces {size} bytes")
    if not buffer[1] & 0x80:
        return offset, size, b""
    return (
        (offset + 4, size, bytes(buffer[offset : offset + 4]))
        if len(buffer) >= offset + 4
        else None
    )


def frame_body(data: bytes) -> bytes:
    """Return the unmasked payload of a complete WebSocket frame."""
    layout = frame_layout(data)
    assert layout is not None  # the frame is complete
    offset, size, mask = layout
    body = data[offset : offset + size]
    return bytes(byte ^ mask[i & 3] for i, byte in enumerate(body)) if mask else body


def frame_label(data: bytes, content: bytes | None = None) -> str:
    """Return the label of a WebSocket frame: the `type` of its JSON payload, else its opcode name."""
    kind = _OPCODES.get(data[0] & 0x0F, f"opcode{data[0] & 0x0F}")
    if kind == "text" and (content is not None or not data[0] & 0x40):
        said = read_frame(data, content)
        if isinstance(said, dict) and isinstance(said.get("type"), str):
            return compute_label(lambda data: str(said["type"]), b"")
    return kind


def read_frame(data: bytes, content: bytes | None = None) -> object:
    """Decode a WebSocket frame for display as JSON, text or hexadecimal.

    `content` is the decompressed payload, if the frame is compressed.
    """
    if content is not None:
        return json_or_text(content)
    body = frame_body(data)
    if data[0] & 0x40:
        return {"deflated": body.hex()}
    if data[0] & 0x0F == 8:
        return {
            "code": int.from_bytes(body[:2], "big"),
            "reason": body[2:].decode("utf-8", "replace"),
        }
    return json_or_text(body)


LINE_MAX = 1 << 20  # bytes; more without an end of line is something else
_PAYLOAD = frozenset({b"PUB", b"HPUB", b"MSG", b"HMSG", b"RMSG", b"HRMSG", b"LMSG", b"HLMSG"})
_ROUTED = frozenset({b"RMSG", b"HRMSG", b"LMSG", b"HLMSG", b"RS+", b"RS-", b"LS+", b"LS-"})
_PRIVATE = ("_INBOX", "$JS.ACK", "_R_")  # beginnings of subjects whose end is random or counted


class Nats(WireProtocol):
    """The NATS wire protocol, between clients and servers and between servers."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        return Buffered(_cut), Buffered(_cut)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are NATS's `INFO` or, from a client, `CONNECT`."""
        return data.startswith(b"INFO {" if answers else (b"CONNECT {", b"INFO {"))


def _cut(buffer: bytearray) -> Iterator[Frame]:
    """Remove the complete NATS messages from `buffer` and yield them."""
    while (line := buffer.find(b"\r\n")) >= 0:
        words = bytes(buffer[:line]).split()
        end = line + 2
        if words and words[0].upper() in _PAYLOAD:
            if not words[-1].isdigit() or int(words[-1]) > FRAME_MAX:
                raise FramingError(
                    f"a NATS message has no valid payload size: {bytes(buffer[:60])!r}"
                )
            end += int(words[-1]) + 2
            if len(buffer) < end:
                return
        data = bytes(buffer[:end])
        del buffer[:end]
        yield Frame(compute_label(_nats_label, data), FramedMessage(data, _read_nats))
    if len(buffer) > LINE_MAX:
        raise FramingError(f"no end of line was found in {len(buffer)} bytes")


def _nats_label(data: bytes) -> str:
    """Return the label of a NATS message: its verb, and its subject if it has one."""
    words = data.partition(b"\r\n")[0].split()
    if not words:
        return "line"
    verb = words[0].upper()
    if verb == b"-ERR":
        return "error"
    if verb == b"+OK":
        return "ok"
    if verb not in _PAYLOAD | _ROUTED | {b"SUB"} or len(words) < 2:
        return verb.decode("utf-8", "replace")
    subject = words[2 if verb in _ROUTED and len(words) > 2 else 1].decode("utf-8", "replace")
    known = next((start for start in _PRIVATE if subject.startswith(start)), subject)
    return f"{verb.decode()} {known}"


def _read_nats(data: bytes) -> object:
    """Decode a NATS message for display, with its payload and headers if it has any."""
    line, _, rest = data.partition(b"\r\n")
    verb, _, args = line.partition(b" ")
    if verb.upper() not in _PAYLOAD:
        return {verb.decode(): json_or_text(args)} if args.startswith(b"{") else value_of(line)
    words = value_of(line).split()
    shown: dict[str, object] = {"to": " ".join(words[1:-1])}
    body = rest[:-2]
    if verb.upper().startswith(b"H"):
        size = int(words[-2])
        shown["to"] = " ".join(words[1:-2])
        shown["headers"] = value_of(body[:size]).split("\r\n")[:-2]
        body = body[size:]
    shown["data"] = value_of(body)
    return shown


_TYPES = (
    "",
    "CONNECT",
    "CONNACK",
    "PUBLISH",
    "PUBACK",
    "PUBREC",
    "PUBREL",
    "PUBCOMP",
    "SUBSCRIBE",
    "SUBACK",
    "UNSUBSCRIBE",
    "UNSUBACK",
    "PINGREQ",
    "PINGRESP",
    "DISCONNECT",
    "AUTH",
)
_NUMBERED = frozenset(_TYPES[4:12])
_NAMES = (b"\x00\x04MQTT", b"\x00\x06MQIsdp")


class Mqtt(WireProtocol):
    """The MQTT wire protocol between a client and its broker."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        talk = _MqttState()
        return Buffered(talk.cut), Buffered(talk.cut)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are a client's MQTT CONNECT packet."""
        return not answers and data[:1] == b"\x10" and data[2:12].find(b"MQ") in (2, 3, 4, 5)


class _MqttState:
    """The state that both directions of an MQTT connection share: the protocol version."""

    def __init__(self) -> None:
        self._version = 4

    def cut(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove the complete MQTT packets from `buffer` and yield them."""
        while (layout := _layout(buffer)) is not None:
            offset, size = layout
            if len(buffer) < offset + size:
                return
            data = bytes(buffer[: offset + size])
            del buffer[: offset + size]
            if data[0] >> 4 == 1:
                after = offset + 2 + int.from_bytes(data[offset : offset + 2], "big")
                self._version = data[after] if after < len(data) else 4
            read_it = partial(_read_mqtt, version=self._version)
            yield Frame(compute_label(_mqtt_label, data), FramedMessage(data, read_it))


def _layout(buffer: bytes | bytearray) -> tuple[int, int] | None:
    """Parse an MQTT fixed header into (content offset, content size); None while it is incomplete."""
    size = 0
    if buffer and not buffer[0] >> 4:
        raise FramingError(f"not MQTT: {bytes(buffer[:20]).hex()}")
    for offset in range(1, 5):
        if offset >= len(buffer):
            return None
        size |= (buffer[offset] & 0x7F) << 7 * (offset - 1)
        if not buffer[offset] & 0x80:
            return offset + 1, size
    raise FramingError(f"an MQTT packet has an invalid length: {bytes(buffer[1:5]).hex()}")


def _text(data: bytes, offset: int) -> tuple[bytes, int]:
    """Read the length-prefixed MQTT string at offset `offset` and return (string, end offset)."""
    end = offset + 2 + int.from_bytes(data[offset : offset + 2], "big")
    return data[offset + 2 : end], end


def _mqtt_label(data: bytes) -> str:
    """Return the label of an MQTT packet: its type, and the topic of a PUBLISH."""
    kind = _TYPES[data[0] >> 4]
    if kind != "PUBLISH":
        return kind
    layout = _layout(data)
    assert layout is not None  # the packet is complete
    return f"{kind} {_text(data, layout[0])[0].decode()}".rstrip()


def _read_mqtt(data: bytes, version: int) -> object:
    """Decode an MQTT packet for display, leaving out MQTT 5 properties."""
    kind = _TYPES[data[0] >> 4]
    layout = _layout(data)
    assert layout is not None  # the packet is complete
    offset = layout[0]
    if kind == "PUBLISH":
        topic, offset = _text(data, offset)
        shown: dict[str, object] = {"topic": value_of(topic)}
        qos = data[0] >> 1 & 3
        if qos:
            shown |= {"qos": qos, "id": int.from_bytes(data[offset : offset + 2], "big")}
            offset += 2
        shown |= {name: True for name, bit in (("dup", 8), ("retain", 1)) if data[0] & bit}
        body = data[_past_properties(data, offset, version) :]
        return {**shown, "data": json_or_text(body) if len(body) <= 1000 else value_of(body)}
    if kind == "CONNECT":
        _, offset = _text(data, offset)
        client, _ = _text(data, _past_properties(data, offset + 4, version))
        return {"version": version, "client": value_of(client)}
    if kind not in _NUMBERED:
        return data[offset:].hex()
    shown = {"id": int.from_bytes(data[offset : offset + 2], "big")}
    if kind in ("SUBSCRIBE", "UNSUBSCRIBE"):
        offset = _past_properties(data, offset + 2, version)
        topics = []
        while offset < len(data):
            topic, offset = _text(data, offset)
            offset += kind == "SUBSCRIBE"
            topics.append(value_of(topic))
        shown["topics"] = topics
    elif len(data) > offset + 2:
        shown["codes"] = data[offset + 2 :].hex()
    return shown


def _past_properties(data: bytes, offset: int, version: int) -> int:
    """Return the offset after the MQTT 5 properties at `offset`; older versions have none."""
    if version < 5:
        return offset
    size = shift = 0
    while True:
        size |= (data[offset] & 0x7F) << shift
        shift = shift + 7
        offset = offset + 1
        if not data[offset - 1] & 0x80:
            return offset + size


class Maelstrom(WireProtocol):
    """Maelstrom's wire protocol: one JSON object per line, with `src`, `dest` and `body`."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        return Readable(_LINES(), json_or_text), Readable(_LINES(), json_or_text)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether the first line is a JSON object with `src`, `dest` and `body`."""
        line = data.partition(b"\n")[0]
        if not line.startswith(b"{") or b'"body"' not in line:
            return False
        try:
            said = json.loads(line)
        except ValueError:
            return False
        return {"src", "dest", "body"} <= said.keys() and isinstance(said["body"], dict)


def _type(line: bytes) -> str:
    """Return the `type` in the body of a Maelstrom message."""
    return str(json.loads(line)["body"]["type"])


_LINES = Lines(label=_type)


class JsonLines(WireProtocol):
    """Any other protocol with one JSON object per line."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        return Readable(_JSON_LINES(), json_or_text), Readable(_JSON_LINES(), json_or_text)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether `data` starts with a complete line that is a JSON object."""
        line, end, _ = data.partition(b"\n")
        is_object = end and line.startswith(b"{") and isinstance(json_or_text(line), dict)
        return bool(is_object) and not Maelstrom().begins(data, answers)


_JSON_LINES = Lines()
