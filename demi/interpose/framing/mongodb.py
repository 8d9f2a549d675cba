"""Split MongoDB's wire protocol into messages: one per command and one per reply.

A command is labelled like `insert`, and its reply `ok insert` or `error`. A reply refers to its request
by id, so both directions share the pending requests. Session ids, cluster times and signatures are left
out of the display.

Sources: "MongoDB Wire Protocol" in the MongoDB manual, the BSON specification 1.1, and the description
of the Snappy format, which servers use between themselves.

Not supported: TLS, zstd, and opcodes from before MongoDB 3.6 other than in the handshake.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    FramingError,
    Pair,
    WireProtocol,
    make_label,
    value_of,
)

_HEAD = 16
_REPLY = 1
_QUERY = 2004
_COMPRESSED = 2012
_MESSAGE = 2013
_CODES = frozenset((_REPLY, _QUERY, _COMPRESSED, _MESSAGE))
_MORE = 2  # a flag: the server goes on without being asked
_UNSAID = frozenset(("lsid", "$clusterTime", "operationTime", "topologyVersion", "signature"))
_UNREADABLE = ValueError, IndexError, struct.error, zlib.error
_KEPT = 1000  # requests without an answer that are remembered
_BEGINNING = datetime(1970, 1, 1, tzinfo=UTC)


class Mongo(WireProtocol):
    """The MongoDB wire protocol, without TLS."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        talk = _ConnectionState()
        return Buffered(talk.cut), Buffered(talk.cut)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are a client's complete OP_QUERY or OP_MSG request."""
        if answers or len(data) < _HEAD + 5:
            return False
        size, _, answered, code = struct.unpack_from("<4i", data)
        return not answered and code in (_QUERY, _MESSAGE) and _HEAD < size <= len(data)


