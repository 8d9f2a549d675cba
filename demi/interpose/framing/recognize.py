"""Which framing a connection has: given for its port, recognized by its first bytes, or chunks.

Whoever speaks first says in its first bytes what both directions are, and a connection
that is not recognized is still complete: a message is what one write wrote.  The same is true after a decoder
has failed, which is reported once.

Every way of intercepting (`asyncio`, `threads`, `processes`) asks here.  Not here: the framings.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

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
from demi.interpose.framing.messaging import Maelstrom, Mqtt, Nats
from demi.interpose.framing.mongodb import Mongo
from demi.interpose.framing.mysql import MySql

FIRST: tuple[WireProtocol, ...] = (Http2(), Resp(), Nats(), Mqtt(), Postgres(), Maelstrom())
"""What was recognized on machine 1."""
KNOWN: tuple[WireProtocol, ...] = (*FIRST, MySql(), Mongo(), Amqp())
"""What is recognized besides HTTP/1.1; no two begin alike."""

_Framing = TypeVar("_Framing")


def as_version_2(framing: _Framing) -> _Framing:
    """Return a framing as it labelled messages up to machine version 2."""
    if isinstance(framing, Postgres | MySql | Mongo):
        framing = copy.copy(framing)
        framing._as_version_2 = True
    return framing


@dataclass(frozen=True, slots=True)
class Framing:
    """How the streams of a port are cut and read.  make: a decoder per direction; None for chunks.

    read(data) -> JSON for people and for matching; None shows text or hexadecimal.
    """

    make: MakeDecoder | None = None
    read: Read | None = None

    def __call__(self) -> Decoder:
        decoder = Chunks() if self.make is None else self.make()
        return decoder if self.read is None else Readable(decoder, self.read)


@dataclass(frozen=True, slots=True)
class Codec:
    """What a datagram is called and how it reads."""

    label: Callable[[bytes], str]
    read: Read | None = None


def check_formats(framing: object, codec: object = None) -> None:
    """Raises TargetError for what is no framing or codec: within a run, the program would seem to fail."""
    for port, made in framing.items() if isinstance(framing, Mapping) else ():
        if not isinstance(port, int) or not callable(made):
            raise TargetError(
                f"framing {port!r}: {made!r}"[:200],
                where=user_line(),
                remedy="framing is port -> decoder, as in {9000: demi.Lines()}",
            )
    if codec is not None and not isinstance(codec, Codec):
        raise TargetError(
            f"codec is a {type(codec).__name__}, not a demi.Codec",
            where=user_line(),
            remedy="codec names datagrams by a function of their bytes: demi.Codec(label)",
        )


class _Connection:
    """What both directions of a connection without a given framing have learnt.

    unknown() is called when what is said first is none of the known protocols.
    """

    __slots__ = ("_found", "_known", "_unknown", "exchange")

    def __init__(self, unknown: Callable[[], None], known: Sequence[WireProtocol]) -> None:
        self.exchange = http1.Exchange()
        self._unknown, self._known = unknown, known
        self._found: Pair | None = None

    def decoder(self, data: bytes, answers: bool) -> Decoder:
        """That of a direction which begins with `data`; whoever speaks first decides for both."""
        if self._found is None:
            self._found = self._recognize(data, answers)
        return self._found[answers]

    def _recognize(self, data: bytes, answers: bool) -> Pair:
        exchange = self.exchange
        if not answers and http1.START.match(data):
            exchange.calls = True
            return http1.Direction(exchange, False), http1.Direction(exchange, True)
        for one in self._known:
            if one.begins(data, answers):
                return one.pair()
        self._unknown()
        return Chunks(), Chunks()


_NONE_KNOWN: Mapping[bytes, Frame] = {}
_UNSAID = Chunks()  # the decoder of a direction in which nothing was said yet


class Framed:
    """One direction with its decoder and its fallback to chunks.

    report(why) is called once, when the decoder failed; from then on a message is what one send wrote.
    """

    __slots__ = ("_ahead", "_at_once", "_decoder", "_known", "_report", "pending")

    def __init__(self, make: MakeDecoder | None, report: Callable[[str], None]) -> None:
        self._use(Chunks() if make is None else make())
        self._report = report
        self._ahead = 0  # bytes of the incomplete message that `part` gave
        self.pending = 0  # bytes of it that nobody was given

    def _use(self, decoder: Decoder) -> None:
        self._decoder = decoder
        self._at_once: Whole | None = getattr(decoder, "whole", None)
        self._known: Mapping[bytes, Frame] = getattr(decoder, "known", _NONE_KNOWN)

    def whole(self, data: bytes) -> Frame | None:
        """`data` as the message that it is, if nothing is incomplete and it is exactly one; else feed it."""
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
        """Messages completed by `data`; with those of `part` and `rest` they are all bytes ever fed."""
        one = self.whole(data)
        return [one] if one is not None else self.goes_on(data)

    def goes_on(self, data: bytes) -> list[Frame]:
        """`feed`, for what is known to be no whole message."""
        try:
            frames = self._decoder.feed(data)
        except Exception as error:
            return self._give_up(str(error) + raised_at(error))
        self.pending += len(data)
        if frames:
            if self._ahead:
                frames = self._behind(frames)
            self.pending -= sum([len(frame.data) for frame in frames])
        return frames

    def _behind(self, frames: list[Frame]) -> list[Frame]:
        """What `part` has not given of messages: another decoder may see several where one was awaited."""
        found = []
        for label, data in frames:
            if self._ahead < len(data):
                found.append(Frame(label, data[self._ahead :] if self._ahead else data))
            self._ahead = max(0, self._ahead - len(data))
        return found

    def part(self) -> list[Frame]:
        """What is incomplete, as a message of its own: whoever sends it waits before the rest of it."""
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
            return self._give_up("a decoder changes its mind about bytes that it has seen")
        part = left[self._ahead :]
        self._ahead, self.pending = len(left), 0
        return [Frame("part", part)]

    def rest(self) -> list[Frame]:
        """What is incomplete, as one chunk: the stream ends here."""
        left = self._decoder.rest()[self._ahead :]
        self._ahead = self.pending = 0
        return [Frame("chunk", left)] if left else []

    def _give_up(self, why: str) -> list[Frame]:
        self._report(f"framing given up, events are chunks from here on: {why}")
        left = self.rest()
        self._use(Chunks())
        return left


class RecognizedStream(Framed):
    """One direction of a connection whose requests and responses belong together.

    exchange: what is known of them; None where the framing was given.  answers: which direction it is.
    """

    __slots__ = ("_connection", "answers", "exchange")

    def __init__(
        self, decoder: Decoder | _Connection, report: Callable[[str], None], answers: bool
    ) -> None:
        self._report, self.answers = report, answers
        self._ahead = self.pending = 0
        self.exchange: http1.Exchange | None = getattr(decoder, "exchange", None)
        self._connection: _Connection | None = None  # until something is said this way
        if isinstance(decoder, _Connection):
            self._connection, self._decoder = decoder, _UNSAID
            self._at_once, self._known = None, _NONE_KNOWN
        else:
            self._use(decoder)

    def goes_on(self, data: bytes) -> list[Frame]:
        connection = self._connection
        if connection is None or not data:
            return Framed.goes_on(self, data)
        self._connection = None
        self._use(connection.decoder(data, self.answers))
        return self.feed(data)


def streams(
    make: MakeDecoder | None,
    report: Callable[[str], None] = lambda why: None,
    unknown: Callable[[], None] = lambda: None,
    known: Sequence[WireProtocol] = KNOWN,
) -> tuple[RecognizedStream, RecognizedStream]:
    """Both directions of a connection; without `make` they are recognized.

    report(why): a framing was given up.  unknown(): what is said first is none of the known protocols.
    """
    asks: Decoder | _Connection
    answers: Decoder | _Connection
    if make is None:
        asks = answers = _Connection(unknown, known)
    else:
        kind: Any = make() if isinstance(make, type) and issubclass(make, WireProtocol) else make
        asks, answers = kind.pair() if isinstance(kind, WireProtocol) else (make(), make())
    return RecognizedStream(asks, report, False), RecognizedStream(answers, report, True)


def shown(data: bytes) -> Any:
    """A message for people: by its own reader, else HTTP by its parts, else `text_of`."""
    read = getattr(data, "read", None)
    if read is not None:
        return read(data)
    if data.startswith(b"HTTP/1.") or http1.START.match(data):
        return http1.read(data)
    return text_of(data)
