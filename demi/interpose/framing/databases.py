"""The framings of Redis (RESP 2 and 3) and of PostgreSQL (protocol 3).

In RESP, each command and each reply is one message. A command is labelled by its name, such as `SET`,
and a reply by its type, such as `ok` or `nil`. After `PSYNC`, the server sends a snapshot (`rdb`) and
then commands. RESP3's streamed strings are not supported.

In PostgreSQL, a statement is one message, and so is its whole response up to ReadyForQuery. The labels
are like `SELECT` and `ok SELECT` or `error`. TLS is not supported, and binary values are shown in
hexadecimal.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from demi.interpose.framing.base import (
    FRAME_MAX,
    Buffered,
    Frame,
    FramedMessage,
    FramingError,
    Pair,
    ScanPosition,
    WireProtocol,
    compute_label,
    value_of,
)

DEPTH_MAX = 32  # of nested values
_LINES = b"+-:_,#("
_TEXTS = b"$!="
_LISTS = b"*~>"
_PAIRS = b"%|"
_LABELS = {
    ord("-"): "error",
    ord("!"): "error",
    ord(":"): "integer",
    ord("$"): "bulk",
    ord("="): "bulk",
    ord("_"): "nil",
    ord(","): "double",
    ord("#"): "boolean",
    ord("("): "integer",
    ord("*"): "array",
    ord("~"): "set",
    ord("%"): "map",
    ord("|"): "attribute",
    ord(">"): "push",
}
_PUSHED = frozenset(
    {
        "message",
        "pmessage",
        "smessage",
        "subscribe",
        "psubscribe",
        "ssubscribe",
        "unsubscribe",
        "punsubscribe",
        "sunsubscribe",
        "invalidate",
    }
)
_MARK = 40  # bytes that end a snapshot of unknown size
_SHORT_BYTES = 1024
"""Only a write up to this size is tried as one plain message, since a failed attempt reads it twice."""
_PLAIN_COMMAND = re.compile(rb"\*\d+\r\n\$\d+\r\n([A-Za-z]{1,20})\r\n")


class Resp(WireProtocol):
    """Redis, versions 2 and 3 of its protocol."""

    def pair(self) -> Pair:
        """Return new decoders for the commands and the replies of a connection."""
        commands = _RespScan()
        replies = _RespScan()
        server = _Replies(replies)
        return (
            Buffered(partial(_commands, commands), _whole_command, scan=commands),
            Buffered(server.cut, server.whole, scan=replies),
        )

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are a RESP command from a client."""
        if answers or data[:1] != b"*":
            return False
        size, _, rest = data[1:].partition(b"\r\n")
        return size.isdigit() and rest[:1] == b"$"


def _whole_command(data: bytes) -> Frame | None:
    """Return the frame if the bytes are exactly one short command whose words have no line break."""
    if len(data) > _SHORT_BYTES or (found := _PLAIN_COMMAND.match(data)) is None:
        return None
    words = data.split(b"\r\n")[2::2]
    encoded = b"*%d\r\n" % len(words)
    for word in words:
        encoded += b"$%d\r\n%b\r\n" % (len(word), word)
    return Frame(found[1].decode().upper(), FramedMessage(data, read)) if encoded == data else None


def _commands(scan: _RespScan, buffer: bytearray) -> Iterator[Frame]:
    """Remove and yield the complete Redis commands in the buffer, including inline ones."""
    while buffer:
        end = scan.end_of_value(buffer) if buffer[0] == ord("*") else buffer.find(b"\n") + 1
        if not end:
            return
        data = bytes(buffer[:end])
        del buffer[:end]
        yield Frame(compute_label(_command, data), FramedMessage(data, read))


