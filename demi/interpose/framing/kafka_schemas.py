"""Decode Kafka's messages by the schemas that every release keeps in `kafka-clients-*.jar`.

Sources: "Kafka protocol guide" and "Message format" in Kafka's documentation, and chapter 4 of the Java
Virtual Machine Specification.
"""

from __future__ import annotations

import base64
import functools
import json
import re
import struct
import zipfile
import zlib
from typing import Any, NamedTuple

from demi.interpose.framing.base import value_of

Schema = dict[str, Any]
Fields = dict[str, Any]
RECORDS_SHOWN = 20
UNREADABLE = ValueError, LookupError, struct.error, zlib.error
_NUMBERS = {
    "bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H",
    "int32": ">i", "uint32": ">I", "int64": ">q", "float64": ">d",
}  # fmt: skip
_ERRORS_CLASS = "org/apache/kafka/common/protocol/Errors.class"
_COMPRESSION = 0x07
_CONTROL = 0x20
_CODECS = {1: "gzip", 2: "snappy", 3: "lz4", 4: "zstd"}
_BATCH_HEADER = struct.Struct(">qi4xb4xh34xi")
"""The first offset, the length of the rest, the format, the attributes and the number of records."""


class Release(NamedTuple):
    """The schemas of one release by API key and `request` or `response`, and the names of its errors."""

    schemas: dict[tuple[int, str], Schema]
    errors: dict[int, str]


def read_release(path: str) -> Release:
    """Read a jar. One that is damaged knows no message."""
    try:
        with zipfile.ZipFile(path) as jar:
            names = jar.namelist()
            texts = [jar.read(name) for name in names if re.match(r"common/message/.*\.json", name)]
            schemas = [json.loads(re.sub(rb"(?m)^\s*//.*", b"", text)) for text in texts]
            return Release(
                {(one["apiKey"], one["type"]): one for one in schemas if "apiKey" in one},
                _read_errors(jar.read(_ERRORS_CLASS)) if _ERRORS_CLASS in names else {},
            )
    except (OSError, zipfile.BadZipFile, *UNREADABLE):
        return Release({}, {})


def _read_errors(compiled: bytes) -> dict[int, str]:
    """Return the constants of the enum `Errors` by code. They are declared in order, from -1 on."""
    reader = Reader(compiled, 8)
    texts = {}
    index = 1
    count = reader.number(">H")
    while index < count:
        tag = reader.number(">B")
        if tag == 1:
            texts[index] = reader.take(reader.number(">H"))
        else:
            reader.take({5: 8, 6: 8, 7: 2, 8: 2, 15: 3, 16: 2}.get(tag, 4))
        index += 2 if tag in (5, 6) else 1
    reader.take(2 * reader.number(">6xH"))
    names = []
    for _ in range(reader.number(">H")):
        flags, name, attributes = struct.unpack(">HH2xH", reader.take(8))
        for _ in range(attributes):
            reader.take(reader.number(">2xI"))
        if flags & 0x4000:  # ACC_ENUM
            names.append(texts[name].decode())
    return dict(enumerate(names, -1))


@functools.cache
def versions(text: str) -> range:
    """Return the versions that a schema writes as `3`, `3-7`, `3+` or `none`."""
    if text == "none":
        return range(0)
    first, _, last = text.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


class Reader:
    """A position in some bytes. Reading past their end raises ValueError."""

    def __init__(self, data: bytes, offset: int = 0) -> None:
        self.data = data
        self.offset = offset

    def take(self, size: int) -> bytes:
        """Read so many bytes."""
        if not 0 <= size <= len(self.data) - self.offset:
            raise ValueError("it ends too early")
        self.offset += size
        return self.data[self.offset - size : self.offset]

    def number(self, layout: str) -> Any:
        """Read one number in a layout of `struct`."""
        return struct.unpack(layout, self.take(struct.calcsize(layout)))[0]

    def varint(self, *, signed: bool = False) -> int:
        """Read an integer of variable length."""
        value = 0
        for shift in range(0, 70, 7):
            (byte,) = self.take(1)
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value >> 1 ^ -(value & 1) if signed else value
        raise ValueError("a number has no end")


