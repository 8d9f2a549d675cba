"""Define the `Decoder` protocol and the generic framings: lines, length prefixes and chunks."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, Protocol
from zlib import crc32

from demi.core.errors import raised_at
from demi.core.flags import parses_flags

LABEL_MAX = 40

# messages, and bytes of each, that are not cut again
_KNOWN_MAX = 4096
_KNOWN_SIZE = 512

FRAME_MAX = 64 * 1024 * 1024  # bytes; a longer announced length is taken as "not this framing"


class Frame(NamedTuple):
    """One message: `data` is its bytes as sent, header included; `label` its type for event names."""

    label: str
    data: bytes


quickly = tuple.__new__  # what `Frame(...)` does, at half the cost


class FramingError(Exception):
    """What was sent does not follow the framing."""


class Decoder(Protocol):
    """Splits the byte stream of one direction of a connection into messages. It buffers incomplete ones,
    so each direction needs its own instance.
    """

    def feed(self, data: bytes) -> list[Frame]:
        """Add bytes, and return the messages that they complete. Raises FramingError."""

    def rest(self) -> bytes:
        """Remove and return the bytes of the incomplete message, if any."""

    # A decoder may also have `pause`, see `Buffered`; without it, it is fed again what it gave as its rest.


MakeDecoder = Callable[[], Decoder]

Label = Callable[[bytes], str]

Whole = Callable[[bytes], Frame | None]

_NOTHING_KNOWN: Mapping[bytes, Frame] = {}


class Chunks:
    """The decoder for unknown protocols, which treats each write as one message."""

    def feed(self, data: bytes) -> list[Frame]:
        """Return the bytes of one write as a single frame."""
        return [Frame("chunk", bytes(data))] if data else []

    def whole(self, data: bytes) -> Frame | None:
        """Return the frame for one write, or None if it is empty."""
        return quickly(Frame, ("chunk", data)) if data else None

    def rest(self) -> bytes:
        """Return b"": this decoder never buffers."""
        return b""


def _remember(known: dict[bytes, Frame], frame: Frame) -> None:
    """Cache a short frame by its bytes, so that it need not be parsed again."""
    if len(frame.data) <= _KNOWN_SIZE:
        if len(known) >= _KNOWN_MAX:
            known.clear()
        known[frame.data] = frame


@dataclass(frozen=True, slots=True)
class Header:
    """A framing whose messages start with a fixed-size header that gives their length.

    Attributes:
        size: The header's size in bytes.
        total: Returns the length of the whole message from its header. It must be a pure function.
        label: Returns a message's type. It must be a pure function.
    """

    size: int
    total: Callable[[bytes], int]
    label: Label = lambda message: "message"
    _known: dict[bytes, Frame] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __call__(self) -> Decoder:
        """Create a decoder for one direction of a connection."""
        return Buffered(self._cut, self._whole, self._known)

    def _whole(self, data: bytes) -> Frame | None:
        """Return the frame if `data` is exactly one message, as most writes are, or else None."""
        size = len(data)
        if not self.size <= size <= FRAME_MAX or self.total(data[: self.size]) != size:
            return None
        frame = Frame(compute_label(self.label, data), data)
        _remember(self._known, frame)
        return frame

    def _cut(self, buffer: bytearray) -> Iterator[Frame]:
        """Remove and yield the complete messages at the start of the buffer."""
        offset = 0
        size = self.size
        end = len(buffer)
        try:
            while end - offset >= size:
                header = bytes(buffer[offset : offset + size])
                whole = self.total(header)
                if not size <= whole <= FRAME_MAX:
                    raise FramingError(f"a header {header.hex()} announces {whole} bytes")
                if end - offset < whole:
                    break
                message = bytes(buffer[offset : offset + whole])
                offset += whole
                yield Frame(compute_label(self.label, message), message)
        finally:
            del buffer[:offset]


@parses_flags
def length_prefixed(
    size: int = 4, *, order: Any = "big", label: Label | None = None, inclusive: bool = False
) -> MakeDecoder:
    """Return a framing for messages that start with their length as an integer of `size` bytes.

    With `inclusive`, the length counts the prefix too. `label` receives the message without the prefix.
    """
    extra = 0 if inclusive else size
    name = label or (lambda body: "message")
    return Header(
        size,
        lambda header: int.from_bytes(header, order) + extra,
        lambda message: name(message[size:]),
    )


def first_word(line: bytes) -> str:
    """Return the default label of a line: its first word, or the `type` of a JSON object."""
    if line.startswith(b"{") and isinstance(said := json_or_text(line), dict):
        kind = said.get("type")
        return kind if isinstance(kind, str) and kind else "line"
    words = line.split(None, 1)
    return words[0].decode("utf-8", "replace") if words else "line"


@dataclass(frozen=True, slots=True)
class Lines:
    """A framing for messages that are terminated by `end`. `label` names a line, given without its end."""

    end: bytes = b"\n"
    label: Label = first_word
    _known: dict[bytes, Frame] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __call__(self) -> Decoder:
        """Create a decoder for one direction of a connection."""
        scan = ScanPosition()
        return Buffered(partial(self._cut, scan), self._whole, self._known, scan)

    def _whole(self, data: bytes) -> Frame | None:
        """Return the frame if `data` is exactly one line, or else None."""
        end = self.end
        if not data.endswith(end) or data.find(end) < len(data) - len(end):
            return None
        frame = Frame(compute_label(self.label, data[: -len(end)]), data)
        if self.label is first_word:  # others may count, or look at a clock
            _remember(self._known, frame)
        return frame

    def _cut(self, scan: ScanPosition, buffer: bytearray) -> Iterator[Frame]:
        """Remove and yield the complete lines at the start of the buffer."""
        while (offset := buffer.find(self.end, scan.offset)) >= 0:
            scan.offset = 0
            line = bytes(buffer[: offset + len(self.end)])
            del buffer[: offset + len(self.end)]
            yield Frame(compute_label(self.label, line[: -len(self.end)]), line)
        scan.offset = max(0, len(buffer) - len(self.end) + 1)
        if len(buffer) > FRAME_MAX:
            raise FramingError(f"{len(buffer)} bytes without an end of line")


def whole_frames(cut: Iterator[Frame]) -> list[Frame]:
    """Collect the frames that an iterator yields until it ends or raises. Its error is raised only if no
    frame came before it.
    """
    frames: list[Frame] = []
    try:
        frames.extend(cut)
    except Exception:
        if not frames:
            raise
    return frames


@dataclass(slots=True)
class ScanPosition:
    """How far a decoder has parsed the incomplete message at the start of its buffer.

    A large message arrives in many writes. Parsing it from its start after each would take quadratic time.
    """

    offset: int = 0


class Buffered:
    """A decoder that buffers incomplete messages.

    Attributes:
        cut: Removes and yields the complete frames of a buffer.
        whole: A fast path that returns the frame if the bytes are exactly one message.
        known: A cache of such frames by their bytes.
    """

    def __init__(
        self,
        cut: Callable[[bytearray], Iterator[Frame]],
        whole: Whole = lambda data: None,
        known: Mapping[bytes, Frame] = _NOTHING_KNOWN,
        scan: ScanPosition | None = None,
    ) -> None:
        self._cut = cut
        self._whole = whole
        self.known = known
        self._buffer = bytearray()
        self._scan = scan or ScanPosition()

    def feed(self, data: bytes) -> list[Frame]:
        """Add bytes, and return the messages that they complete."""
        frame = self.whole(data)
        if frame is not None:
            return [frame]
        self._buffer += data
        return whole_frames(self._cut(self._buffer))

    def whole(self, data: bytes) -> Frame | None:
        """Return the frame if nothing is buffered and `data` is exactly one message, or else None."""
        return None if self._buffer else self._whole(data)

    def rest(self) -> bytes:
        """Remove and return the buffered bytes of the incomplete message."""
        left = bytes(self._buffer)
        self._buffer.clear()
        self._scan.offset = 0
        return left

    def pause(self, given: int) -> tuple[Frame, int]:
        """Return the unsent part of an incomplete message as a frame, and the size of the buffer.

        This is called when the sender pauses. `given` is how many bytes earlier calls have returned.
        """
        return Frame("part", bytes(self._buffer[given:])), len(self._buffer)


def compute_label(
    label: Label, message: bytes, report: Callable[[str], object] = lambda why: None
) -> str:
    """Label a message. If the label function fails, call `report` and return "message"."""
    try:
        text = label(message)
    except Exception as error:
        report(
            "some messages have no label, because their label function failed: "
            f"{error}{raised_at(error)}"
        )
        return "message"
    return make_label(text)


_FIT: set[str] = set()  # labels that need no change; labels are types of messages, so there are few

_FIT_MAX = 10_000


def make_label(text: str) -> str:
    """Make a text usable as an event label: short, printable and without `#`."""
    if text in _FIT:
        return text
    kept = text[:LABEL_MAX].replace("#", "_") or "message"
    if not kept.isprintable():
        kept = "".join(c if c.isprintable() else "_" for c in kept)
    if len(_FIT) < _FIT_MAX:
        _FIT.add(kept)
    return kept


Read = Callable[[bytes], Any]

_BLANKS = {ord(blank): " " for blank in "\r\n\t"}


class FramedMessage(bytes):
    """The bytes of one message, with the means to decode them.

    Attributes:
        read: Decodes the bytes to JSON.
        call: On a multiplexed connection, an object that a request and its response share.
    """

    read: Read
    call: Any = None

    def __new__(cls, data: bytes, read: Read) -> FramedMessage:
        made = super().__new__(cls, data)
        made.read = read
        return made

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle as plain bytes, since `read` may be a local function."""
        return bytes, (bytes(self),)


