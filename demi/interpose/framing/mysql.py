"""Split the MySQL and MariaDB protocol into messages: one per statement and one per response.

A statement is labelled with its first word, such as `SELECT`, and its response `ok SELECT` or `error`.
The layout of a response depends on the request, so both directions share the pending requests.

Sources: "Client/Server Protocol" in the MySQL internals manual, and MariaDB's "Client/Server Protocol"
for cached column metadata.

Not supported: TLS, compression, and the values of prepared statements (shown as hexadecimal).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterator
from functools import partial
from typing import Any, NamedTuple

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    Pair,
    WireProtocol,
    make_label,
    value_of,
)
from demi.interpose.framing.databases import without_leading_comments

_HEAD = 4  # bytes in front of a packet
_FULL = 0xFFFFFF  # a packet of this size goes on in the next one
# the first byte of an answer
_OK = 0
_FILE = 0xFB
_END = 0xFE
_ERROR = 0xFF
# states: rows are asked for later; another result follows
_CURSOR = 0x40
_MORE = 8
_TLS = 0x800  # a client can encrypt
_SHORT = 1 << 24  # it can read answers without an end of their columns
_QUERY = 3
_FIELDS = 4
_STATISTICS = 9
_USER = 17
_PREPARE = 22
_EXECUTE = 23
_FETCH = 28
_SILENT = frozenset((1, 24, 25))  # nobody answers these
_ENDLESS = frozenset((18, 30))  # a replica asks for the log, and each packet is a message
_COMMANDS = {
    1: "quit",
    2: "use",
    4: "columns",
    9: "statistics",
    12: "kill",
    13: "debug",
    14: "ping",
    17: "login",
    18: "binlog",
    21: "register",
    23: "execute",
    24: "data",
    25: "close",
    26: "reset",
    27: "option",
    28: "fetch",
    30: "binlog",
    31: "reset",
}


class MySql(WireProtocol):
    """The wire protocol of MySQL and MariaDB, without TLS."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        talk = _ConnectionState()
        return Buffered(talk.cut_requests), Buffered(talk.cut_responses)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether `data` is a server greeting: protocol version 10, then the server version."""
        size = int.from_bytes(data[:3], "little")
        return (
            answers and data[3:5] == b"\0\x0a" and _HEAD + size <= len(data) and data[5:6].isdigit()
        )


class _Request(NamedTuple):
    """A MySQL command that awaits its response.

    Attributes:
        short: Whether the response omits the EOF packet after the columns (CLIENT_DEPRECATE_EOF).
    """

    command: int
    label: str
    short: bool


_ANY = _Request(_QUERY, "", False)
_LOGIN = _Request(_USER, "login", False)


class _ConnectionState:
    """The state that both directions of a MySQL connection share: the unanswered requests."""

    def __init__(self) -> None:
        self._short: bool | None = None  # None until the client has said what it can
        self._waiting: deque[_Request] = deque([_LOGIN])
        self._walk: _Walk | None = None  # through the answer that is not complete
        self._at = 0  # how far it came

    def cut_requests(self, buffer: bytearray) -> Iterator[Frame]:
        """Yield the complete client messages in `buffer`: first the login, then commands."""
        while end := _packet_end(buffer, 0):
            data = bytes(buffer[:end])
            if data[3]:  # only a command begins to count
                label = "login" if len(self._waiting) == 1 else "data"
                if self._short is None:
                    can = int.from_bytes(data[4:8], "little")
                    if not (can & _TLS and end == _HEAD + 32):
                        self._short = bool(can & _SHORT)
                    else:  # The login follows inside TLS.
                        label = "tls?"
                del buffer[:end]
                yield Frame(label, FramedMessage(data, _login))
                continue
            del buffer[:end]
            command = data[_HEAD] if end > _HEAD else 0
            label = _COMMANDS.get(command, "command")
            if command in (_QUERY, _PREPARE):
                sql = without_leading_comments(_sql(data))
                words = sql.split(None, 1)
                label = make_label(words[0].upper().rstrip(";")) if words else "query"
            if command not in _SILENT:
                self._waiting.append(_Request(command, label, bool(self._short)))
            yield Frame(label, FramedMessage(data, _read_command))

    def cut_responses(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove the complete server responses from `buffer` and yield them."""
        while buffer:
            asked = self._waiting[0] if self._waiting else _ANY
            alone = asked is _ANY or asked.command in _ENDLESS or asked.command == _USER
            end = _packet_end(buffer, 0) if alone else self._response_end(buffer, asked)
            if not end:
                return
            data = bytes(buffer[:end])
            del buffer[:end]
            first = data[_HEAD] if end > _HEAD else _OK
            if alone and (first != _OK or asked.command in _ENDLESS) and first != _ERROR:
                label = (
                    asked.label if asked.command != _USER else "password?" if data[3] else "hello"
                )
                yield Frame(label or "message", FramedMessage(data, _login))
                continue
            if asked is not _ANY:
                self._waiting.popleft()
            label = "error" if first == _ERROR else f"ok {asked.label}".rstrip()
            yield Frame(make_label(label), FramedMessage(data, partial(_read_answer, asked)))

    def _response_end(self, buffer: bytearray, asked: _Request) -> int:
        """Return the end offset of the response to `asked`, or 0 while it is incomplete."""
        if self._walk is None:
            self._walk = _packets(asked)
            self._at = 0
            next(self._walk)
        while end := _packet_end(buffer, self._at):
            packet = _content(buffer, self._at, end)
            self._at = end
            try:
                self._walk.send(packet)
            except StopIteration:
                self._walk = None
                return end
        return 0


