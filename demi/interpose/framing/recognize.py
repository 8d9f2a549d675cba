"""Choose how to split a connection into messages.

The framing is either configured for the port or recognized from the first bytes that either side sends.
If it is not recognized, each write is one message. The same fallback applies after a decoder fails,
which is reported once. The asyncio, thread and process runtimes all use this module.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from demi.core.errors import TargetError, raised_at, user_line
from demi.interpose.framing import http1
from demi.interpose.framing.amqp import Amqp
from demi.interpose.framing.base import (
    Chunks,
    Decoder,
    Frame,
    MakeDecoder,
    Pair,
    Read,
    Readable,
    Whole,
    WireProtocol,
    text_of,
)
from demi.interpose.framing.databases import Postgres, Resp
from demi.interpose.framing.http2 import Http2
from demi.interpose.framing.messaging import JsonLines, Maelstrom, Mqtt, Nats
from demi.interpose.framing.mongodb import Mongo
from demi.interpose.framing.mysql import MySql

KNOWN: tuple[WireProtocol, ...] = (
    Http2(),
    Resp(),
    Nats(),
    Mqtt(),
    Postgres(),
    Maelstrom(),
    MySql(),
    Mongo(),
    Amqp(),
    JsonLines(),
)
"""The protocols that are recognized besides HTTP/1.1; no two start with the same bytes."""


@dataclass(frozen=True, slots=True)
class Framing:
    """How the streams of a port are split into messages and decoded.

    Attributes:
        make: Creates a decoder for each direction. With None, each write is one message.
        read: Converts a message to JSON for display and matching. With None, messages are shown as text
            or hexadecimal.
    """

    make: MakeDecoder | None = None
    read: Read | None = None

    def __call__(self) -> Decoder:
        """Create a decoder for one direction of a connection."""
        decoder = Chunks() if self.make is None else self.make()
        return decoder if self.read is None else Readable(decoder, self.read)


@dataclass(frozen=True, slots=True)
class Codec:
    """How datagrams are labelled and decoded.

    Attributes:
        label: Returns the label of a datagram.
        read: Converts a datagram to JSON for display and matching.
    """

    label: Callable[[bytes], str]
    read: Read | None = None


def check_formats(framing: object, codec: object = None) -> None:
    """Raise TargetError if `framing` or `codec` has the wrong type.

    This is checked early because during a run the error would look like a bug in the program.
    """
    for port, made in framing.items() if isinstance(framing, Mapping) else ():
        if not isinstance(port, int) or not callable(made):
            raise TargetError(
                f"framing {port!r}: {made!r}"[:200],
                where=user_line(),
                remedy="`framing` must map each port to a decoder, as in {9000: demi.Lines()}",
            )
    if codec is not None and not isinstance(codec, Codec):
        raise TargetError(
            f"codec is a {type(codec).__name__}, not a demi.Codec",
            where=user_line(),
            remedy=(
                "pass `demi.Codec(label)`, where `label` is a function that names a datagram "
                "from its bytes"
            ),
        )


class _Connection:
    """The protocol detection that both directions of a connection without a framing share.

    `unknown()` is called if the first bytes match none of the `known` protocols.
    """

    __slots__ = ("_found", "_known", "_unknown", "exchange")

    def __init__(self, unknown: Callable[[], None], known: Sequence[WireProtocol]) -> None:
        """Take the `known` protocols to try, and a callback `unknown` for when the first bytes match none
        of them.
        """
        self.exchange = http1.Exchange()
        self._unknown = unknown
        self._known = known
        self._found: Pair | None = None

    def decoder(self, data: bytes, answers: bool) -> Decoder:
        """Return the decoder for a direction whose first bytes are `data`.

        The side that sends first determines the protocol of both directions.
        """
        if self._found is None:
            self._found = self._recognize(data, answers)
        return self._found[answers]

    def _recognize(self, data: bytes, answers: bool) -> Pair:
        """Detect the protocol from the first bytes and return the decoders of both directions."""
        exchange = self.exchange
        if not answers and http1.START.match(data):
            exchange.calls = True
            return http1.Direction(exchange, False), http1.Direction(exchange, True)
        for protocol in self._known:
            if protocol.begins(data, answers):
                return protocol.pair()
        self._unknown()
        return Chunks(), Chunks()


_NONE_KNOWN: Mapping[bytes, Frame] = {}
_UNSAID = Chunks()  # the decoder of a direction in which nothing was said yet


class Framed:
    """One direction of a stream, split into messages by a decoder.

    If the decoder fails, `report(why)` is called once, and from then on each write is one message.
    """

    __slots__ = ("_ahead", "_at_once", "_decoder", "_known", "_report", "pending")

    def __init__(self, make: MakeDecoder | None, report: Callable[[str], None]) -> None:
        """Create the decoder with `make`, or for None treat each write as one message. `report` is called
        with the reason if the decoder fails.
        """
        self._use(Chunks() if make is None else make())
        self._report = report
        self._ahead = 0  # bytes of the incomplete message that `part` gave
        self.pending = 0  # bytes of it that nobody was given

    def _use(self, decoder: Decoder) -> None:
        """Switch to `decoder` and cache its optional fast paths."""
        self._decoder = decoder
        self._at_once: Whole | None = getattr(decoder, "whole", None)
        self._known: Mapping[bytes, Frame] = getattr(decoder, "known", _NONE_KNOWN)

    def whole(self, data: bytes) -> Frame | None:
        """Return `data` as a message if it is exactly one and nothing is buffered, else None."""
        if self.pending or self._ahead:
            return None
        frame = self._known.get(data)
        if frame is not None or self._at_once is None:
            return frame
        try:
            return self._at_once(data)
        except Exception:  # `feed` says so
            return None

    def feed(self, data: bytes) -> list[Frame]:
        """Add `data` to the stream and return the messages that it completes.

        Together with the results of `part` and `rest`, these cover every byte that was fed.
        """
        single = self.whole(data)
        return [single] if single is not None else self.feed_continuation(data)

    def feed_continuation(self, data: bytes) -> list[Frame]:
        """Add bytes that are known not to be exactly one message, and return those that they complete."""
        try:
            frames = self._decoder.feed(data)
        except Exception as error:
            return self._give_up(str(error) + raised_at(error))
        self.pending += len(data)
        if frames:
            if self._ahead:
                frames = self._trim_emitted(frames)
            self.pending -= sum([len(frame.data) for frame in frames])
        return frames

    def _trim_emitted(self, frames: list[Frame]) -> list[Frame]:
        """Remove from `frames` the leading bytes that `part` has already emitted."""
        found = []
        for label, data in frames:
            if self._ahead < len(data):
                found.append(Frame(label, data[self._ahead :] if self._ahead else data))
            self._ahead = max(0, self._ahead - len(data))
        return found

    def part(self) -> list[Frame]:
        """Emit the incomplete message as a partial one, because its sender waits before sending more."""
        if not self.pending:
            return []
        pause = getattr(self._decoder, "pause", None)
        if pause is not None:
            part, self._ahead = pause(self._ahead)
            self.pending = 0
            return [part]
        left = self._decoder.rest()
        try:
            known = self._decoder.feed(left)  # what follows is cut as if nothing had been given
        except Exception as error:
            return self._give_up(str(error) + raised_at(error))
        if known:
            return self._give_up(
                "the decoder returned a message for bytes that it had treated as incomplete"
            )
        part = left[self._ahead :]
        self._ahead = len(left)
        self.pending = 0
        return [Frame("part", part)]

    def rest(self) -> list[Frame]:
        """Return the incomplete remainder as one chunk, at the end of the stream."""
        left = self._decoder.rest()[self._ahead :]
        self._ahead = self.pending = 0
        return [Frame("chunk", left)] if left else []

    def _give_up(self, why: str) -> list[Frame]:
        """Report a decoder failure, fall back to one message per write, and return the buffered bytes."""
        self._report(
            f"the stream could not be split into messages, so each write is one event from now on: {why}"
        )
        left = self.rest()
        self._use(Chunks())
        return left


class RecognizedStream(Framed):
    """One direction of a connection whose protocol can be detected from its first bytes.

    Attributes:
        exchange: The HTTP state that pairs requests with responses; None if the framing was configured.
        answers: True for the direction from the server to the client.
    """

    __slots__ = ("_connection", "answers", "exchange")

    def __init__(
        self, decoder: Decoder | _Connection, report: Callable[[str], None], answers: bool
    ) -> None:
        """Use `decoder` or, if it is a `_Connection`, detect the protocol at the first bytes. `report`
        receives decoder failures, and `answers` is true for the server's direction.
        """
        self._report = report
        self.answers = answers
        self._ahead = self.pending = 0
        self.exchange: http1.Exchange | None = getattr(decoder, "exchange", None)
        self._connection: _Connection | None = None  # until something is said this way
        if isinstance(decoder, _Connection):
            self._connection = decoder
            self._decoder = _UNSAID
            self._at_once = None
            self._known = _NONE_KNOWN
        else:
            self._use(decoder)

    def feed_continuation(self, data: bytes) -> list[Frame]:
        """Add bytes and return the completed messages, detecting the protocol first if these begin it."""
        connection = self._connection
        if connection is None or not data:
            return Framed.feed_continuation(self, data)
        self._connection = None
        self._use(connection.decoder(data, self.answers))
        return self.feed(data)


def streams(
    make: MakeDecoder | None,
    report: Callable[[str], None] = lambda why: None,
    unknown: Callable[[], None] = lambda: None,
    known: Sequence[WireProtocol] = KNOWN,
) -> tuple[RecognizedStream, RecognizedStream]:
    """Create both directions of a connection; without `make`, the protocol is detected.

    `report(why)` is called if a decoder fails, and `unknown()` if the first bytes match none of the
    `known` protocols.
    """
    asks: Decoder | _Connection
    answers: Decoder | _Connection
    if make is None:
        asks = answers = _Connection(unknown, known)
    else:
        kind: Any = make() if isinstance(make, type) and issubclass(make, WireProtocol) else make
        asks, answers = kind.pair() if isinstance(kind, WireProtocol) else (make(), make())
    return RecognizedStream(asks, report, False), RecognizedStream(answers, report, True)


def decode_for_display(data: bytes) -> Any:
    """Decode a message for display: with its own reader if it has one, else as HTTP, else as text."""
    read = getattr(data, "read", None)
    if read is not None:
        return read(data)
    if data.startswith(b"HTTP/1.") or http1.START.match(data):
        return http1.read(data)
    return text_of(data)
