"""Inject faults into single HTTP requests, responses and other messages in flight.

Such a fault is enabled exactly while a suitable message is in flight, so the strategy chooses the
message by choosing the moment. The faults use only the `Wire` interface and are the same for asyncio,
threads and processes. They are labelled with the client first, as in `ext:refuse(shop,payment)#1`:

    refuse        the request's connection is refused or reset
    fail_before   the request is answered with 503 and not executed
    fail_after    the request is executed, but the client gets 504
    wrong_status  the request is executed, and its status changes (args: status)
    slow_body     half of the response arrives now, the rest later (args: seconds)
    reset_midway  half of the response arrives, then the connection is reset
    delay         the oldest message and those behind it wait (args: seconds)
    pieces        the oldest message arrives in two halves
    stale_dns     the server's name leads nowhere for a while (args: seconds)

`duplicate(a>b)` repeats a request or a datagram, and `drop(a>b)` loses a datagram.

HTTP/2 header compression depends on earlier messages, so no single message may be lost or changed.
There, `refuse` and `fail_before` reset the whole connection, and `fail_after` resets the call's stream.
Searches skip `wrong_status` and `duplicate`, and asking for them explicitly is an error.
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
    """The operations on messages in flight that service faults need from a world.

    A message is identified by its delivery event, and `src` and `dst` are node indexes.
    """

    def between(self, src: int, dst: int) -> Sequence[Event]:
        """Return the messages in flight from `src` to `dst`, oldest first."""

    def packet(self, event: Event) -> Any:
        """Return the packet of a message, which has a `label`, `data`, `kind` and `call`."""

    def connects(self, packet: Any) -> bool:
        """Return whether a packet is a connection request."""

    def datagram(self, packet: Any) -> bool:
        """Return whether a packet is a datagram, which may be lost or duplicated."""

    def way(self, event: Event) -> object:
        """Return the connection direction that a message travels on; order is kept within it."""

    def refuse(self, event: Event) -> None:
        """Drop a message, and refuse or reset its connection."""

    def lose(self, event: Event) -> None:
        """Drop a message."""

    def delay(self, event: Event, seconds: float) -> None:
        """Hold back a message, and those behind it, for `seconds`."""

    def answer(self, event: Event, label: str, data: bytes) -> None:
        """Drop a request and send the client `data` as the response instead."""

    def replace(self, event: Event, label: str, data: bytes) -> None:
        """Replace the content of a message."""

    def halve(self, event: Event, seconds: float | None) -> None:
        """Deliver the first half of a message now and the rest after `seconds`.

        With None the rest may arrive at any time, and with 0 the connection is reset instead.
        """

    def repeat(self, event: Event) -> None:
        """Send a duplicate of a message."""

    def misdirect(self, src: int, dst: int, seconds: float) -> None:
        """Make new connections from `src` to `dst` fail for `seconds`, as with a stale DNS entry."""


class ServiceFaults(ExternalEvents):
    """A mixin that adds faults of single messages; list it before the other `ExternalEvents` bases."""

    __slots__ = ()
    _wire: Wire
    _world: Any

    def _resolve(self, external: External) -> list[int]:
        """Return the indexes of an external event's nodes, validating the arguments of a message fault."""
        if external.label not in SERVICE:
            return super()._resolve(external)
        index = self._world.index
        if len(set(external.nodes)) != 2 or not set(external.nodes) <= set(index):
            raise TargetError(
                f"{external.label} needs two different nodes: the client, then the server",
                where=external.id,
                remedy="nodes: " + ", ".join(index),
            )
        seconds_of(external, 0.0)
        status_of(external)
        return [index[name] for name in external.nodes]

    def refresh(self) -> None:
        """Update which pending external events are enabled. While a message fault is pending, set
        `watching`, so that the world calls this after every step.
        """
        super().refresh()
        self.watching = self.watching or any(
            self._all[event[2]].label in SERVICE or event[0] in _KINDS for event in self._open
        )

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is possible. A message fault needs a message that it can hit."""
        external, nodes = self._all[event[2]], self._nodes[event[2]]
        if external.label == STALE_DNS:
            return bool(self._world.alive(nodes[0]))
        if external.label in SERVICE:
            return self._victim(external.label, external, nodes) is not None
        if event[0] in _KINDS:
            return self._victim(_KINDS[Kind(event[0])], external, nodes) is not None
        return super()._holds(event)

    def _victim(self, word: str, external: External, nodes: Sequence[int]) -> Event | None:
        """Return the oldest message in flight that the fault applies to, or None."""
        wire, (client, server) = self._wire, nodes
        ways = (server, client) if word in TO_ANSWERS else (client, server)
        waiting = wire.between(*ways)
        for index, event in enumerate(waiting):
            packet = wire.packet(event)
            if word == DELAY:
                return event
            if word in (*TO_ANSWERS, PIECES):
                fits = packet.kind == RESPONSE
                if word == PIECES:
                    fits = len(packet.data) > 1 and not wire.datagram(packet)
                if fits and word in HALVING:  # its first half arrives at once
                    way = wire.way(event)
                    fits = all(wire.way(earlier) is not way for earlier in waiting[:index])
            elif word in (DUPLICATE, DROP):
                fits = wire.datagram(packet) or (packet.kind == REQUEST and word == DUPLICATE)
            else:
                fits = packet.kind == REQUEST or (word == REFUSE and wire.connects(packet))
            if fits and word == DUPLICATE and getattr(wire.way(event), "tls", None):
                self._world.notices.add("duplicate is not injected into TLS connections")
            elif fits:
                if word in NOT_HTTP2 and packet.call and http2.first_frame(packet.data) >= 0:
                    self._left_out(word, external, packet.label)
                    continue
                return event
        return None

    def _left_out(self, word: str, external: External, label: str) -> None:
        """Report that a fault cannot apply to an HTTP/2 call.

        It is a notice if a search generated the fault, and a TargetError if the user asked for it.
        """
        link = " > ".join(external.nodes)
        if not external.optional:
            raise TargetError(
                f"{word} cannot be applied to {label}, because it is an HTTP/2 call",
                where=link,
                remedy="use refuse, fail_after, delay, slow_body or reset_midway",
            )
        self._world.notices.add(
            f"{word} is not injected on {link}, because a single HTTP/2 (gRPC) message cannot "
            "be changed or repeated"
        )

    def take(self, event: Event) -> None:
        """Apply an enabled fault to its message, and pass any other external event on."""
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
            self._apply_fault(word, external, victim)
        self.refresh()

    def _apply_fault(self, word: str, external: External, victim: Event) -> None:
        """Apply the fault named `word` to the message `victim`."""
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
            wire.replace(
                victim, _with_status_label(504, packet.label), http1.answer(504, "Gateway Timeout")
            )
        elif word == WRONG_STATUS:
            status = status_of(external)
            data = http1.with_status(bytes(packet.data), status)
            wire.replace(victim, _with_status_label(status, packet.label), data)
        else:
            wire.halve(victim, seconds_of(external, SECONDS[word]) if word == SLOW_BODY else 0.0)


def _with_status_label(status: int, label: str) -> str:
    """Replace the status in a response label: `200 POST /charge` becomes `504 POST /charge`."""
    return f"{status} {label.partition(' ')[2]}".strip()


def seconds_of(external: External, default: float) -> float:
    """Return the `seconds` in a fault's args, or `default`; raise TargetError if it is not a number."""
    args = external.args
    given = args.get("seconds", default) if isinstance(args, dict) else default
    if isinstance(given, bool) or not isinstance(given, (int, float)):
        raise TargetError(f"{external.label} needs {{'seconds': number}}", where=external.id)
    return float(given)


def status_of(external: External) -> int:
    """Return the HTTP `status` in a fault's args, by default 500; raise TargetError if it is invalid."""
    args = external.args
    given = args.get("status", 500) if isinstance(args, dict) else 500
    if type(given) is not int or not 200 <= given <= 599:
        raise TargetError(
            f"{external.label} needs {{'status': a number from 200 to 599}}", where=external.id
        )
    return given