class MessageReader(Reader):
    """Reads one version of one kind of message.

    Attributes:
        topics: The topics that it has met, by name where `topic_names` knows their id.
        errors: The names of the errors that it has met.
    """

    def __init__(
        self,
        data: bytes,
        schema: Schema,
        version: int,
        release: Release,
        topic_names: dict[str, str],
    ) -> None:
        super().__init__(data)
        self._schema = schema
        self._version = version
        self._error_names = release.errors
        self._topic_names = topic_names
        self._is_flexible = version in versions(schema.get("flexibleVersions", "none"))
        self.topics: list[str] = []
        self.errors: list[str] = []

    def read(self) -> Fields:
        """Skip the header and return the body, without its empty fields."""
        self.take(8)
        if self._schema["type"] == "request":
            self.take(max(0, self.number(">4xh")))
        # A client reads this response before it knows which headers the server has.
        if self._schema["name"] != "ApiVersionsResponse":
            self._read_structure([])
        return self._read_structure(self._schema["fields"])

    def _read_structure(self, declared: list[Schema]) -> Fields:
        present = [field for field in declared if self._version in versions(field["versions"])]
        found = {field["name"]: self._read_field(field) for field in present if "tag" not in field}
        for _ in range(self.varint() if self._is_flexible else 0):
            tag = self.varint()
            size = self.varint()
            end = self.offset + size
            for field in present:
                if int(field.get("tag", -1)) == tag:
                    found[field["name"]] = self._read_field(field)
            self.offset = end
        if topic_id := found.get("TopicId"):
            if name := found.get("Name"):
                self._topic_names[topic_id] = name
            elif name := self._topic_names.get(topic_id):
                del found["TopicId"]
                found = {"Topic": name, **found}
                self.topics.append(name)
        return {name: value for name, value in found.items() if value not in (None, "", [])}

    def _read_field(self, field: Schema) -> Any:
        kind = field["type"]
        if kind.startswith("[]"):
            count = min(self._read_length(">i"), len(self.data))
            return [self._read_value(kind[2:], field) for _ in range(count)]
        is_nullable = self._version in versions(field.get("nullableVersions", "none"))
        if kind[0].isupper() and is_nullable and self.number(">b") < 0:
            return None
        value = self._read_value(kind, field)
        if field["name"].endswith("ErrorCode"):
            if not value:
                return None
            value = self._error_names.get(value, str(value))
            self.errors.append(value)
        elif value and field.get("entityType") == "topicName":
            self.topics.append(value)
        return value

    def _read_length(self, layout: str) -> int:
        return max(0, self.varint() - 1 if self._is_flexible else int(self.number(layout)))

    def _read_value(self, kind: str, field: Schema) -> Any:
        if kind in _NUMBERS:
            return self.number(_NUMBERS[kind])
        if kind == "uuid":
            data = self.take(16)
            return base64.urlsafe_b64encode(data).decode().rstrip("=") if any(data) else None
        if kind in ("string", "bytes", "records"):
            data = self.take(self._read_length(">h" if kind == "string" else ">i"))
            return _read_batches(data) if kind == "records" else value_of(data)
        common = {one["name"]: one for one in self._schema.get("commonStructs", ())}
        return self._read_structure(common.get(kind, field)["fields"])


def _read_batches(data: bytes) -> list[Fields]:
    """Return the first records of some batches. A broker may cut the last batch short."""
    records: list[Fields] = []
    start = 0
    while start + _BATCH_HEADER.size <= len(data) and len(records) <= RECORDS_SHOWN:
        first, size, form, attributes, count = _BATCH_HEADER.unpack_from(data, start)
        end = start + 12 + size
        if form != 2 or not start < end <= len(data):
            records.append({"undecoded": f"{len(data) - start} bytes"})
            break
        if attributes & (_COMPRESSION | _CONTROL):
            kind = _CODECS.get(attributes & _COMPRESSION, "control")
            records.append({"offset": first, "count": count, "batch": kind})
        else:
            reader = Reader(data, start + _BATCH_HEADER.size)
            for _ in range(min(count, RECORDS_SHOWN + 1)):
                records.append(_read_record(reader.take(reader.varint(signed=True)), first))
        start = end
    return records[:RECORDS_SHOWN] + [{"more": True}] * (len(records) > RECORDS_SHOWN)


def _read_record(data: bytes, first_offset: int) -> Fields:
    reader = Reader(data, 1)
    reader.varint()  # the time
    record: Fields = {"offset": first_offset + reader.varint(signed=True)}
    for name in ("key", "value"):
        if (size := reader.varint(signed=True)) >= 0:
            record[name] = value_of(reader.take(size))
    return record
