"""Split Kafka's wire protocol into requests and responses.

A request is labelled like `Produce orders`, and its response `ok Produce` or `error Produce`. The schemas
come from the jars that the nodes open, so they fit the release under test.

Not supported: brokers without those jars, and the contents of compressed batches.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    FramingError,
    Pair,
    WireProtocol,
    make_label,
)
from demi.interpose.framing.kafka_schemas import (
    UNREADABLE,
    Fields,
    MessageReader,
    Release,
    read_release,
    versions,
)

_REQUEST_HEADER = struct.Struct(">ihhih")
"""The length of the rest, the API key, its version, the correlation id and the size of the client's id."""
_MAX_VERSION = 100
_Pending = dict[int, tuple[int, int]]
"""The API key and version of a connection's unanswered requests, by correlation id."""
_releases: dict[tuple[str, int, int], Release] = {}


class Kafka(WireProtocol):
    """The protocol as one run speaks it. Its connections share the names of the topics."""

    def __init__(self) -> None:
        self._releases: dict[str, Release] = {}
        self._topic_names: dict[str, str] = {}

    def note_jar(self, name: str, path: str) -> None:
        """Take the schemas from a jar that a node opens."""
        if name not in self._releases:
            with suppress(OSError):
                status = os.stat(path)
                key = name, status.st_size, status.st_mtime_ns
                if key not in _releases:
                    _releases[key] = read_release(path)
                self._releases[name] = _releases[key]

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are a complete request of a client that has a name."""
        if answers or len(data) < _REQUEST_HEADER.size:
            return False
        size, key, version, _, name_size = _REQUEST_HEADER.unpack_from(data)
        return (
            0 < name_size <= size - 10 <= len(data) - _REQUEST_HEADER.size
            and 0 <= version < _MAX_VERSION
            and data[_REQUEST_HEADER.size :][:name_size].decode("latin-1").isprintable()
            and any((key, "request") in release.schemas for release in self._releases.values())
        )

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        pending: _Pending = {}
        return (
            Buffered(partial(_cut, partial(self._read_request, pending))),
            Buffered(partial(_cut, partial(self._read_response, pending))),
        )

    def _read_request(self, pending: _Pending, data: bytes) -> tuple[str, Fields]:
        _, key, version, number, _ = _REQUEST_HEADER.unpack_from(data)
        pending[number] = key, version
        return self._decode(data, "request", key, version)

    def _read_response(self, pending: _Pending, data: bytes) -> tuple[str, Fields]:
        (number,) = struct.unpack_from(">i", data, 4)
        return self._decode(data, "response", *pending.pop(number, (-1, -1)))

    def _decode(self, data: bytes, kind: str, key: int, version: int) -> tuple[str, Fields]:
        """Return the label and the contents of a request or response."""
        name = str(key)
        why = f"the release has no schema for version {version}"
        for release in self._releases.values():
            if (schema := release.schemas.get((key, kind))) is None:
                continue
            name = schema["name"].removesuffix(kind.title())
            if version not in versions(schema["validVersions"]):
                continue
            reader = MessageReader(data, schema, version, release, self._topic_names)
            try:
                fields = reader.read()
            except UNREADABLE:
                why = f"it does not follow the schema of version {version}"
                continue
            if kind == "request":
                return " ".join([name, *reader.topics[:1]]), fields
            return f"{'error' if reader.errors else 'ok'} {name}", fields
        return f"{kind} {name}", {"undecoded": why, "bytes": len(data)}


def _cut(decode: Callable[[bytes], tuple[str, Fields]], buffer: bytearray) -> Iterator[Frame]:
    """Remove the complete messages from `buffer` and yield them."""
    while len(buffer) >= 4:
        size = 4 + int.from_bytes(buffer[:4], "big")
        if size > FRAME_MAX:
            raise FramingError(f"not Kafka: {buffer[:16].hex()}")
        if len(buffer) < size:
            return
        data = bytes(buffer[:size])
        frame = _as_frame(data, *decode(data))
        del buffer[:size]
        yield frame


def _as_frame(data: bytes, label: str, fields: Fields) -> Frame:
    # Decoding again later could give another result, since more topics are known by then.
    return Frame(make_label(label), FramedMessage(data, lambda _: fields))
