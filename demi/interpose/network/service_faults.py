"""Faults of messages: what can happen on its way to one request or answer of HTTP, or to any bytes.

Such a fault happens to one message in flight (it is refused, answered in its place, changed,
cut in half, late, lost, or arrives twice), so it is enabled exactly while there is such a message, and the
strategy chooses which by choosing when.  What carries messages only has to offer a few verbs, so the faults
are the same for asyncio, threads and processes.

The words are the labels of inputs, `ext:refuse(shop,payment)#1`, with the client first:

    refuse        the connection of the request is refused or reset
    fail_before   the request is answered 503 and not executed
    fail_after    the request was executed, and its answer becomes 504: the ambiguous one
    wrong_status  the request was executed, and its answer has another status (args: status)
    slow_body     the first half of the answer arrives, the second one later (args: seconds)
    reset_midway  the first half of the answer arrives, then the connection is reset
    delay         the oldest message waits, and what follows it (args: seconds)
    pieces        the first half of the oldest message arrives, then the second: a stream has no boundaries
    stale_dns     for a while, the client finds nobody under the name of the server (args: seconds)

`duplicate(a>b)` repeats a request or a datagram, and `drop(a>b)` loses a datagram.

HTTP/2 compresses headers with what was said before, so no message may get lost or change alone: `refuse` and
`fail_before` reset the connection, with all its calls, and `fail_after` resets the stream of the call.
`wrong_status` and `duplicate` are left out of searches, and refused where somebody asks for them.

Not here: what carries the messages (`Wire`), HTTP itself (`framing`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from demi.core.calls import REQUEST, RESET, RESPONSE
from demi.core.errors import TargetError
from demi.core.events import DELAY, STALE_DNS, Event, External, Kind
from demi.interpose.framing import http1, http2
from demi.interpose.network.faults import ExternalEvents

REFUSE, PIECES = "refuse", "pieces"
DUPLICATE, DROP = "duplicate", "drop"
_KINDS = {Kind.DUPLICATE: DUPLICATE, Kind.DROP: DROP}
FAIL_BEFORE, FAIL_AFTER = "fail_before", "fail_after"
WRONG_STATUS, SLOW_BODY, RESET_MIDWAY = "wrong_status", "slow_body", "reset_midway"
TO_ANSWERS = (FAIL_AFTER, WRONG_STATUS, SLOW_BODY, RESET_MIDWAY)
HALVING = (SLOW_BODY, RESET_MIDWAY, PIECES)
SERVICE = (REFUSE, DELAY, PIECES, FAIL_BEFORE, *TO_ANSWERS, STALE_DNS)
NOT_HTTP2 = (WRONG_STATUS, DUPLICATE)
SECONDS = {DELAY: 1.0, SLOW_BODY: 10.0, STALE_DNS: 60.0}  # where nothing else is said


class Wire(Protocol):
    """What carries the messages of a world.  An event is the delivery of one; src, dst: indices of nodes."""

    def between(self, src: int, dst: int) -> Sequence[Event]:
        """What is on its way, oldest first."""

    def packet(self, event: Event) -> Any:
        """A message, with its `label`, `data`, `kind` and `call`."""

    def connects(self, packet: Any) -> bool:
        """Does it ask for a connection?"""

    def datagram(self, packet: Any) -> bool:
        """Is it one, which may be lost and arrive twice?"""

    def way(self, event: Event) -> object:
        """The direction of a connection that it takes; what came in earlier arrives before it."""

    def refuse(self, event: Event) -> None:
        """It does not arrive, and its connection is refused or reset."""

    def lose(self, event: Event) -> None:
        """It does not arrive."""

    def delay(self, event: Event, seconds: float) -> None:
        """It waits, and what follows it."""

    def answer(self, event: Event, label: str, data: bytes) -> None:
        """A request does not arrive, and its client is answered."""

    def replace(self, event: Event, label: str, data: bytes) -> None:
        """Something else arrives."""

    def halve(self, event: Event, seconds: float | None) -> None:
        """The first half of it arrives now, the second one after `seconds`; 0: a reset, None: any time."""

    def repeat(self, event: Event) -> None:
        """It arrives once more."""

    def misdirect(self, src: int, dst: int, seconds: float) -> None:
        """New connections from src find nobody in the place of dst."""


class ServiceFaults(ExternalEvents):
    """The externals of a world whose nodes speak HTTP; put before the class that knows the others."""

    __slots__ = ()
    _wire: Wire
    _world: Any

    def _resolve(self, external: External) -> list[int]:
        if external.label not in SERVICE:
            return super()._resolve(external)
        index = self._world.index
        if len(set(external.nodes)) != 2 or not set(external.nodes) <= set(index):
            raise TargetError(
                f"{external.label} needs the two nodes of a request, its client first",
                where=external.id,
                remedy="nodes: " + ", ".join(index),
            )
        seconds_of(external, 0.0)
        status_of(external)
        return [index[name] for name in external.nodes]

    def refresh(self) -> None:
        super().refresh()
        self.watching = self.watching or any(
            self._all[event[2]].label in SERVICE or event[0] in _KINDS for event in self._open
        )

    def _holds(self, event: Event) -> bool:
        external, nodes = self._all[event[2]], self._nodes[event[2]]
        if external.label == STALE_DNS:
            return bool(self._world.alive(nodes[0]))
        if external.label in SERVICE:
            return self._victim(external.label, external, nodes) is not None
        if event[0] in _KINDS:
            return self._victim(_KINDS[Kind(event[0])], external, nodes) is not None
        return super()._holds(event)

    def _victim(self, word: str, external: External, nodes: Sequence[int]) -> Event | None:
        """The oldest message in flight that the fault can happen to."""
        wire, (client, server) = self._wire, nodes
        ways = (server, client) if word in TO_ANSWERS else (client, server)
        waiting = wire.between(*ways)
        for at, event in enumerate(waiting):
            packet = wire.packet(event)
            if word == DELAY:
                return event
            if word in (*TO_ANSWERS, PIECES):
                fits = packet.kind == RESPONSE
                if word == PIECES:
                    fits = len(packet.data) > 1 and not wire.datagram(packet)
                if fits and word in HALVING:  # its first half arrives at once
                    way = wire.way(event)
                    fits = all(wire.way(one) is not way for one in waiting[:at])
            elif word in (DUPLICATE, DROP):
                fits = wire.datagram(packet) or (packet.kind == REQUEST and word == DUPLICATE)
            else:
                fits = packet.kind == REQUEST or (word == REFUSE and wire.connects(packet))
            if fits:
                if word in NOT_HTTP2 and packet.call and http2.first_frame(packet.data) >= 0:
                    self._left_out(word, external, packet.label)
                    continue
                return event
        return None

    def _left_out(self, word: str, external: External, label: str) -> None:
        """Say why a fault does not happen.  Raises TargetError where it was not a search that drew it."""
        link = " > ".join(external.nodes)
        if not external.optional:
            raise TargetError(
                f"{word} cannot happen to {label}: it is a call of HTTP/2", where=link,
                remedy="use refuse, fail_after, delay, slow_body or reset_midway",
            )  # fmt: skip
        self._world.notices.add(
            f"no {word} from {link}: in HTTP/2 (gRPC) no message can change or repeat alone"
        )

    def take(self, event: Event) -> None:
        external, nodes = self._all[event[2]], self._nodes[event[2]]
        word = _KINDS[Kind(event[0])] if event[0] in _KINDS else external.label
        if event[0] not in _KINDS and word not in SERVICE:
            super().take(event)
            return
        self.withdraw(event)
        self._world.current.wide = True
        if word == STALE_DNS:
            self._wire.misdirect(nodes[0], nodes[1], seconds_of(external, SECONDS[word]))
        else:
            victim = self._victim(word, external, nodes)
            assert victim is not None  # a precondition
            self._happens(word, external, victim)
        self.refresh()

    def _happens(self, word: str, external: External, victim: Event) -> None:
        wire = self._wire
        packet = wire.packet(victim)
        of_http2 = word in (FAIL_BEFORE, FAIL_AFTER) and http2.first_frame(packet.data) >= 0
        if packet.call:
            self._world.calls.notes.append((word, victim[2], victim[1], packet))
        if word == DELAY:
            wire.delay(victim, seconds_of(external, SECONDS[word]))
        elif word == REFUSE or (of_http2 and word == FAIL_BEFORE):
            wire.refuse(victim)
        elif word == DUPLICATE:
            wire.repeat(victim)
        elif word == DROP:
            wire.lose(victim)
        elif word == PIECES:
            wire.halve(victim, None)
        elif word == FAIL_BEFORE:
            data = http1.answer(503, "Service Unavailable")
            wire.answer(victim, f"503 {packet.label}", data)
        elif of_http2:
            label = RESET + packet.label.partition(" ")[2]
            wire.replace(victim, label, http2.without_answer(packet.data))
        elif word == FAIL_AFTER:
            wire.replace(victim, _labelled(504, packet.label), http1.answer(504, "Gateway Timeout"))
        elif word == WRONG_STATUS:
            status = status_of(external)
            data = http1.with_status(bytes(packet.data), status)
            wire.replace(victim, _labelled(status, packet.label), data)
        else:
            wire.halve(victim, seconds_of(external, SECONDS[word]) if word == SLOW_BODY else 0.0)


def _labelled(status: int, label: str) -> str:
    """`504 POST /charge` of `200 POST /charge`."""
    return f"{status} {label.partition(' ')[2]}".strip()


def seconds_of(external: External, default: float) -> float:
    """The `seconds` of a fault's args."""
    args = external.args
    given = args.get("seconds", default) if isinstance(args, dict) else default
    if isinstance(given, bool) or not isinstance(given, (int, float)):
        raise TargetError(f"{external.label} needs {{'seconds': number}}", where=external.id)
    return float(given)


def status_of(external: External) -> int:
    """The `status` of a fault's args, 500 where there is none."""
    args = external.args
    given = args.get("status", 500) if isinstance(args, dict) else 500
    if type(given) is not int or not 200 <= given <= 599:
        raise TargetError(
            f"{external.label} needs {{'status': a number from 200 to 599}}", where=external.id
        )
    return given
