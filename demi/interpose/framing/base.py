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

LABEL_MAX = 40

_KNOWN_MAX, _KNOWN_SIZE = 4096, 512  # messages, and bytes of each, that are not cut again

FRAME_MAX = 64 * 1024 * 1024  # bytes; a longer announced length is taken as "not this framing"


class Frame(NamedTuple):
    """One message: `data` is its bytes as sent, header included; `label` its type for event names."""

    label: str
    data: bytes


quickly = tuple.__new__  # what `Frame(...)` does, at half the cost


class FramingError(Exception):
    """What was sent does not follow the framing."""


class Decoder(Protocol):
    """Cuts one direction of one connection.  A fresh one per direction: it keeps what is incomplete."""

    def feed(self, data: bytes) -> list[Frame]:
        """Messages completed by `data`, in order.  Raises FramingError."""

    def rest(self) -> bytes:
        """Bytes of a message that is not complete; empties the decoder."""

    # A decoder may also have `pause`, see `Buffered`; without it, it is fed again what it gave as its rest.


MakeDecoder = Callable[[], Decoder]

Label = Callable[[bytes], str]

Whole = Callable[[bytes], Frame | None]

_NOTHING_KNOWN: Mapping[bytes, Frame] = {}


class Chunks:
    """No framing known: what one send wrote is one message."""

    def feed(self, data: bytes) -> list[Frame]:
        return [Frame("chunk", bytes(data))] if data else []

    def whole(self, data: bytes) -> Frame | None:
        """As of `Buffered`: each send is a message."""
        return quickly(Frame, ("chunk", data)) if data else None

    def rest(self) -> bytes:
        return b""


def _remember(known: dict[bytes, Frame], frame: Frame) -> None:
    """A whole message that is not too long need not be looked at again."""
    if len(frame.data) <= _KNOWN_SIZE:
        if len(known) >= _KNOWN_MAX:
            known.clear()
        known[frame.data] = frame


@dataclass(frozen=True, slots=True)
class Header:
    """A fixed-size header that says how long the message is.

    size: bytes of the header.  total(header) -> bytes of the whole message, header included.
    label(message) -> type.  Both depend on nothing else: what was a whole message once is looked up.
    """

    size: int
    total: Callable[[bytes], int]
    label: Label = lambda message: "message"
    _known: dict[bytes, Frame] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __call__(self) -> Decoder:
        return Buffered(self._cut, self._whole, self._known)

    def _whole(self, data: bytes) -> Frame | None:
        """The frame that `data` is, if it is exactly one: most sends are."""
        size = len(data)
        if not self.size <= size <= FRAME_MAX or self.total(data[: self.size]) != size:
            return None
        frame = Frame(named(self.label, data), data)
        _remember(self._known, frame)
        return frame

    def _cut(self, buffer: bytearray) -> Iterator[Frame]:
        at, size, end = 0, self.size, len(buffer)
        try:
            while end - at >= size:
                header = bytes(buffer[at : at + size])
                whole = self.total(header)
                if not size <= whole <= FRAME_MAX:
                    raise FramingError(f"a header {header.hex()} announces {whole} bytes")
                if end - at < whole:
                    break
                message = bytes(buffer[at : at + whole])
                at += whole
                yield Frame(named(self.label, message), message)
        finally:
            del buffer[:at]


def length_prefixed(
    size: int = 4, *, order: Any = "big", label: Label | None = None, inclusive: bool = False
) -> MakeDecoder:
    """Messages behind an integer of `size` bytes that counts what follows (inclusive: itself too).

    label is given the message without the prefix.
    """
    extra = 0 if inclusive else size
    name = label or (lambda body: "message")
    return Header(
        size,
        lambda header: int.from_bytes(header, order) + extra,
        lambda message: name(message[size:]),
    )


def first_word(line: bytes) -> str:
    """What a line begins with; of a JSON object its `type`, and `line` where it has none."""
    if line.startswith(b"{") and isinstance(said := json_or_text(line), dict):
        kind = said.get("type")
        return kind if isinstance(kind, str) and kind else "line"
    words = line.split(None, 1)
    return words[0].decode("utf-8", "replace") if words else "line"


@dataclass(frozen=True, slots=True)
class Lines:
    """Messages that end in `end`.  label is given the line without it; see `first_word` for the usual."""

    end: bytes = b"\n"
    label: Label = first_word
    _known: dict[bytes, Frame] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __call__(self) -> Decoder:
        scan = ScanPosition()
        return Buffered(partial(self._cut, scan), self._whole, self._known, scan)

    def _whole(self, data: bytes) -> Frame | None:
        """The frame that `data` is, if it is exactly one line."""
        end = self.end
        if not data.endswith(end) or data.find(end) < len(data) - len(end):
            return None
        frame = Frame(named(self.label, data[: -len(end)]), data)
        if self.label is first_word:  # others may count, or look at a clock
            _remember(self._known, frame)
        return frame

    def _cut(self, scan: ScanPosition, buffer: bytearray) -> Iterator[Frame]:
        while (at := buffer.find(self.end, scan.offset)) >= 0:
            scan.offset = 0
            line = bytes(buffer[: at + len(self.end)])
            del buffer[: at + len(self.end)]
            yield Frame(named(self.label, line[: -len(self.end)]), line)
        scan.offset = max(0, len(buffer) - len(self.end) + 1)
        if len(buffer) > FRAME_MAX:
            raise FramingError(f"{len(buffer)} bytes without an end of line")


