"""Connect hosts to stubs of services outside the run, such as a payment API or a mail server.

If a loop has an `outside` function, every name resolves, and a connection to anything but a host
reaches a peer that this function makes. Nothing is sent for real. The arrival of each reply is an
event, so other requests can run while a handler waits for it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol
from zlib import crc32

from demi.interpose.asyncio.request_scope import request_label
from demi.interpose.asyncio.timers import LoopTimer
from demi.interpose.network.streams import StreamSocket
from demi.machine.tcp import ACCEPTED, DATA, FIN


class OutsidePeer(Protocol):
    """The far end of one connection. It sees plain text even if the host uses TLS."""

    @property
    def greeting(self) -> bytes:
        """What the peer sends before it has received anything."""

    @property
    def closed(self) -> bool:
        """Whether the peer closes the connection after its last reply."""

    def feed(self, data: bytes) -> bytes:
        """Receive bytes from the host, and return the reply, which may be empty."""


MakePeer = Callable[[str, int, str], OutsidePeer | None]
"""Makes the peer for a host name, a port and the label of the request that connects.
None refuses the connection."""


def outside_address(name: str) -> str:
    """Return an address for a name, from the range reserved for benchmarks (198.18.0.0/15)."""
    number = crc32(name.encode())
    return f"198.{18 + (number >> 16 & 1)}.{number >> 8 & 255}.{number & 255}"


class OutsideLink:
    """The connection between a socket and an outside peer."""

    def __init__(self, sock: StreamSocket, name: str, peer: OutsidePeer) -> None:
        self.name = name
        self._sock = sock
        self._peer = peer
        self._reply = b""
        self._timer: LoopTimer | None = None
        sock.take(ACCEPTED)
        self._queue(peer.greeting)

    @classmethod
    def connect(cls, sock: StreamSocket, name: str) -> OutsideLink | None:
        """Connect a socket to a new peer, or return None if there is none for its address."""
        peer = sock.host.loop.outside(name, sock.remote[1], request_label())
        return None if peer is None else cls(sock, name, peer)

    @property
    def has_reply(self) -> bool:
        """Whether data, or the end of the connection, is on its way to the socket."""
        return self._timer is not None

    def send(self, data: bytes) -> None:
        """Pass on what the host has written."""
        self._sock.room += len(data)  # the peer reads everything at once
        self._queue(self._peer.feed(data))

    def _queue(self, reply: bytes) -> None:
        """Buffer the peer's reply, and add the event by which it will arrive."""
        self._reply += reply
        if self._timer is None and (self._reply or self._peer.closed):
            host = self._sock.host
            self._timer = host.loop.timers.arm_thread(host, f"{self.name}.reply", self._arrive)

    def _arrive(self) -> None:
        """Deliver the peer's reply to the socket, and wake its reader."""
        self.deliver()
        self._sock.host.loop.changed(self._sock)

    def deliver(self) -> None:
        """Put the reply into the socket now."""
        reply = self._reply
        self._reply = b""
        self.cancel_event()
        if reply:
            self._sock.take(DATA, reply)
        if self._peer.closed:
            self._sock.take(FIN)

    def cancel_event(self) -> None:
        """Withdraw the event by which the reply would arrive."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