def text_of(data: bytes, *, exact: bool = False) -> str:
    """Return bytes as text if they are printable, and otherwise in hexadecimal.

    With `exact`, the line ending is kept and invalid UTF-8 also gives hexadecimal.
    """
    if b"\0" in data:  # To decode a database's backup first would take a second.
        return data.hex()
    try:
        text = data.decode() if exact else data.decode("utf-8", "replace").rstrip("\r\n")
    except UnicodeDecodeError:
        return data.hex()
    plain = text.isprintable() or text.translate(_BLANKS).isprintable()
    return text if plain else data.hex()


def json_or_text(data: bytes) -> Any:
    """Decode bytes as JSON if possible, or else as text, or else in hexadecimal."""
    try:
        return json.loads(data)
    except ValueError, RecursionError:
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data.hex()


VALUE_MAX = 1000  # characters or bytes of one value that are shown


def value_of(data: bytes) -> str:
    """Format a value of a message as text or hexadecimal. A long one is truncated, with a checksum."""
    try:
        text = data.decode()
        text = text if text.translate(_BLANKS).isprintable() else data.hex()
    except UnicodeDecodeError:
        text = data.hex()
    if len(text) <= VALUE_MAX:
        return text
    return f"{text[:VALUE_MAX]}... ({len(data)} bytes, crc32 {crc32(data):08x})"


Pair = tuple[Decoder, Decoder]  # client to server, server to client


class WireProtocol(ABC):
    """A protocol that demi can detect, or that a target names as in `framing={6379: demi.Resp()}`."""

    @abstractmethod
    def pair(self) -> Pair:
        """Return new decoders for the client and server directions of a connection."""

    @abstractmethod
    def begins(self, data: bytes, answers: bool) -> bool:
        """Return whether `data` is how this protocol starts. `answers` means that the server sent it."""

    def __call__(self) -> Decoder:
        """Return a new decoder for the client direction."""
        return self.pair()[0]


class Readable:
    """A decoder that wraps another one, and attaches the function `read` to each of its messages."""

    def __init__(self, decoder: Decoder, read: Read) -> None:
        self._decoder = decoder
        self._read = read
        self.rest = decoder.rest
        if hasattr(decoder, "pause"):
            self.pause = decoder.pause

    def feed(self, data: bytes) -> list[Frame]:
        """Add bytes, and return the completed frames with their decoding function attached."""
        read = self._read
        return [Frame(label, FramedMessage(part, read)) for label, part in self._decoder.feed(data)]
