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
from demi.core.events import Event, External
from demi.faults.arguments import seconds_of, status_of
from demi.faults.kinds import (
    DELAY,
    DROP,
    DUPLICATE,
    FAIL_AFTER,
    FAIL_BEFORE,
    PIECES,
    REFUSE,
    RESET_MIDWAY,
    SLOW_BODY,
    STALE_DNS,
    WRONG_STATUS,
    FaultKind,
    Scope,
)
from demi.faults.recognize import kind_of
from demi.interpose.framing import http1, http2
from demi.interpose.network.faults import ExternalEvents

TO_ANSWERS = (FAIL_AFTER, WRONG_STATUS, SLOW_BODY, RESET_MIDWAY)
HALVING = (SLOW_BODY, RESET_MIDWAY, PIECES)
NOT_HTTP2 = (WRONG_STATUS, DUPLICATE)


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


def _service_fault(external: External) -> FaultKind | None:
    """Return the kind of an event if it is one of the faults of this module."""
    kind = kind_of(external)
    return kind if kind and (kind.scope is Scope.MESSAGE or kind is STALE_DNS) else None


class ServiceFaults(ExternalEvents):
    """A mixin that adds faults of single messages; list it before the other `ExternalEvents` bases."""

    __slots__ = ()
    _wire: Wire
    _world: Any

    def _resolve(self, external: External) -> list[int]:
        """Return the indexes of an external event's nodes, validating the arguments of a message fault."""
        if not (external.label and _service_fault(external)):
            return super()._resolve(external)
        index = self._world.index
        if len(set(external.nodes)) != 2 or not set(external.nodes) <= set(index):
            raise TargetError(
                f"{external.label} needs two different nodes: the client, then the server",
                where=external.id,
                remedy="nodes: " + ", ".join(index),
            )
        seconds_of(external)
        status_of(external)
        return [index[name] for name in external.nodes]

    def refresh(self) -> None:
        """Update which pending external events are enabled. While a message fault is pending, set
        `watching`, so that the world calls this after every step.
        """
        super().refresh()
        self.watching = self.watching or any(
            _service_fault(self._all[event[2]]) for event in self._open
        )

    def _holds(self, event: Event) -> bool:
        """Return whether an external event is possible. A message fault needs a message that it can hit."""
        external = self._all[event[2]]
        nodes = self._nodes[event[2]]
        kind = _service_fault(external)
        if kind is STALE_DNS:
            return bool(self._world.alive(nodes[0]))
        if kind is not None:
            return self._victim(kind, external, nodes) is not None
        return super()._holds(event)

    def _victim(self, kind: FaultKind, external: External, nodes: Sequence[int]) -> Event | None:
        """Return the oldest message in flight that the fault applies to, or None."""
        wire = self._wire
        client, server = nodes
        ways = (server, client) if kind in TO_ANSWERS else (client, server)
        waiting = wire.between(*ways)
        for index, event in enumerate(waiting):
            packet = wire.packet(event)
            if kind is DELAY:
                return event
            if kind in (*TO_ANSWERS, PIECES):
                fits = packet.kind == RESPONSE
                if kind is PIECES:
                    fits = len(packet.data) > 1 and not wire.datagram(packet)
                if fits and kind in HALVING:  # its first half arrives at once
                    way = wire.way(event)
                    fits = all(wire.way(earlier) is not way for earlier in waiting[:index])
            elif kind in (DUPLICATE, DROP):
                fits = wire.datagram(packet) or (packet.kind == REQUEST and kind is DUPLICATE)
            else:
                fits = packet.kind == REQUEST or (kind is REFUSE and wire.connects(packet))
            if fits and kind is DUPLICATE and getattr(wire.way(event), "tls", None):
                self._world.notices.add("duplicate is not injected into TLS connections")
            elif fits:
                if kind in NOT_HTTP2 and packet.call and http2.first_frame(packet.data) >= 0:
                    self._left_out(kind, external, packet.label)
                    continue
                return event
        return None

    def _left_out(self, kind: FaultKind, external: External, label: str) -> None:
        """Report that a fault cannot apply to an HTTP/2 call.

        It is a notice if a search generated the fault, and a TargetError if the user asked for it.
        """
        link = " > ".join(external.nodes)
        if not external.optional:
            raise TargetError(
                f"{kind.name} cannot be applied to {label}, because it is an HTTP/2 call",
                where=link,
                remedy="use refuse, fail_after, delay, slow_body or reset_midway",
            )
        self._world.notices.add(
            f"{kind.name} is not injected on {link}, because a single HTTP/2 (gRPC) message cannot "
            "be changed or repeated"
        )

    def take(self, event: Event) -> None:
        """Apply an enabled fault to its message, and pass any other external event on."""
        external = self._all[event[2]]
        nodes = self._nodes[event[2]]
        kind = _service_fault(external)
        if kind is None:
            super().take(event)
            return
        self.withdraw(event)
        self._world.current.wide = True
        if kind is STALE_DNS:
            self._wire.misdirect(nodes[0], nodes[1], seconds_of(external))
        else:
            victim = self._victim(kind, external, nodes)
            assert victim is not None  # a precondition
            self._apply_fault(kind, external, victim)
        self.refresh()

    def _apply_fault(self, kind: FaultKind, external: External, victim: Event) -> None:
        """Apply a fault to the message `victim`."""
        wire = self._wire
        packet = wire.packet(victim)
        of_http2 = kind in (FAIL_BEFORE, FAIL_AFTER) and http2.first_frame(packet.data) >= 0
        if packet.call:
            self._world.calls.notes.append((kind.name, victim[2], victim[1], packet))
        if kind is DELAY:
            wire.delay(victim, seconds_of(external))
        elif kind is REFUSE or (of_http2 and kind is FAIL_BEFORE):
            wire.refuse(victim)
        elif kind is DUPLICATE:
            wire.repeat(victim)
        elif kind is DROP:
            wire.lose(victim)
        elif kind is PIECES:
            wire.halve(victim, None)
        elif kind is FAIL_BEFORE:
            data = http1.answer(503, "Service Unavailable")
            wire.answer(victim, f"503 {packet.label}", data)
        elif of_http2:
            label = RESET + packet.label.partition(" ")[2]
            wire.replace(victim, label, http2.without_answer(packet.data))
        elif kind is FAIL_AFTER:
            wire.replace(
                victim, _with_status_label(504, packet.label), http1.answer(504, "Gateway Timeout")
            )
        elif kind is WRONG_STATUS:
            status = status_of(external)
            data = http1.with_status(bytes(packet.data), status)
            wire.replace(victim, _with_status_label(status, packet.label), data)
        else:
            wire.halve(victim, seconds_of(external) if kind is SLOW_BODY else 0.0)


def _with_status_label(status: int, label: str) -> str:
    """Replace the status in a response label: `200 POST /charge` becomes `504 POST /charge`."""
    return f"{status} {label.partition(' ')[2]}".strip()