class _Replies:
    """Splits what a Redis server sends into frames, including the snapshot and commands for a replica."""

    def __init__(self, scan: _RespScan) -> None:
        self._scan = scan
        self._snapshot = self._replica = False

    def whole(self, data: bytes) -> Frame | None:
        """Return the frame if the bytes are exactly the usual reply to a write or to a read."""
        if data == b"+OK\r\n":
            return Frame("ok", FramedMessage(data, read))
        if self._snapshot or len(data) > _SHORT_BYTES:
            return None
        header, _, rest = data.partition(b"\r\n")
        is_bulk = len(rest) >= 2 and header == b"$%d" % (len(rest) - 2)
        return Frame("bulk", FramedMessage(data, read)) if is_bulk else None

    def cut(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove and yield the complete replies at the start of the buffer."""
        while buffer:
            if self._snapshot and buffer[0] == ord("$"):
                end = _snapshot_end(buffer)
            elif self._replica and buffer[0] == ord("\n"):  # sent while a snapshot is made
                end = 1
            else:
                end = self._scan.end_of_value(buffer)
            if not end:
                return
            data = bytes(buffer[:end])
            del buffer[:end]
            if self._snapshot and data[0] == ord("$"):
                self._snapshot = False
                yield Frame(
                    "rdb", FramedMessage(data, lambda rdb: f"a snapshot of {len(rdb)} bytes")
                )
                continue
            label = _command if self._replica and data[0] in b"*\n" else _reply
            if data.startswith((b"+FULLRESYNC", b"+CONTINUE")):
                self._replica, self._snapshot = True, data.startswith(b"+FULLRESYNC")
            yield Frame(compute_label(label, data), FramedMessage(data, read))


def _snapshot_end(buffer: bytearray) -> int:
    """Return where a replication snapshot ends, or 0 while it is incomplete."""
    line = buffer.find(b"\r\n")
    if line < 0:
        return 0
    if buffer.startswith(b"$EOF:"):
        mark = bytes(buffer[5:line])
        if len(mark) != _MARK:
            raise FramingError("a snapshot without the mark of its end")
        offset = buffer.find(mark, line)
        return offset + _MARK if offset >= 0 else 0
    end = line + 2 + _size(buffer, 0, line)
    return end if end <= len(buffer) else 0


def _size(buffer: bytes | bytearray, offset: int, line: int) -> int:
    """Parse the length in the RESP header line at `offset`. Raises FramingError if it is invalid."""
    try:
        size = int(buffer[offset + 1 : line])
    except ValueError:
        size = FRAME_MAX + 1
    if size > FRAME_MAX:
        raise FramingError(f"not a size: {bytes(buffer[offset : min(line, offset + 40)])!r}")
    return size


@dataclass(slots=True)
class _RespScan(ScanPosition):
    """Finds the end of a RESP value, and resumes where the data ran out."""

    missing: list[int] = field(default_factory=list)
    """For each level of nesting that is open at `offset`, how many values it still needs."""

    def end_of_value(self, buffer: bytearray) -> int:
        """Return where the first value ends, or 0 while it is incomplete. Raises FramingError."""
        if not self.offset:
            self.missing = [1]
        while self.missing:
            if not self.missing[-1]:
                self.missing.pop()
            elif not self._skip_item(buffer):
                return 0
        end = self.offset
        self.offset = 0
        return end

    def _skip_item(self, buffer: bytearray) -> bool:
        """Advance over a simple value or the header of a collection. Return False if it is incomplete."""
        start = self.offset
        if start >= len(buffer):
            return False
        kind = buffer[start]
        if kind not in _LABELS and kind != ord("+"):
            raise FramingError(f"not RESP: {bytes(buffer[start : start + 20])!r}")
        line_end = buffer.find(b"\r\n", start)
        if line_end < 0:
            return False
        size = -1 if kind in _LINES else _size(buffer, start, line_end)
        end = line_end + 2 + (size + 2 if kind in _TEXTS and size >= 0 else 0)
        if end > len(buffer):
            return False
        is_collection = kind not in _LINES and kind not in _TEXTS
        if is_collection and len(self.missing) > DEPTH_MAX:
            raise FramingError(f"values nested more than {DEPTH_MAX} deep")
        self.offset = end
        self.missing[-1] -= 1
        if is_collection:  # an attribute is followed by the value that it describes
            self.missing.append(max(size, 0) * (2 if kind in _PAIRS else 1) + (kind == ord("|")))
        return True


def read(data: bytes) -> Any:
    """Decode a RESP message for display: a command as its words, and a reply as a JSON value."""
    if data[0] not in _LABELS and data[0] != ord("+"):
        return value_of(data).split()
    return _value(data, 0)[0]


def _value(data: bytes, offset: int) -> tuple[object, int]:
    """Decode the RESP value at offset `offset`, and return it with its end offset."""
    line = data.index(b"\r\n", offset)
    kind = data[offset]
    head = data[offset + 1 : line]
    here = line + 2
    if kind in b"-":
        return {"error": value_of(head)}, here
    if kind in _LINES:
        return None if kind == ord("_") else int(head) if kind == ord(":") else value_of(head), here
    size = int(head)
    if size < 0:
        return None, here
    if kind in _TEXTS:
        text = value_of(data[here : here + size])
        return ({"error": text} if kind == ord("!") else text), here + size + 2
    parts = []
    for _ in range(size * 2 if kind in _PAIRS else size):
        part, here = _value(data, here)
        parts.append(part)
    if kind == ord("|"):
        return _value(data, here)
    if kind in _PAIRS:
        return {str(key): value for key, value in zip(parts[::2], parts[1::2], strict=True)}, here
    return parts, here


def _command(data: bytes) -> str:
    """Return the label of a Redis command: its name in upper case."""
    words = read(data)
    return str(words[0]).upper() if words else "line"


def _reply(data: bytes) -> str:
    """Return the label of a Redis reply, such as `ok`, `nil` or `bulk`."""
    kind = data[0]
    if kind == ord("+"):
        return value_of(data[1:-2].split(b" ", 1)[0]).lower()
    if data[1:3] == b"-1":
        return "nil" if kind in b"$*" else _LABELS[kind]
    if kind in b"*>":
        value = read(data)
        if value and isinstance(value[0], str) and value[0] in _PUSHED:
            return value[0]
    return _LABELS[kind]


# codes of what has no type
STARTUP = 196608
TLS = 80877103
GSS = 80877104
CANCEL = 80877102
_UNTYPED = {STARTUP: "startup", TLS: "tls?", GSS: "gss?", CANCEL: "cancel"}
# types that end a message
_ASKS = b"QSHXFpcf"
_ANSWERS = b"ZGW"


class Postgres(WireProtocol):
    """PostgreSQL without TLS."""

    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""
        talk = _ConnectionState()
        return _Direction(talk, False), _Direction(talk, True)

    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether these first bytes are a PostgreSQL start-up message."""
        size = int.from_bytes(data[:4], "big")
        code = _code(data)
        return not answers and code in _UNTYPED and 8 <= size <= len(data)


class _ConnectionState:
    """The state that both directions of a PostgreSQL connection share.

    Attributes:
        begun: Whether the client has sent its start-up message.
        offers: How many TLS or GSS requests await an answer.
        prepared: The SQL of the prepared statements, by their names.
    """

    def __init__(self) -> None:
        self.begun = False
        self.offers = 0
        self.prepared: dict[bytes, str] = {}


def _code(data: bytes | bytearray) -> int:
    """Return the code of a client's first message. Any minor version of protocol 3 is a start-up."""
    code = int.from_bytes(data[4:8], "big")
    return STARTUP if code >> 16 == STARTUP >> 16 else code


class _Direction(Buffered):
    """The decoder for one direction of a PostgreSQL connection."""

    def __init__(self, talk: _ConnectionState, answers: bool) -> None:
        """Create the decoder for the server's messages if `answers`, and otherwise for the client's."""
        super().__init__(self._messages)
        self._talk = talk
        self._answers = answers

    def pause(self, given: int) -> tuple[Frame, int]:
        """Return the unsent part of an incomplete message, labelled by what it contains so far."""
        data = bytes(self._buffer)
        try:
            label = compute_label(self._label, data) if any(postgres_messages(data)) else "part"
        except FramingError:  # `feed` says so
            label = "part"
        return Frame(label, data[given:]), len(data)

    def _messages(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove and yield the complete requests or responses at the start of the buffer."""
        while buffer:
            end, word = self._end(buffer)
            if not end:
                return
            data = bytes(buffer[:end])
            del buffer[:end]
            if word:
                yield Frame(word, FramedMessage(data, partial(_fixed_text, word)))
            else:
                read = _read_response if self._answers else SqlRequest(self._find_sql(data))
                yield Frame(compute_label(self._label, data), FramedMessage(data, read))

    def _find_sql(self, data: bytes) -> tuple[str, ...]:
        """Note the statements that a request prepares, and return those that it executes."""
        prepared = self._talk.prepared
        executed = []
        for kind, body, _ in postgres_messages(data):
            first, _, rest = body.partition(b"\0")
            if kind == ord("P"):
                prepared[first] = _text(rest)
            elif kind == ord("B"):
                executed.append(prepared.get(rest.partition(b"\0")[0], ""))
            elif kind == ord("Q"):
                executed.append(_text(first))
        return tuple(executed)

    def _end(self, buffer: bytearray) -> tuple[int, str]:
        """Return where the first request or response ends (0 if incomplete), and its label if it is
        untyped.
        """
        talk = self._talk
        if self._answers and talk.offers:
            talk.offers -= 1
            return 1, "tls" if buffer[0] == ord("S") else "no tls"
        if not self._answers and not talk.begun:
            size = int.from_bytes(buffer[:4], "big")
            code = _code(buffer)
            if len(buffer) < 8 or (code in _UNTYPED and len(buffer) < size):
                return 0, ""
            if code not in _UNTYPED or size < 8:
                raise FramingError(f"not PostgreSQL: {bytes(buffer[:20]).hex()}")
            talk.begun = code == STARTUP
            talk.offers += code in (TLS, GSS)
            return size, _UNTYPED[code]
        for kind, _, end in postgres_messages(buffer, self._scan.offset):
            if kind in (_ANSWERS if self._answers else _ASKS):
                self._scan.offset = 0
                return end, ""
            self._scan.offset = end
        return 0, ""

    def _label(self, data: bytes) -> str:
        """Return the label of a request or response, such as `SELECT` or `ok SELECT`."""
        parts = {chr(kind): body for kind, body, _ in reversed(list(postgres_messages(data)))}
        if self._answers:
            if "E" in parts:
                return "error"
            if "C" in parts:
                return f"ok {_text(parts['C']).split()[0]}"
            return "authentication" if "R" in parts else "ready" if "Z" in parts else "answer"
        sql = parts.get("Q") or parts.get("P", b"\0").partition(b"\0")[2]
        if sql.strip(b"\0 \n"):
            text = without_leading_comments(_text(sql))
            return text.split()[0].upper()
        names = {"E": "execute", "p": "password", "X": "terminate", "S": "sync", "H": "flush"}
        return next((name for kind, name in names.items() if kind in parts), "message")


_LEADING_COMMENTS = re.compile(r"(?:\s|--[^\n]*|/\*(?!!).*?\*/)*+", re.S)  # MySQL executes /*! */


def without_leading_comments(sql: str) -> str:
    """Return a statement from its first word on, or as it is if it consists only of comments."""
    return _LEADING_COMMENTS.sub("", sql, count=1) or sql


def _fixed_text(word: str, data: bytes) -> str:
    """Decode an untyped start-up message as just its label."""
    return word


def postgres_messages(
    buffer: bytes | bytearray, offset: int = 0
) -> Iterator[tuple[int, bytes, int]]:
    """Yield (type, body, end offset) for each complete protocol message. Raises FramingError."""
    while offset + 5 <= len(buffer):
        size = int.from_bytes(buffer[offset + 1 : offset + 5], "big")
        if not 4 <= size <= FRAME_MAX or not 48 < buffer[offset] < 123:
            raise FramingError(f"not PostgreSQL: {bytes(buffer[offset : offset + 20]).hex()}")
        end = offset + 1 + size
        if end > len(buffer):
            return
        yield buffer[offset], bytes(buffer[offset + 5 : end]), end
        offset = end


def _text(data: bytes) -> str:
    """Decode a NUL-terminated string."""
    return data.partition(b"\0")[0].decode("utf-8", "replace")


def _types(data: bytes) -> str:
    """Return the type letters of the protocol messages in `data`."""
    return "".join(chr(kind) for kind, _, _ in postgres_messages(data))


@dataclass(frozen=True, slots=True)
class SqlRequest:
    """The `read` of a request. It knows the SQL that is executed, even of a prepared statement."""

    sql: tuple[str, ...]

    def __call__(self, data: bytes) -> object:
        return _read_request(data)


def _read_request(data: bytes) -> object:
    """Decode a request for display: its SQL, or else its message types."""
    for kind, body, _ in postgres_messages(data):
        if kind in b"QP":
            sql = _text(body if kind == ord("Q") else body.partition(b"\0")[2])
            return {"sql": sql}
    return _types(data)


def _read_response(data: bytes) -> object:
    """Decode a response for display: its rows, command tag and error, or else its message types."""
    shown: dict[str, Any] = {}
    for kind, body, _ in postgres_messages(data):
        if kind == ord("D"):
            shown.setdefault("rows", []).append(_row(body))
        elif kind == ord("C"):
            shown["done"] = _text(body)
        elif kind == ord("E"):
            fields = [part for part in body.split(b"\0") if part[:1] == b"M"]
            shown["error"] = _text(fields[0][1:]) if fields else ""
    return shown or _types(data)


def _row(body: bytes) -> list[str | None]:
    """Decode the values of a DataRow message, with None for NULL."""
    row: list[str | None] = []
    offset = 2
    while offset + 4 <= len(body):
        size = int.from_bytes(body[offset : offset + 4], "big", signed=True)
        offset += 4
        row.append(None if size < 0 else value_of(body[offset : offset + size]))
        offset += max(size, 0)
    return row