def _packet_end(buffer: bytes | bytearray, offset: int) -> int:
    """Return the end offset of the packet at `offset` with its continuations; 0 while it is incomplete."""
    size = _FULL
    while size == _FULL:
        if offset + _HEAD > len(buffer):
            return 0
        size = int.from_bytes(buffer[offset : offset + 3], "little")
        offset += _HEAD + size
        if offset > len(buffer):
            return 0
    return offset


def _content(buffer: bytes | bytearray, offset: int, end: int) -> bytes:
    """Return the payload of the packet between two offsets, without its packet headers."""
    if end - offset <= _HEAD + _FULL:
        return bytes(buffer[offset + _HEAD : end])
    return b"".join(
        bytes(buffer[start + _HEAD : start + _HEAD + _FULL])
        for start in range(offset, end, _HEAD + _FULL)
        if start < FRAME_MAX
    )


_Walk = Generator[str, bytes, str]
"""A response parser: it is sent each packet, yields its kind, and returns at the end of the response."""


def _packets(asked: _Request) -> _Walk:
    """Parse the response to a request as a generator: it is sent one packet at a time, yields the kind of
    each, and returns the kind of the last when the response is complete.
    """
    command = asked.command
    packet = yield ""
    if command == _STATISTICS:
        return "text"
    if command == _PREPARE and packet[0] == _OK:
        for count in (packet[7:9], packet[5:7]):
            columns = int.from_bytes(count, "little")
            for _ in range(columns + (not asked.short) if columns else 0):
                yield "column"
        return "ok"
    while packet[0] != _ERROR:
        kind = "ok"
        if command in (_FIELDS, _FETCH) or packet[0] not in (_OK, _FILE):
            if command not in (_FIELDS, _FETCH):
                packet = yield from _columns(asked, packet)
            while packet and packet[0] != _ERROR and (packet[0] != _END or len(packet) >= _FULL):
                packet = yield "row"
            kind = "end"
        if (
            not packet
            or packet[0] == _FILE
            or (packet[0] != _ERROR and not _status_flags(packet) & _MORE)
        ):
            return kind
        if packet[0] != _ERROR:
            packet = yield kind
    return "error"


def _columns(asked: _Request, packet: bytes) -> Generator[str, bytes, bytes]:
    """Consume the column definitions of a result set and return the packet after them.

    Returns empty bytes if a cursor was opened, in which case rows are fetched later.
    """
    columns, offset = _number(packet, 0)
    known = packet[offset : offset + 1] == b"\0"
    for _ in range(0 if known else columns):
        yield "column"
    if not asked.short:
        packet = yield "column"
        if _status_flags(packet) & _CURSOR:
            return b""
    packet = yield "column"
    return packet


def _status_flags(packet: bytes) -> int:
    """Return the server status flags of an OK or EOF packet; a five-byte packet is an EOF."""
    if packet[0] == _END and len(packet) == 5:
        return int.from_bytes(packet[3:5], "little")
    offset = _number(packet, _number(packet, 1)[1])[1]
    return int.from_bytes(packet[offset : offset + 2], "little")


def _number(packet: bytes, offset: int) -> tuple[int, int]:
    """Read the length-encoded integer at offset `offset` and return (value, end offset)."""
    wide = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(packet[offset], 0)
    end = offset + 1 + wide
    return int.from_bytes(packet[offset + 1 : end], "little") if wide else packet[offset], end


# ---- for people


def _sql(data: bytes) -> str:
    """Return the SQL text of a command, skipping an empty list of query attributes."""
    return value_of(data[_HEAD + 1 :].removeprefix(b"\0\1"))


def _read_command(data: bytes) -> object:
    """Decode a client command for display."""
    if data[_HEAD] in (_QUERY, _PREPARE):
        return {"sql": _sql(data)}
    return value_of(data[_HEAD + 1 :])


def _login(data: bytes) -> object:
    """Decode a handshake packet for display: the server version or user name, never credentials."""
    if data[3] > 1 or (data[3] and len(data) < 40):
        return ""
    return value_of(data[36 if data[3] else 5 :].partition(b"\0")[0])


def _read_answer(asked: _Request, data: bytes) -> object:
    """Decode a response for display: its rows, the number of changed rows, or the error text."""
    shown: dict[str, Any] = {}
    walk = _packets(asked)
    offset = 0
    next(walk)
    while offset < len(data):
        end = _packet_end(data, offset)
        packet = _content(data, offset, end)
        try:
            kind = walk.send(packet)
        except StopIteration as last:
            kind = last.value
        offset = end
        if kind == "row":
            row = packet.hex() if asked.command in (_EXECUTE, _FETCH) else _row(packet)
            shown.setdefault("rows", []).append(row)
        elif kind == "error":
            shown["error"] = value_of(packet[9 if packet[3:4] == b"#" else 3 :])
        elif kind == "ok" and packet[0] == _OK and asked.command != _PREPARE:
            changed = _number(packet, 1)[0]
            shown |= {"changed": shown.get("changed", 0) + changed} if changed else {}
        elif kind == "text":
            return value_of(packet)
    return shown


def _row(packet: bytes) -> list[str | None]:
    """Decode a text-protocol row into its values, with None for NULL."""
    row: list[str | None] = []
    offset = 0
    while offset < len(packet):
        if packet[offset] == _FILE:  # in a row, no value
            row.append(None)
            offset += 1
            continue
        size, offset = _number(packet, offset)
        row.append(value_of(packet[offset : offset + size]))
        offset += size
    return row