class _ConnectionState:
    """The state that both directions of a MongoDB connection share: commands by request id."""

    def __init__(self) -> None:
        self._asked: dict[int, str] = {}

    def cut(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove the complete messages from `buffer` and yield them; raise FramingError if invalid."""
        while len(buffer) >= _HEAD:
            size, number, answered, code = struct.unpack_from("<4i", buffer)
            if code not in _CODES or not _HEAD < size <= FRAME_MAX:
                raise FramingError(f"not MongoDB: {bytes(buffer[:_HEAD]).hex()}")
            if len(buffer) < size:
                return
            data = bytes(buffer[:size])
            del buffer[:size]
            yield Frame(self._label(data, number, answered), FramedMessage(data, _read))

    def _label(self, data: bytes, number: int, answered: int) -> str:
        """Return the label of a message, and remember a request's command for labelling its reply."""
        try:
            data, code = _decompress(data)
            said = document(data, _body(data, code))[0]
        except _UNREADABLE:
            return "message"
        if not answered:
            command = next(iter(said), "command")
            if len(self._asked) >= _KEPT:
                self._asked.clear()
            self._asked[number] = command
            return make_label(command)
        command = self._asked.pop(answered, "")
        if code == _MESSAGE and data[_HEAD] & _MORE:
            self._asked[number] = command
        unacknowledged = "writeConcernError" in said
        return (
            "error" if unacknowledged or _is_error(said) else make_label(f"ok {command}".rstrip())
        )


def _is_error(said: dict[str, object]) -> bool:
    """Return whether a MongoDB reply reports a failed command or write errors."""
    return not said.get("ok", 1) or "writeErrors" in said


def _body(data: bytes, code: int) -> int:
    """Return the offset of the first BSON document of a message; raise ValueError if there is none."""
    if code == _QUERY:  # flags, the name of a collection, two numbers
        return data.index(b"\0", _HEAD + 4) + 9
    if code == _REPLY:
        return _HEAD + 20
    offset = _HEAD + 4
    while data[offset]:  # documents of a list
        offset += 1 + int.from_bytes(data[offset + 1 : offset + 5], "little")
    return offset + 1


def _read(data: bytes) -> Any:
    """Decode a MongoDB command with its documents, or a reply, for display."""
    try:
        data, code = _decompress(data)
        said = document(data, _body(data, code))[0]
        if code == _MESSAGE:
            said |= _document_sequences(data)
    except _UNREADABLE:
        return data[_HEAD:].hex() if len(data) < 500 else f"{len(data)} bytes"
    return {name: value for name, value in said.items() if name not in _UNSAID}


def _decompress(data: bytes) -> tuple[bytes, int]:
    """Return (uncompressed message, original opcode) for a message that may be compressed."""
    (code,) = struct.unpack_from("<i", data, 12)
    if code != _COMPRESSED:
        return data, code
    code, _, by = struct.unpack_from("<iiB", data, _HEAD)
    body = data[_HEAD + 9 :]
    if by not in (0, 1, 2):
        raise ValueError("zstd")
    if by:
        body = unsnappy(body) if by == 1 else zlib.decompress(body)
    return data[:_HEAD] + body, code


def unsnappy(data: bytes) -> bytes:
    """Decompress data in the Snappy format."""
    position = next(index for index, byte in enumerate(data) if byte < 0x80) + 1  # behind the size
    found = bytearray()
    while position < len(data):
        kind = data[position] & 3
        size = data[position] >> 2
        position += 1
        if not kind:
            wide = max(0, size - 59)
            size = int.from_bytes(data[position : position + wide], "little") if wide else size
            position += wide + size + 1
            found += data[position - size - 1 : position]
            continue
        wide = (0, 1, 2, 4)[kind]
        back = int.from_bytes(data[position : position + wide], "little")
        position += wide
        if kind == 1:
            back = back | size >> 3 << 8
            size = (size & 7) + 3
        if not 0 < back <= len(found):
            raise ValueError("a copy of nothing")
        for _ in range(size + 1):
            found.append(found[-back])
    return bytes(found)


def _document_sequences(data: bytes) -> dict[str, object]:
    """Return the document sequences of an OP_MSG message, by their identifier."""
    found: dict[str, object] = {}
    offset = _HEAD + 4
    end = len(data) - 4 * (data[_HEAD] & 1)  # a checksum
    while offset < end:
        size = int.from_bytes(data[offset + 1 : offset + 5], "little")
        if data[offset]:
            name_end = data.index(b"\0", offset + 5)
            cursor = name_end + 1
            listed = list[Any]()
            while cursor < offset + 1 + size:
                said, cursor = document(data, cursor)
                listed.append(said)
            found[data[offset + 5 : name_end].decode()] = listed
        offset += 1 + size
    return found


# ---- BSON


def document(data: bytes, offset: int) -> tuple[dict[str, object], int]:
    """Decode the BSON document at offset `offset` and return (document, end offset).

    Raises ValueError, IndexError or struct.error for invalid BSON.
    """
    end = offset + int.from_bytes(data[offset : offset + 4], "little")
    if not offset + 5 <= end <= len(data):
        raise ValueError("not a document")
    offset = offset + 4
    found = dict[str, Any]()
    while data[offset]:
        stop = data.index(b"\0", offset + 1)
        name = data[offset + 1 : stop].decode("utf-8", "replace")
        found[name], offset = _value(data[offset], data, stop + 1)
    return found, end


_SIZED = {5: 5, 2: 4, 13: 4, 14: 4}  # types with their size in front -> bytes before the content
_FIXED = {0x07: 12, 0x13: 16}  # shown as hexadecimal
_WORDS = {0x06: None, 0x0A: None, 0x7F: "the largest", 0xFF: "the smallest"}
_NUMBERS = {0x01: "<d", 0x08: "<?", 0x09: "<q", 0x10: "<i", 0x11: "<II", 0x12: "<q"}


def _value(kind: int, data: bytes, offset: int) -> tuple[object, int]:
    """Decode the BSON value of type `kind` at offset `offset` and return (value, end offset)."""
    if kind in _NUMBERS:
        found = struct.unpack_from(_NUMBERS[kind], data, offset)
        end = offset + struct.calcsize(_NUMBERS[kind])
        if kind == 0x09:
            return _date(found[0]), end
        return found[0] if len(found) == 1 else f"{found[1]}.{found[0]}", end
    if kind in (3, 4):
        said, end = document(data, offset)
        return (said if kind == 3 else [*said.values()]), end
    if kind in _SIZED:
        size = int.from_bytes(data[offset : offset + 4], "little")
        begin = offset + _SIZED[kind]
        return value_of(data[begin : begin + size - (kind != 5)]), begin + size
    if kind in _FIXED:
        return data[offset : offset + _FIXED[kind]].hex(), offset + _FIXED[kind]
    if kind in _WORDS:
        return _WORDS[kind], offset
    if kind == 0x0B:  # a regular expression and its options
        first = data.index(b"\0", offset)
        end = data.index(b"\0", first + 1)
        return f"/{value_of(data[offset:first])}/{value_of(data[first + 1 : end])}", end + 1
    raise ValueError(f"no type {kind}")


def _date(milliseconds: int) -> str:
    """Format a BSON date, given in milliseconds since 1970, as ISO 8601."""
    try:
        return (_BEGINNING + timedelta(milliseconds=milliseconds)).isoformat()
    except OverflowError:
        return f"{milliseconds} ms"