def whole_frames(cut: Iterator[Frame]) -> list[Frame]:
    """Messages up to an error, which is raised where there are none: the next call meets it again."""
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
    """A decoder that keeps what is incomplete.

    whole(data): the frame that it is, if it is exactly one.  known: such frames, by their bytes.
    """

    def __init__(
        self,
        cut: Callable[[bytearray], Iterator[Frame]],
        whole: Whole = lambda data: None,
        known: Mapping[bytes, Frame] = _NOTHING_KNOWN,
        scan: ScanPosition | None = None,
    ) -> None:
        self._cut, self._whole, self.known = cut, whole, known
        self._buffer = bytearray()
        self._scan = scan or ScanPosition()

    def feed(self, data: bytes) -> list[Frame]:
        frame = self.whole(data)
        if frame is not None:
            return [frame]
        self._buffer += data
        return whole_frames(self._cut(self._buffer))

    def whole(self, data: bytes) -> Frame | None:
        """The frame that `data` is, if nothing is incomplete and it is exactly one."""
        return None if self._buffer else self._whole(data)

    def rest(self) -> bytes:
        left = bytes(self._buffer)
        self._buffer.clear()
        self._scan.offset = 0
        return left

    def pause(self, given: int) -> tuple[Frame, int]:
        """The sender waits before the rest of its message: (what it has sent of it, bytes still kept).

        given: bytes of the message that earlier calls gave already.
        """
        return Frame("part", bytes(self._buffer[given:])), len(self._buffer)


def named(label: Label, message: bytes, report: Callable[[str], object] = lambda why: None) -> str:
    """A label fit for an event id; a label function that fails names the message `message`.

    report: is told why it failed.
    """
    try:
        text = label(message)
    except Exception as error:
        report(f"messages without a name: their label function failed: {error}{raised_at(error)}")
        return "message"
    return fit(text)


_FIT: set[str] = set()  # labels that need no change; labels are types of messages, so there are few

_FIT_MAX = 10_000


def fit(text: str) -> str:
    """A text as a label of events."""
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
    """Bytes of one message.  read(data) -> what they say, as JSON.

    call: where a connection has many calls at once, what a request and its answer share; who carries them
    gives it an `id`.
    """

    read: Read
    call: Any = None

    def __new__(cls, data: bytes, read: Read) -> FramedMessage:
        made = super().__new__(cls, data)
        made.read = read
        return made

    def __reduce__(self) -> tuple[object, ...]:
        """Another process gets the bytes: they tell messages apart, and `read` may be a local function."""
        return bytes, (bytes(self),)


def text_of(data: bytes, *, exact: bool = False) -> str:
    """Text where it is text, else hexadecimal.

    exact: the end of a line is kept, and a byte that is not UTF-8 makes all of it hexadecimal.
    """
    try:
        text = data.decode() if exact else data.decode("utf-8", "replace").rstrip("\r\n")
    except UnicodeDecodeError:
        return data.hex()
    plain = text.isprintable() or text.translate(_BLANKS).isprintable()
    return text if plain else data.hex()


def json_or_text(data: bytes) -> Any:
    """JSON, else text, else hexadecimal."""
    try:
        return json.loads(data)
    except (ValueError, RecursionError):
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data.hex()


VALUE_MAX = 1000  # characters or bytes of one value that are shown


def value_of(data: bytes) -> str:
    """A value inside a message: text where it is text, else hexadecimal; a long one is cut.

    What is cut ends in its size and a checksum, so that different values read differently.
    """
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
    """A framing for a port, as in `framing={6379: demi.Resp()}`; recognized without being named."""

    @abstractmethod
    def pair(self) -> Pair:
        """Fresh decoders of one connection."""

    @abstractmethod
    def begins(self, data: bytes, answers: bool) -> bool:
        """Is `data` how a connection begins?  answers: it is the server who speaks first."""

    def __call__(self) -> Decoder:
        return self.pair()[0]


class Readable:
    """A decoder whose messages know how they read, made of one that only cuts them."""

    def __init__(self, decoder: Decoder, read: Read) -> None:
        self._decoder, self._read = decoder, read
        self.rest = decoder.rest
        if hasattr(decoder, "pause"):
            self.pause = decoder.pause

    def feed(self, data: bytes) -> list[Frame]:
        read = self._read
        return [Frame(label, FramedMessage(part, read)) for label, part in self._decoder.feed(data)]
